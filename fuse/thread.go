package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// errUnseen says that /proc cannot show the thread that sent a request.
var errUnseen = errors.New("the thread is in another pid namespace")

// procIsOurs reports whether /proc is of this process's pid namespace. If not, its numbers are not those of requests.
var procIsOurs = sync.OnceValue(func() bool {
	self, err := os.Readlink("/proc/self")
	return err == nil && self == strconv.Itoa(os.Getpid())
})

// SeesAllPrograms reports whether this process can look at each program that may use a mount: it is root, and in the first
// pid namespace.
func SeesAllPrograms() bool {
	const first = "pid:[4026531836]" // PROC_PID_INIT_INO
	namespace, err := os.Readlink("/proc/self/ns/pid")
	return err == nil && namespace == first && procIsOurs() && os.Geteuid() == 0
}

// readProc reads a file of /proc about the thread that sent a request. os.ErrNotExist says that the thread has ended.
// The mount may be unable to see any thread, so each caller needs a safe way without the file.
func readProc(thread uint32, name string) ([]byte, error) {
	if thread == 0 || !procIsOurs() {
		return nil, errUnseen
	}
	return os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/%s", thread, name))
}

// writeCallsOf returns how many system calls that write a thread has finished. AIO and io_uring do not count.
func writeCallsOf(thread uint32) (calls uint64, known bool) {
	text, err := readProc(thread, "io")
	if err != nil {
		return 0, false
	}
	calls, err = strconv.ParseUint(string(bytes.TrimSpace(statusField(text, "syscw"))), 10, 64)
	return calls, err == nil
}

// threadState is what every user may see of a thread.
type threadState struct {
	state byte          // R runs or is ready, S sleeps, D waits for a disk
	cpu   time.Duration // time on a processor
	runs  uint64        // how often it has begun to run; 0: the kernel does not count
}

func threadStateOf(thread uint32) (a threadState, err error) {
	stat, err := readProc(thread, "stat")
	if err != nil {
		return threadState{}, err
	}
	if i := bytes.LastIndexByte(stat, ')'); i >= 0 && i+2 < len(stat) { // the name before may have any character
		a.state = stat[i+2]
	}
	if sched, err := readProc(thread, "schedstat"); err == nil {
		var waited uint64
		_, _ = fmt.Sscan(string(sched), &a.cpu, &waited, &a.runs)
	}
	return a, nil
}

// Bounds of the wait until a thread sleeps. Before, /proc does not show its call.
const (
	asleepIn   = 20 * time.Millisecond
	asleepPoll = 20 * time.Microsecond
)

// callOf returns the number of the system call in which a thread waits for a reply, or -1, and its first arguments.
func callOf(thread uint32) (number int, args [4]uint64) {
	call, err := readProc(thread, "syscall")
	for end := time.Now().Add(asleepIn); bytes.HasPrefix(call, []byte("running")) && time.Now().Before(end); {
		pause := unix.NsecToTimespec(int64(asleepPoll))
		_ = unix.Nanosleep(&pause, nil) // time.Sleep would take a millisecond in an idle process
		call, err = readProc(thread, "syscall")
	}
	if err != nil || bytes.HasSuffix(call, []byte(" 0x0 0x0\n")) { // a worker of io_uring has no stack, and shows the call that made it
		return -1, args
	}
	if _, err := fmt.Sscan(string(call), &number, &args[0], &args[1], &args[2], &args[3]); err != nil {
		return -1, args
	}
	return number, args
}

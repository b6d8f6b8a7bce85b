package caller

import (
	"bytes"
	"errors"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// startTime is the index of that field of a stat file, among those behind the name.
const startTime = 19

// Process identifies a process, also after its pid is used again. The zero value stands for all that /proc does not show.
type Process struct{ pid, started uint64 }

// ProcessOf returns the process of a thread.
func ProcessOf(thread uint32) Process {
	status, _ := readProc(thread, "status")
	pid, _ := strconv.ParseUint(string(bytes.TrimSpace(statusField(status, "Tgid"))), 10, 32)
	stat, _ := readProc(uint32(pid), "stat")
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) <= startTime {
		return Process{}
	}
	started, _ := strconv.ParseUint(string(fields[startTime]), 10, 64)
	return Process{pid, started}
}

// OwnProgram leads to the program of this process, also after an upgrade has replaced its file.
const OwnProgram = "/proc/self/exe"

// Thread identifies a thread, also after its number is used again.
type Thread struct {
	ID        uint32
	Started   uint64 // in ticks since the boot
	Namespace uint64 // in which it has that number
}

// ThreadOf returns the thread that has a number now. It fails with os.ErrNotExist if there is none, or if it has ended.
func ThreadOf(id uint32) (Thread, error) {
	var namespace unix.Stat_t
	if err := unix.Stat("/proc/self/ns/pid", &namespace); err != nil {
		return Thread{}, errUnseen
	}
	t := Thread{ID: id, Namespace: namespace.Ino}
	stat, err := readProc(id, "stat")
	if err != nil {
		return t, err
	}
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) <= startTime {
		return t, errUnseen
	} else if state := string(fields[0]); state == "Z" || state == "X" {
		return t, os.ErrNotExist
	}
	t.Started, err = strconv.ParseUint(string(fields[startTime]), 10, 64)
	return t, err
}

// MayRun reports true unless the thread is known to have ended.
func (t Thread) MayRun() bool {
	now, err := ThreadOf(t.ID)
	return now.Namespace != t.Namespace || now == t || err != nil && !errors.Is(err, os.ErrNotExist)
}

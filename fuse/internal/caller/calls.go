package caller

import (
	"bytes"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Bounds of the wait until a thread sleeps. Before, /proc does not show its call.
const (
	asleepIn   = 20 * time.Millisecond
	asleepPoll = 20 * time.Microsecond
)

// readCall reads /proc/PID/syscall once the thread sleeps, or when the wait is over.
func readCall(thread uint32, poll, within time.Duration) ([]byte, error) {
	call, err := readProc(thread, "syscall")
	for end := time.Now().Add(within); bytes.HasPrefix(call, []byte("running")) && time.Now().Before(end); {
		pause := unix.NsecToTimespec(int64(poll))
		_ = unix.Nanosleep(&pause, nil) // time.Sleep would take a millisecond in an idle process
		call, err = readProc(thread, "syscall")
	}
	return call, err
}

// Call is a system call with its first arguments. When the kernel repeats a call, both attempts are equal.
type Call struct {
	number int // negative: unknown
	args   [4]uint64
}

// CallOf returns the system call in which a thread waits for a reply.
func CallOf(thread uint32) (c Call) {
	text, err := readCall(thread, asleepPoll, asleepIn)
	if err != nil || bytes.HasSuffix(text, []byte(" 0x0 0x0\n")) { // a worker of io_uring has no stack, and shows the call that made it
		return Call{number: -1}
	}
	if _, err := fmt.Sscan(string(text), &c.number, &c.args[0], &c.args[1], &c.args[2], &c.args[3]); err != nil {
		return Call{number: -1}
	}
	return c
}

// IsCallOf reports whether a thread is known to be in this call.
func (c Call) IsCallOf(thread uint32) bool { return c.number >= 0 && CallOf(thread) == c }

func (c Call) is(numbers ...int) bool { return slices.Contains(numbers, c.number) }

var statCalls = []int{unix.SYS_FSTAT, unix.SYS_NEWFSTATAT, unix.SYS_STATX}

// Stats reports whether a thread is known to be in stat(2) or one of its variants.
func Stats(thread uint32) bool { return CallOf(thread).is(statCalls...) }

// StatsOrReads reports whether a thread is known to be in stat(2), or in a read that is not also a write.
func StatsOrReads(thread uint32) bool {
	c := CallOf(thread)
	return c.is(statCalls...) || c.is(readCalls...) && !c.is(unix.SYS_COPY_FILE_RANGE)
}

// OpensOrEnters reports whether a thread is known to be in open(2) or chdir(2).
func OpensOrEnters(thread uint32) bool {
	return CallOf(thread).is(unix.SYS_OPENAT, unix.SYS_OPENAT2, unix.SYS_CHDIR, unix.SYS_FCHDIR)
}

// RemovesXattr reports whether a thread is known to be in removexattr(2). The kernel also removes attributes by itself.
func RemovesXattr(thread uint32) bool {
	return CallOf(thread).is(unix.SYS_REMOVEXATTR, unix.SYS_LREMOVEXATTR, unix.SYS_FREMOVEXATTR, unix.SYS_REMOVEXATTRAT)
}

// IgnoresCloseError reports whether a thread that closes a descriptor is known to be in another call than close(2), such as
// exit or dup2.
func IgnoresCloseError(thread uint32) bool { return !CallOf(thread).is(unix.SYS_CLOSE, -1) }

// ReadsLink reports whether a thread is known to be in readlink(2).
func ReadsLink(thread uint32) bool {
	const readlink = 89
	return isIn(thread, []int{unix.SYS_READLINKAT}, readlink)
}

// NeedsFreeName reports whether a thread is known to be in mkdir(2), mknod(2), link(2) or symlink(2). The kernel fails these with
// EEXIST if it finds the new name, and does not repeat them if that lookup fails with ESTALE (fs/namei.c, filename_create).
func NeedsFreeName(thread uint32) bool {
	const mkdir, link, symlink, mknod = 83, 86, 88, 133
	return isIn(thread, []int{unix.SYS_MKDIRAT, unix.SYS_LINKAT, unix.SYS_SYMLINKAT, unix.SYS_MKNODAT}, mkdir, link, symlink, mknod)
}

// isIn reports whether a thread is known to be in one of some calls, or of their older forms, which arm64 lacks.
func isIn(thread uint32, numbers []int, older ...int) bool {
	text, _ := readCall(thread, sleepPoll, sleepWithin)
	call, _, known := parseCall(string(text))
	isOlder := slices.Contains(older, call) && runtime.GOARCH == "amd64"
	return known && (slices.Contains(numbers, call) || isOlder)
}

// MayBeInFault reports whether a thread may be waiting in a page fault. That holds for each thread that the mount cannot trace.
// A starved thread shows its call late, which patience allows for. One that keeps running waits for no page.
func MayBeInFault(thread uint32, patience time.Duration) bool {
	_, err := readCall(thread, asleepPoll, patience)
	return err != nil || OutsideRead(thread)
}

// OutsideRead reports whether a thread is seen to wait in a page fault, or in a system call that is no read.
func OutsideRead(thread uint32) bool {
	call, err := readProc(thread, "syscall")
	number, _, _ := strings.Cut(string(call), " ")
	n, unknown := strconv.Atoi(number) // "running" is no number
	return err == nil && unknown == nil && !slices.Contains(readCalls, n)
}

// readCalls are the system calls that copy from a file's pages up to its size.
var readCalls = []int{
	unix.SYS_READ, unix.SYS_PREAD64, unix.SYS_READV, unix.SYS_PREADV, unix.SYS_PREADV2,
	unix.SYS_SENDFILE, unix.SYS_SPLICE, unix.SYS_COPY_FILE_RANGE, unix.SYS_IO_SUBMIT, unix.SYS_IO_URING_ENTER,
	3, 145, 180, // read, readv and pread64 of 32-bit programs, on x86 and ARM
}

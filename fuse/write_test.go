package fuse

import (
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// awaitCall waits until a thread sleeps in a system call on a file. On its way there it may sleep in Go's scheduler.
func awaitCall(t *testing.T, thread uint32, number, fd int) {
	t.Helper()
	for call := ""; !strings.HasPrefix(call, fmt.Sprintf("%d %#x ", number, fd)); time.Sleep(time.Millisecond) {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/syscall", thread))
		if err != nil {
			t.Fatal(err)
		}
		call = string(text)
	}
}

// TestThreadMaySendTheNextPart: a thread that has had its answer is given up when it computes or sleeps.
func TestThreadMaySendTheNextPart(t *testing.T) {
	for name, after := range map[string]func(end <-chan struct{}){
		"computes": func(end <-chan struct{}) {
			for running := true; running; {
				select {
				case <-end:
					running = false
				default:
				}
			}
		},
		"sleeps": func(end <-chan struct{}) { <-end },
		"ends":   func(<-chan struct{}) {},
	} {
		t.Run(name, func(t *testing.T) {
			var request [2]int // the thread waits for a byte, as for the answer to a request
			if err := unix.Pipe2(request[:], unix.O_CLOEXEC); err != nil {
				t.Fatal(err)
			}
			thread, end, ended := make(chan int), make(chan struct{}), make(chan struct{})
			go func() {
				defer close(ended)
				runtime.LockOSThread() // and it ends with the goroutine
				thread <- unix.Gettid()
				if _, err := unix.Read(request[0], make([]byte, 1)); err != nil {
					t.Error(err)
				}
				after(end)
			}()
			id := uint32(<-thread)
			awaitCall(t, id, unix.SYS_READ, request[0])
			goesOn := mayGoOn(id)
			for range 2 * partAsleep {
				if !goesOn() {
					t.Fatal("given up before it has had its answer")
				}
			}
			if _, err := unix.Write(request[1], []byte{1}); err != nil {
				t.Fatal(err)
			}
			for deadline := time.Now().Add(30 * time.Second); goesOn(); time.Sleep(100 * time.Microsecond) {
				if time.Now().After(deadline) {
					t.Fatal("not given up")
				}
			}
			close(end)
			<-ended
		})
	}
}

// The kernel has sent the first part of a write(2). The rest is expected as long as the thread stands in that call, also when
// the first request has been answered, and its memory is used for another one.
func TestNextPartOfAWriteIsExpectedAfterTheReply(t *testing.T) {
	var pipe [2]int
	if err := unix.Pipe2(pipe[:], unix.O_CLOEXEC); err != nil {
		t.Fatal(err)
	}
	reader := os.NewFile(uintptr(pipe[0]), "pipe")
	defer reader.Close()
	const bytes = 1 << 20 // more than a pipe holds: the thread waits in write(2)
	threads, done := make(chan int), make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		threads <- unix.Gettid()
		_, err := unix.Write(pipe[1], make([]byte, bytes))
		unix.Close(pipe[1])
		done <- err
	}()
	thread := uint32(<-threads)
	awaitCall(t, thread, unix.SYS_WRITE, pipe[1])
	in := &gofuse.WriteIn{Offset: 1, Size: uint32(os.Getpagesize()) - 1}
	in.Pid = thread
	goesOn := new(fileHandle).goesOn(in)
	if goesOn == nil {
		t.Fatal("no more is expected after the first part")
	}
	*in = gofuse.WriteIn{}
	if !goesOn() {
		t.Error("no more is expected once the request has been used again")
	}
	if _, err := io.Copy(io.Discard, reader); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

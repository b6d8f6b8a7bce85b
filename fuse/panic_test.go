package fuse

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"dfs"
	"dfs/fuse/internal/device"
)

const panicking = "DFS_TEST_PANICKING"

// TestPanicOfHandlerEndsTheProcess: the locks that the handler held would stay otherwise, and
// every program on the mount would wait for them.
func TestPanicOfHandlerEndsTheProcess(t *testing.T) {
	if os.Getenv(panicking) != "" {
		serveRequestThatPanics(t)
		return
	}
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), panicking+"=1")
	out, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	if !errors.As(err, &exit) || exit.ExitCode() != 2 {
		t.Errorf("the process: %v, want exit code 2 of a panic", err)
	}
	if !strings.Contains(string(out), "fuse.(*fileSystem).GetAttr") {
		t.Errorf("it does not say where it was: %s", out)
	}
}

// serveRequestThatPanics plays the kernel for a file system without a client.
func serveRequestThatPanics(t *testing.T) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	message := func(opcode uint32, unique, node uint64, body []byte) {
		m := make([]byte, device.InHeaderLen, device.InHeaderLen+len(body))
		binary.NativeEndian.PutUint32(m, uint32(device.InHeaderLen+len(body)))
		binary.NativeEndian.PutUint32(m[4:], opcode)
		binary.NativeEndian.PutUint64(m[8:], unique)
		binary.NativeEndian.PutUint64(m[16:], node)
		if _, err := unix.Write(pair[1], append(m, body...)); err != nil {
			t.Fatal(err)
		}
	}
	answer := func() {
		if _, err := unix.Read(pair[1], make([]byte, 4096)); err != nil {
			t.Fatal(err)
		}
	}
	const opInit, opGetattr = 26, 3
	init := make([]byte, 64)
	binary.NativeEndian.PutUint32(init, 7)
	binary.NativeEndian.PutUint32(init[4:], 40)
	message(opInit, 2, 0, init)
	f, err := NewTakeoverState()
	if err != nil {
		t.Fatal(err)
	}
	state, err := OpenTakeoverState(f)
	if err != nil {
		t.Fatal(err)
	}
	cfg := Config{Logger: slog.New(slog.DiscardHandler)}
	srv, err := attachTo(newFileSystem(t.Context(), cfg, dfs.Attr{}), os.NewFile(uintptr(pair[0]), "connection"), state, mountOptions(cfg))
	if err != nil {
		t.Fatal(err)
	}
	answer()
	go srv.Serve()
	message(opGetattr, 4, 7, make([]byte, 16))
	answer() // there is none
}

package device

import (
	"encoding/binary"
	"log/slog"
	"sync"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// stuckLinks answers READLINK. For node 2 it waits, without saying so.
type stuckLinks struct {
	gofuse.RawFileSystem
	free chan struct{}
}

func (s stuckLinks) Readlink(_ <-chan struct{}, h *gofuse.InHeader) ([]byte, gofuse.Status) {
	if h.NodeId == 2 {
		<-s.free
	}
	return []byte("target"), gofuse.OK
}

func TestStuckHandlerOfALoneReaderHoldsNobodyUp(t *testing.T) {
	check := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	check(err)
	defer unix.Close(pair[0])
	kernel, links := pair[1], stuckLinks{gofuse.NewDefaultRawFileSystem(), make(chan struct{})}
	s := &Readers{FD: pair[0], Protocol: gofuse.NewProtocolServer(links, &gofuse.MountOptions{}), Logger: slog.New(slog.DiscardHandler), Ended: func() {}}
	s.Prepare()
	var serving sync.WaitGroup
	serving.Go(s.Serve)
	defer serving.Wait()
	defer unix.Close(kernel)
	defer close(links.free)
	check(unix.SetsockoptTimeval(kernel, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 30}))
	for i := range uint64(200) {
		const codeReadlink = 5
		h := gofuse.InHeader{Length: uint32(InHeaderLen), Opcode: codeReadlink, Unique: i, NodeId: 2 + i%40, Caller: gofuse.Caller{Pid: 1}}
		msg, err := binary.Append(nil, binary.NativeEndian, h)
		check(err)
		_, err = unix.Write(kernel, msg)
		if check(err); h.NodeId == 2 {
			continue
		}
		n, err := unix.Read(kernel, msg)
		for err == unix.EINTR {
			n, err = unix.Read(kernel, msg)
		}
		if check(err); binary.NativeEndian.Uint64(msg[8:]) != i || string(msg[OutHeaderLen:n]) != "target" {
			t.Fatalf("request %d got %q", i, msg[:n])
		}
	}
}

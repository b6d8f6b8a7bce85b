package rpc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// Limits of handing out files.
const (
	fileKeyMax   = 64              // bytes of a request
	fileTimeout  = 2 * time.Second // for one request
	strangersMax = 16              // requests of other users at once
)

// errStranger says that the other process belongs to another user, and is not known as a daemon.
var errStranger = errors.New("the process at the other end belongs to another user")

// FileServer hands out open files to processes on this machine and in the same network namespace. It listens on an
// abstract socket, which has no file and ends with its owner.
type FileServer struct {
	listener *net.UnixListener
	done     chan struct{}
}

// ServeFiles begins to hand out files under a name, to root and to the same user. open returns the file for a request.
// FileServer closes it.
func ServeFiles(name string, open func(key []byte) (*os.File, error)) (*FileServer, error) {
	return ServeFilesToAll(name, open, nil)
}

// ServeFilesToAll is ServeFiles for other users too. guarded answers their requests, and may run several times at once.
func ServeFilesToAll(name string, open, guarded func(key []byte) (*os.File, error)) (*FileServer, error) {
	l, err := net.ListenUnix("unixpacket", &net.UnixAddr{Name: "@" + name, Net: "unixpacket"})
	if err != nil {
		return nil, err
	}
	s := &FileServer{listener: l, done: make(chan struct{})}
	go func() { // ends with Close, which waits for it
		defer close(s.done)
		var others errgroup.Group // a silent one must not hold up the mount of root
		others.SetLimit(strangersMax)
		defer func() { _ = others.Wait() }() // they return nil
		for {
			conn, err := l.AcceptUnix()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err != nil {
				time.Sleep(10 * time.Millisecond) // the process may be out of file descriptors
				continue
			}
			if who, known := ownerOf(conn); known && who.familiar() {
				handOut(conn, open)
			} else if guarded == nil || !others.TryGo(func() error { handOut(conn, guarded); return nil }) {
				conn.Close()
			}
		}
	}()
	return s, nil
}

// Close ends the service.
func (s *FileServer) Close() error {
	err := s.listener.Close()
	<-s.done
	return err
}

// handOut answers one request with an empty packet and the file, or with the reason for a refusal.
func handOut(conn *net.UnixConn, open func(key []byte) (*os.File, error)) {
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(fileTimeout)); err != nil {
		return
	}
	key := make([]byte, fileKeyMax)
	n, err := conn.Read(key)
	if err != nil {
		return
	}
	f, err := open(key[:n])
	if err != nil {
		_, _ = fmt.Fprintf(conn, "%.500s", err.Error())
		return
	}
	defer f.Close()
	_, _, _ = conn.WriteMsgUnix([]byte{0}, unix.UnixRights(int(f.Fd())), nil)
}

// OpenFile requests a file from the process that hands out files under a name. That must belong to root or to the same user.
func OpenFile(ctx context.Context, name string, key []byte) (*os.File, error) {
	return openFile(ctx, name, key, &neighbours{})
}

// OpenFile is the function OpenFile, and also trusts each daemon on this machine that the pool has connected to.
func (p *Pool) OpenFile(ctx context.Context, name string, key []byte) (*os.File, error) {
	return openFile(ctx, name, key, &p.neighbours)
}

func openFile(ctx context.Context, name string, key []byte, daemons *neighbours) (*os.File, error) {
	ctx, cancel := context.WithTimeout(ctx, fileTimeout)
	defer cancel()
	var d net.Dialer
	c, err := d.DialContext(ctx, "unixpacket", "@"+name)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	conn, ok := c.(*net.UnixConn)
	if !ok {
		return nil, net.UnknownNetworkError("unixpacket")
	}
	if deadline, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(deadline); err != nil {
			return nil, err
		}
	}
	if who, known := ownerOf(conn); !known || !who.familiar() && !daemons.has(who) {
		return nil, errStranger
	}
	if _, err := conn.Write(key); err != nil {
		return nil, err
	}
	text, rights := make([]byte, 512), make([]byte, unix.CmsgSpace(4))
	n, m, _, _, err := conn.ReadMsgUnix(text, rights)
	if err != nil {
		return nil, err
	}
	if m == 0 {
		return nil, fmt.Errorf("refused: %s", text[:n])
	}
	messages, err := unix.ParseSocketControlMessage(rights[:m])
	if err != nil {
		return nil, err
	}
	for i := range messages {
		if fds, err := unix.ParseUnixRights(&messages[i]); err == nil && len(fds) == 1 {
			unix.CloseOnExec(fds[0])
			return os.NewFile(uintptr(fds[0]), name), nil
		}
	}
	return nil, errors.New("the answer has no file")
}

package fuse

import (
	"context"
	"time"

	"golang.org/x/sys/unix"
)

// Bounds of Leave. Other programs of the mount wait meanwhile. The next process gets the requests that take longer.
const (
	leaveWrites   = 100 * time.Millisecond // for system calls that write in several parts
	leaveRequests = 300 * time.Millisecond
)

// replaceTimeout is both bounds for Yield, where no other mount waits for its turn.
const replaceTimeout = 5 * time.Second

// Yield stops serving, so that another process can take the mount over when this one has ended. It writes everything back,
// because the next process may be of a version without the journal. Later requests wait for that process.
func (s *Server) Yield(ctx context.Context) error {
	fs, paused := s.fs, ctx
	fs.kernel.replays.Stop()
	// The mount still serves during this first round. If that is stuck, all programs would wait for the second in vain.
	if fs.client.WriteBack(ctx) != nil && fs.client.Unwritten() {
		var cancel context.CancelFunc
		paused, cancel = context.WithTimeout(ctx, replaceTimeout)
		defer cancel()
	}
	if fs.state != nil {
		fs.finishWrites(replaceTimeout)
		fs.readers.Stop(replaceTimeout)
		defer func() { _ = unix.SetNonblock(fs.readers.FD, false) }() // as each version expects the connection
	}
	err := fs.client.WriteBack(paused) // losses stay in the journal, for the programs that they concern
	fs.markAllClean()
	ctx, cancel := context.WithTimeout(ctx, replaceTimeout)
	defer cancel()
	fs.client.SendLocks(ctx)
	return err
}

// Leave is Yield for a process that goes on. It writes back, stops the client, and returns when nothing of this mount is left
// in the process. The error says what it could not write back before ctx ended, which stays in the journal if there is one.
// Config.State must not be nil.
func (s *Server) Leave(ctx context.Context) error {
	fs := s.fs
	fs.kernel.replays.Stop()
	fs.finishWrites(leaveWrites)
	fs.readers.Stop(leaveRequests)
	err := fs.client.WriteBack(ctx)
	fs.readers.Muted.Store(true) // what ends from here on has not failed
	fs.markAllClean()
	fs.state.journal.Freeze() // before requests are cancelled: the next process finishes them
	fs.stop()
	fs.client.Abandon()
	<-s.done
	return err
}

// End stops serving a mount that is unmounted here, and lives on in another namespace. Its programs get errors as soon as
// no process has the connection. The client goes on.
func (s *Server) End() {
	s.fs.kernel.replays.Stop()
	s.fs.readers.Stop(leaveRequests)
	s.fs.stop()
	<-s.done
}

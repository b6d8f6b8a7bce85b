package client

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/client/internal/session"
	"dfs/client/internal/takeover"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

// Adopted is a file that a program has open through an earlier process of the mount.
type Adopted struct {
	Ino    dfs.Ino
	Flags  uint32
	Cred   dfs.Cred
	Lost   bool // it had uncommitted bytes
	Locked bool // it had locks: reads and writes fail until the program unlocks all of it, or closes it
	Synced bool // with Lost: it has lost only its locks, and no bytes

	Handle uint64 // see File.SetHandle; 0: none
}

// Adopt takes over open files, in their order. A heartbeat lists them for the leader, so that files
// without a name stay when the old session ends. Reopen must follow before they are used.
func (fs *FS) Adopt(ctx context.Context, opens []Adopted) ([]*File, error) {
	files := make([]*File, len(opens))
	for i, o := range opens {
		files[i] = newFile(fs.use(o.Ino), o.Cred, o.Flags, false)
		files[i].in.noteChanged() // for all that this process knows
		if o.Handle != 0 {
			files[i].SetHandle(o.Handle)
		}
		if fs.life.Journal.Load() == nil && o.Locked { // with a journal the locks may stay
			files[i].fence(0)
		}
		if e := fs.estate.Load(); e != nil && o.Flags&flagAccess != flagRead {
			e.left.File(o.Ino).Writer, files[i].headed = o.Handle, e.heir.Writing != nil
		}
	}
	ctx, cancel := fs.life.Bound(ctx)
	defer cancel()
	_, err := fs.beat(ctx, fs.link.Current.Load(), beat{complete: true})
	return files, err
}

// Reopen requests the attributes and extents of adopted files, after the old session has ended and
// cannot change them any more. If a file has lost bytes, or its creation was lost, the next fsync
// or close of each File fails.
func (fs *FS) Reopen(ctx context.Context, opens []Adopted, files []*File) {
	if slices.ContainsFunc(opens, func(o Adopted) bool { return o.Flags&flagAccess != flagRead }) {
		if err := fs.link.Announce(ctx); err != nil {
			fs.cfg.Logger.Warn("cannot tell the leader yet that files are open for writing", "err", err)
		}
	}
	lost, unsynced := map[*inode]bool{}, map[*inode]bool{}
	first, writers := map[*inode]int{}, map[*inode]bool{}
	for i, f := range files {
		if _, ok := first[f.in]; !ok {
			first[f.in] = i
		}
		writers[f.in] = writers[f.in] || f.flags&flagAccess > flagWrite
		lost[f.in] = lost[f.in] || opens[i].Lost
		unsynced[f.in] = unsynced[f.in] || opens[i].Lost && !opens[i].Synced
	}
	var mu sync.Mutex
	var wg sync.WaitGroup
	turns := make(chan struct{}, takeover.AtOnce)
	for in, i := range first {
		turns <- struct{}{}
		wg.Go(func() {
			defer func() { <-turns }()
			var err error
			if !in.fs.leases.IsRanged(in.ino) { // an open would recall that lease, and so wait for a write that this process does not serve yet
				err = in.open(ctx, opens[i].Cred, opens[i].Flags&^flagTrunc)
			}
			if errors.Is(err, dfs.EPERM) || errors.Is(err, dfs.EACCES) { // a descriptor outlives a chattr or chmod
				err = in.open(ctx, dfs.Cred{UID: opens[i].Cred.UID, GID: opens[i].Cred.GID, Checked: true}, flagRead)
			}
			if err != nil && !errors.Is(err, session.ErrWithheld) { // its next call waits
				fs.cfg.Logger.Error("cannot open a file again that a program has open", "inode", uint64(in.ino), "err", err)
				mu.Lock()
				lost[in] = true
				mu.Unlock()
				return
			}
			in.mu.Lock()
			in.noteFile(writers[in]) // as in NewFile
			in.mu.Unlock()
			fs.files.mu.Lock()
			in.registered = true
			fs.files.mu.Unlock()
		})
	}
	wg.Wait()
	for in, lost := range lost {
		if unsynced[in] {
			fs.cfg.Logger.Error("unsynced writes are lost: the next fsync or close fails", "inode", uint64(in.ino))
		}
		if lost {
			in.loseWrites(dfs.EIO)
			fs.cfg.reportLoss()
		}
	}
}

// EndSession ends the session of a dead process, with its leases and its requests. It is no error
// if the session has ended already.
func (fs *FS) EndSession(ctx context.Context, id dfs.SessionID) error {
	ctx, cancel := fs.life.Bound(ctx)
	defer cancel()
	return fs.link.Masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := metapb.NewMetaClient(conn).CloseSession(ctx, &metapb.CloseSessionRequest{Session: uint64(id)})
		return err
	})
}

// TakeOver is EndSession for the next process of the mount. The kernel may still use names that it
// got from the last process. Until it has forgotten them, this client gets the leases that cover
// them. names lists them by folder. nil: they are unknown, and another client that changes such a
// folder waits until the kernel has forgotten them.
func (fs *FS) TakeOver(ctx context.Context, id dfs.SessionID, names map[dfs.Ino][]string) error {
	if e := fs.estate.Load(); e != nil {
		e.release()
	}
	until := fs.kernel.InheritNames(names)
	ctx, cancel := fs.life.Bound(ctx)
	defer cancel()
	for {
		req := &metapb.CloseSessionRequest{Session: uint64(id), Heir: fs.link.ID()}
		left := time.Duration(until - fs.cfg.Clock())
		if left <= 0 {
			return fs.EndSession(ctx, id)
		}
		if !fs.leases.Valid() || !fs.kernel.KeepsNamed.Load() {
			if err := wait.Pause(ctx, min(left, takeOverPoll)); err != nil { // the client is not attached yet, or the leader does not know heirs
				return err
			}
			continue
		}
		reply, err := inherit(ctx, fs, req, names)
		if err != nil || !reply.NoHeir {
			return err
		}
		if err := wait.Pause(ctx, min(left, takeOverPoll)); err != nil {
			return err
		}
	}
}

const takeOverPoll = 5 * time.Millisecond

// LostChanges says that an earlier process died with queued changes: the next fsync fails, and so
// does the next change, as after the end of a session.
func (fs *FS) LostChanges() {
	fs.cfg.Logger.Error("unsynced changes of names and attributes are lost: the next fsync fails, and so does the next change")
	fs.cfg.reportLoss()
	fs.changes.InheritLoss()
}

// Clean reports whether all bytes that this client has written to the file are durable.
func (f *File) Clean() bool { return f.in.durable() }

package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/client/internal/data"
	"dfs/client/internal/lease"
	"dfs/client/internal/queue"
	"dfs/client/internal/session"
	"dfs/client/journal"
	"dfs/internal/receipt"
	"dfs/internal/wait"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Estate is what the last process of a mount has left in Config.Journal. A client with a journal calls, in this order and
// before programs use it: OpenEstate, FS.Adopt, FS.TakeOver for each earlier session, Estate.Settle.
//
// What cannot be saved is reported by the next fsync. That is all unsynced work if the last process had no journal.
type Estate struct {
	fs      *FS
	session dfs.SessionID // of the last process; 0: there was none
	entries []*journal.Entry
	whole   bool
	files   map[dfs.Ino]*leftFile
	settled chan struct{}
	lost    bool // changes are lost
	undone  bool // no unsynced bytes may be written: see dropLateWrites

	heir       Heir
	release    func() // stops keeping its sessions alive
	receipts   *receipt.Book
	inheriting atomic.Pointer[chan struct{}] // closed when the last request for leases has ended
}

// DirtyBytes returns Config.DirtyBytes or its default, for which a journal must have room.
func (fs *FS) DirtyBytes() int64 { return fs.cfg.DirtyBytes }

// Heir is what the next process knows of a mount.
type Heir struct {
	Journal  *journal.Journal // for a client without Config.Journal; may be nil
	Sessions []dfs.SessionID  // of earlier processes, also of those that died during a takeover
	Pending  bool             // the last process had queued changes: see Config.OnPending
	// Writing returns WriteOptions.GoesOn for a write that the last process may have begun in the file of an Adopted.Handle.
	Writing func(handle uint64) func() bool
}

// leftFile is what the journal has of one file.
type leftFile struct {
	versions []*journal.Entry // of kind File: one of each process
	flags    uint64
	written  []*journal.Entry // oldest first
	stored   []*journal.Entry // likewise
	writer   uint64           // the handle of a File that is open for writing; 0: none is
	lease    *inherited       // nil: none
	locks    *journal.Entry   // nil: it has none
	held     dfs.Locks
	heir     *session.Session // that has got the locks from the old one; nil: none has
}

// PrepareEstate does what OpenEstate and Settle would wait for, while the last process still serves. It may fail: they do it then.
func (fs *FS) PrepareEstate(ctx context.Context) { _ = fs.link.Announce(ctx) }

// OpenEstate makes this client the user of its journal, and sends the changes that the last process had queued. It also gets the locks.
func (fs *FS) OpenEstate(ctx context.Context) (*Estate, error) { return Heir{}.OpenEstate(ctx, fs) }

// Receipts returns how far the kernel's requests have come, for package fuse; nil without a journal.
func (e *Estate) Receipts() *receipt.Book { return e.receipts }

// OpenEstate is the function OpenEstate, with what the heir knows.
func (h Heir) OpenEstate(ctx context.Context, fs *FS) (_ *Estate, err error) {
	if fs.cfg.Journal == nil && h.Journal != nil {
		if err := fs.WriteBack(ctx); err != nil { // no write may go into a buffer outside of the journal
			return nil, err
		}
		fs.life.Journaled.Store(false)
		fs.life.Journal.Store(h.Journal)
	}
	j := fs.life.Journal.Load()
	e := &Estate{fs: fs, heir: h, session: dfs.SessionID(j.Get(journal.Session)), files: map[dfs.Ino]*leftFile{}, settled: make(chan struct{})}
	var receipts []*receipt.Receipt
	if j != nil {
		if e.entries, e.whole, err = j.Begin(); err != nil {
			return nil, err
		}
		e.receipts, receipts = receipt.Open(j, e.entries)
		e.entries = slices.DeleteFunc(e.entries, func(x *journal.Entry) bool { return x.Kind() == journal.Receipt })
	}
	fs.estate.Store(e)
	fs.link.TakingOver.Store(true)
	if e.lost = !e.whole || j.Get(journal.Lost) != 0; e.session == 0 {
		e.whole, e.lost = false, h.Pending
	}
	var changes []*journal.Entry
	for _, x := range e.entries {
		switch {
		case x.Kind() == journal.Loss:
			fs.files.losses.Inherit(j, x)
		case x.Kind() != journal.Change:
			e.add(x)
		case x.Get(journal.ChangeSession) != uint64(e.session), !e.whole: // a change might lack the one before
			e.loseChange(x)
		default:
			changes = append(changes, x)
		}
	}
	alive, release := context.WithCancel(fs.ctx)
	e.release = release
	fs.life.Tasks.Go(func() { fs.link.Sustain(alive, h.Sessions) })
	waking, cancel := fs.life.Bound(ctx) // each request has its own timeout, because there may be any number of files
	defer cancel()
	if err := fs.link.Rest.Enter(waking); err != nil { // the client may have waited for long
		return nil, err
	}
	defer fs.link.Rest.Leave()
	if err := e.resolve(ctx, receipts); err != nil {
		return nil, err
	}
	for batch := range slices.Chunk(changes, queue.BatchMax) {
		if err := e.resend(ctx, batch); err != nil {
			return nil, err
		}
	}
	if err := e.sendLocks(ctx); err != nil {
		return nil, err
	}
	var locked []dfs.Ino
	for ino, f := range e.files {
		if e.whole && len(f.held) > 0 && f.flags&journal.FileLostLocks == 0 {
			locked = append(locked, ino)
		}
	}
	return e, e.gatherLocks(ctx, locked)
}

// resolve finds out how far the requests have come that were under way. It is first, because each later change of the old
// session lets the leader forget replies.
func (e *Estate) resolve(ctx context.Context, receipts []*receipt.Receipt) error {
	var group errgroup.Group
	group.SetLimit(adoptMany)
	for _, r := range receipts {
		switch r.State() {
		case receipt.Appending: // no later write to the file has begun
			for _, x := range e.file(r.File()).written {
				r.Reach(int64(x.Get(journal.WrittenOff)) + int64(len(x.Bytes())))
			}
			r.Become(receipt.Done)
		case receipt.Sent:
			group.Go(func() error { return e.probe(ctx, r) })
		}
	}
	return group.Wait()
}

// probe sends a change that always fails, under the number of a change whose reply is missing. If the leader has made that one,
// it repeats the reply. Otherwise the number is used up, so a late copy of the change does nothing.
func (e *Estate) probe(ctx context.Context, r *receipt.Receipt) error {
	id, seq := r.SentAs()
	fails := &metapb.Mutation{Seq: seq, Op: &metapb.Mutation_Fallocate{Fallocate: &metapb.Fallocate{Ino: uint64(e.fs.Root())}}}
	replies, err := e.mutate(ctx, id, 0, fails)
	if len(replies) == 1 {
		session.NoteOutcome(r, replies[0])
	} else if err == nil {
		r.Become(receipt.Unknown)
	}
	return err
}

func (e *Estate) file(ino dfs.Ino) *leftFile {
	if e.files[ino] == nil {
		e.files[ino] = &leftFile{}
	}
	return e.files[ino]
}

func (e *Estate) add(x *journal.Entry) {
	f := e.file(dfs.Ino(x.Get(journal.FieldIno)))
	switch x.Kind() {
	case journal.Stored:
		f.stored = append(f.stored, x)
	case journal.Written:
		f.written = append(f.written, x)
	case journal.File:
		f.versions = append(f.versions, x)
		f.flags |= x.Get(journal.FileFlags)
	case journal.Locks:
		f.locks = x
	}
}

func mutationOf(x *journal.Entry) (*metapb.Mutation, error) {
	m := &metapb.Mutation{}
	if err := proto.Unmarshal(x.Bytes(), m); err != nil {
		return nil, fmt.Errorf("the journal is damaged: %w", err)
	}
	return m, nil
}

func (e *Estate) nextSeq() uint64 {
	j := e.fs.life.Journal.Load()
	seq := max(j.Get(journal.NextSeq), 1)
	j.Set(journal.NextSeq, seq+1)
	return seq
}

// send sends changes under the old session, whose leases have kept other clients away. It reports whether the leader has
// made them all.
func (e *Estate) send(ctx context.Context, all []*metapb.Mutation) (made bool, err error) {
	replies, err := e.mutate(ctx, e.session, all[0].Seq, all...)
	return len(replies) > 0 && !slices.ContainsFunc(replies, func(r *metapb.MutationReply) bool { return r.Errno != 0 }), err
}

// mutate sends changes under an earlier session. There are no replies if that has ended, or if the leader refuses the request.
func (e *Estate) mutate(ctx context.Context, session dfs.SessionID, acked uint64, all ...*metapb.Mutation) ([]*metapb.MutationReply, error) {
	ctx, cancel := e.fs.life.Bound(ctx)
	defer cancel()
	req := &metapb.MutateRequest{Session: uint64(session), Leased: true, LeaseTerm: e.fs.life.Journal.Load().Get(journal.LeaseTerm), Acked: acked, Mutations: all}
	var reply *metapb.MutateReply
	err := e.fs.link.Masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		reply, err = metapb.NewMetaClient(conn).Mutate(ctx, req)
		return err
	})
	if err != nil && ctx.Err() == nil {
		e.fs.cfg.Logger.Error("the leader refuses changes of the last process", "err", err)
		return nil, nil
	}
	return reply.GetReplies(), err
}

// resend sends queued changes. One that was sent before has the same number, so it takes effect once.
func (e *Estate) resend(ctx context.Context, batch []*journal.Entry) (err error) {
	all := make([]*metapb.Mutation, len(batch))
	for i, x := range batch {
		if all[i], err = mutationOf(x); err != nil {
			return err
		}
		if x.Get(journal.ChangeSeq) == 0 {
			x.Set(journal.ChangeSeq, e.nextSeq())
		}
		all[i].Seq = x.Get(journal.ChangeSeq)
	}
	made, err := e.send(ctx, all)
	if err != nil {
		return err
	}
	if !made {
		e.fs.life.Journal.Load().Set(journal.Lost, 1)
	}
	for _, x := range batch {
		if !made {
			e.loseChange(x)
		}
		x.Withdraw()
	}
	return nil
}

// sendLocks sends the locks that were set in memory, so that the leader can keep them.
func (e *Estate) sendLocks(ctx context.Context) error {
	var unsent []*metapb.Mutation
	for _, f := range e.files {
		if f.locks == nil {
			continue
		}
		m, err := mutationOf(f.locks)
		if err != nil {
			return err
		}
		for _, l := range m.GetPutLocks().GetLocks() {
			f.held = append(f.held, rpc.LockFromProto(l))
		}
		if f.locks.Get(journal.LocksUnsent) != 0 {
			m.Seq = e.nextSeq()
			unsent = append(unsent, m)
		}
	}
	for batch := range slices.Chunk(unsent, queue.Many) {
		made, err := e.send(ctx, batch)
		if err != nil {
			return err
		}
		for _, m := range batch {
			if f := e.files[dfs.Ino(m.GetPutLocks().Ino)]; made {
				f.locks.Set(journal.LocksUnsent, 0)
			} else {
				f.flags |= journal.FileLostLocks
			}
		}
	}
	return nil
}

// lockMoves is how many files one request of moveLocks has. The leader takes no more, and one of 0.3.0 only oldLockMoves.
const lockMoves, oldLockMoves = 256, 8

// beyondTakeover is above each sequence number that a process uses before it has taken the mount over.
const beyondTakeover = 1 << 32

// gatherLocks gets the locks of some files from all earlier sessions: a process that died during its takeover may have them.
func (e *Estate) gatherLocks(ctx context.Context, inos []dfs.Ino) error {
	for _, from := range slices.Compact(slices.Sorted(slices.Values(append([]dfs.SessionID{e.session}, e.heir.Sessions...)))) {
		for batch := range slices.Chunk(inos, lockMoves) {
			err := e.moveLocks(ctx, from, batch)
			if status.Code(err) == codes.InvalidArgument {
				for err = nil; len(batch) > 0 && err == nil; batch = batch[min(len(batch), oldLockMoves):] {
					err = e.moveLocks(ctx, from, batch[:min(len(batch), oldLockMoves)])
				}
			}
			if err != nil {
				return err
			}
		}
	}
	for _, ino := range inos {
		if f := e.files[ino]; f.heir != nil {
			f.locks.Set(journal.LocksHolder, uint64(f.heir.ID))
		}
	}
	return nil
}

// moveLocks has the leader give an earlier session's locks of some files to this client.
func (e *Estate) moveLocks(ctx context.Context, from dfs.SessionID, inos []dfs.Ino) error {
	ctx, cancel := e.fs.life.Bound(ctx)
	defer cancel()
	s, skip := e.fs.link.Current.Load(), uint64(0)
	if from != e.session {
		skip = beyondTakeover
	}
	req := &metapb.CloseSessionRequest{Session: uint64(from), Heir: uint64(s.ID), HeirAcked: s.Acked()}
	for _, ino := range inos {
		seq, err := s.Begin(ctx)
		if err != nil {
			return err
		}
		defer s.End(seq)
		req.Locks = append(req.Locks, &metapb.LockMove{Ino: uint64(ino), Seq: skip + e.nextSeq(), HeirSeq: seq})
	}
	return e.fs.link.Masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		reply, err := metapb.NewMetaClient(conn).CloseSession(ctx, req)
		for _, ino := range inos {
			if f := e.files[ino]; reply.GetMoved() && uint64(from) == cmp.Or(f.locks.Get(journal.LocksHolder), uint64(e.session)) {
				f.heir = s
			}
		}
		return err
	})
}

// Settle sets the locks again, writes the bytes again, and ends with FS.Reopen. opens and files are those of FS.Adopt.
func (e *Estate) Settle(ctx context.Context, opens []Adopted, files []*File) error {
	fs, j := e.fs, e.fs.life.Journal.Load()
	e.release()
	valid := int64(j.Get(journal.ValidUntil))
	// Other clients may have got the leases that have expired, or that a new leader does not know.
	late := valid != 0 && (fs.cfg.Clock() > valid || j.Get(journal.LeaseTerm) != fs.leases.LastTerm.Load())
	e.undone = e.undone || late && fs.link.WasEvicted(ctx, e.session)
	open := map[uint64]bool{}
	for _, f := range files {
		open[f.id] = true
	}
	var mu sync.Mutex
	gone := map[dfs.Ino]bool{}
	var group errgroup.Group
	group.SetLimit(adoptMany)
	for ino, f := range e.files {
		if len(f.held) == 0 {
			continue
		}
		f.held = slices.DeleteFunc(f.held, func(l dfs.Lock) bool { return !open[l.File] })
		group.Go(func() error {
			if !fs.locks.Relock(ctx, ino, f.held, f.heir) && len(f.held) > 0 {
				f.flags |= journal.FileLostLocks
			}
			return nil
		})
	}
	_ = group.Wait() // first the locks, without which the bytes are lost
	for ino, f := range e.files {
		group.Go(func() error {
			defer e.unpin(f)
			if late {
				e.checkPages(ctx, ino, f)
			}
			err := cmp.Or(e.rewrite(ctx, ino, f), e.restore(ctx, ino, f))
			switch {
			case err == nil:
			case errors.Is(err, dfs.ENOENT) || errors.Is(err, dfs.ESTALE):
				mu.Lock()
				defer mu.Unlock()
				gone[ino] = true
			case !rpc.IsVerdict(err):
				return fmt.Errorf("cannot write the bytes of the last process: %w", err)
			default:
				fs.cfg.Logger.Error("unsynced writes of the last process are lost", "inode", uint64(ino), "err", err)
				f.flags |= journal.FileLostBytes
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	e.judge(opens, files, gone)
	fs.Reopen(ctx, opens, files)
	for _, f := range files {
		if f.flags&flagAccess != flagRead && e.receipts.PartEndsAt(f.Ino(), f.KnownSize()) { // an earlier part may follow
			f.appended = f.KnownSize()
		}
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if e.lost {
		fs.LostChanges()
	} else if e.heir.Pending {
		fs.changes.InheritNone()
	}
	fs.life.Journaled.Store(true)
	fs.link.NoteSession(fs.link.Current.Load()) // first, because the new entries of locks are of this session
	fs.leases.NoteInJournal()
	for _, x := range e.entries {
		x.Free()
	}
	j.Mended()
	fs.link.TakingOver.Store(false)
	fs.estate.Store(nil)
	close(e.settled)
	return nil
}

// await waits until the client has the bytes of the last process, or has stopped. The estate may be nil.
func (e *Estate) await() error {
	if e == nil {
		return nil
	}
	select {
	case <-e.settled:
		return nil
	case <-e.fs.ctx.Done():
		return context.Cause(e.fs.ctx)
	}
}

// judge corrects what the takeover state says of open files: it takes all unsynced bytes and all locks for lost.
func (e *Estate) judge(opens []Adopted, files []*File, gone map[dfs.Ino]bool) {
	told := map[dfs.Ino]bool{}
	for i := range opens {
		o, flags := &opens[i], uint64(0)
		if f := e.files[o.Ino]; f != nil {
			flags = f.flags
		}
		if e.whole {
			bytes := flags&(journal.FileLostBytes|journal.FileStores) != 0
			o.Locked = o.Locked && flags&journal.FileLostLocks != 0
			o.Lost, o.Synced = bytes || o.Locked, !bytes
		}
		told[o.Ino] = true
		files[i].fence(o.Locked)
	}
	// A database may write through one descriptor, and open another one for fsync.
	for ino, f := range e.files {
		if !told[ino] && !gone[ino] && f.flags&(journal.FileLostBytes|journal.FileStores) != 0 {
			e.lost = true
			e.fs.noteLoss(ino, dfs.EIO, false)
		}
	}
}

// errOvertaken says that uncommitted bytes come too late.
var errOvertaken = fmt.Errorf("another client has changed the file since: %w", dfs.EIO)

// rewrite makes the bytes of a file dirty again. The old session has ended, so the leader has all that was synced.
func (e *Estate) rewrite(ctx context.Context, ino dfs.Ino, left *leftFile) error {
	if len(left.written) == 0 {
		return nil
	}
	if !e.whole || e.undone || left.flags&journal.FileLostLocks != 0 { // another program may have the locks
		return dfs.EIO
	}
	ctx, cancel := e.fs.life.Bound(ctx)
	defer cancel()
	in := e.fs.use(ino)
	defer in.release()
	return left.writeTo(ctx, in)
}

// times returns the times that programs have seen since the last write. Later ones would make an old result look up to date.
func (left *leftFile) times(now dfs.Time) *data.Times {
	if len(left.versions) == 0 {
		return nil
	}
	last := left.versions[len(left.versions)-1]
	flags := last.Get(journal.FileFlags)
	if flags&journal.FileHasWritten != 0 {
		nanos := last.Get(journal.FileWritten)
		now = dfs.Time{Sec: int64(nanos / 1e9), Nsec: uint32(nanos % 1e9)}
	}
	if flags&journal.FileTimeSet != 0 {
		return &data.Times{Ctime: now}
	}
	return &data.Times{Mtime: now, Ctime: now}
}

// writeTo writes the bytes under one exclusive lease.
func (left *leftFile) writeTo(ctx context.Context, in *inode) (err error) {
	if err := in.fs.link.Announce(ctx); err != nil {
		return err
	}
	if err := in.lockWriting(ctx); err != nil {
		return err
	}
	defer in.unlockWriting()
	var held *lease.Entry
	if left.lease != nil && left.lease.pinned {
		held = left.lease.Entry
		in.fs.noteAttr(left.lease.attr)
	} else if held, err = in.fs.pin(ctx, in); err != nil {
		return err
	} else {
		defer in.fs.leases.Unpin(held, nil)
	}
	in.mu.Lock()
	attr := in.attr
	in.data.Replay = left.times(in.fs.time())
	in.mu.Unlock()
	defer func() {
		in.mu.Lock()
		defer in.mu.Unlock()
		in.data.Replay = nil
	}()
	if !left.follows(&attr) {
		return errOvertaken
	}
	f := in.newFile(dfs.Cred{Checked: true}, flagWrite)
	for _, x := range left.written {
		if _, _, err := f.write(ctx, held, x.Bytes(), int64(x.Get(journal.WrittenOff)), false); err != nil {
			return err
		}
	}
	for _, x := range left.written { // before another client may write over them
		x.Withdraw()
	}
	return nil
}

// restore takes over the stores in mappings that were waiting for a lease.
func (e *Estate) restore(ctx context.Context, ino dfs.Ino, left *leftFile) error {
	if len(left.stored) == 0 {
		return nil
	}
	in := e.fs.use(ino)
	defer in.release()
	for _, x := range left.stored {
		both := x.Bytes()
		s := data.Stored{Off: int64(x.Get(journal.WrittenOff)), Data: both[:min(x.Get(journal.StoredLen), uint64(len(both)))]}
		if len(both) == 2*len(s.Data) {
			s.Base = both[len(s.Data):]
		}
		if !e.whole || e.undone || left.flags&journal.FileLostLocks != 0 || s.Base == nil && (left.lease == nil || !left.lease.unbroken) {
			return errOvertaken
		}
		if err := in.store(ctx, s); err != nil {
			return err
		}
	}
	left.flags &^= journal.FileStores
	return nil
}

// checkPages is inode.checkPages for the pages that the last process gave the kernel, if its leases have expired.
func (e *Estate) checkPages(ctx context.Context, ino dfs.Ino, left *leftFile) {
	if left.writer == 0 || left.lease != nil {
		return
	}
	in := e.fs.use(ino)
	defer in.release()
	if attr, err := e.fs.GetAttr(ctx, ino); err != nil || !left.follows(&attr) {
		in.mu.Lock()
		defer in.mu.Unlock()
		in.overtakePages()
	}
}

// follows reports whether the last change of a file's bytes is the mount's own. The reply to a commit may have been lost: see
// inode.writtenSince.
func (left *leftFile) follows(attr *dfs.Attr) bool {
	if left.lease != nil && left.lease.unbroken {
		return true
	}
	written, mtime := cmp.Or(attr.Written, attr.Change), journal.Nanos(attr.Mtime)
	submitted := slices.ContainsFunc(left.written, (*journal.Entry).Placed)
	return slices.ContainsFunc(left.versions, func(v *journal.Entry) bool {
		base := v.Get(journal.FileBase)
		return written <= base || submitted && written == base+1 && mtime == v.Get(journal.FileMtime)
	}) || len(left.versions) > 0 && mtime != 0 && slices.ContainsFunc(left.written, func(x *journal.Entry) bool { return x.Get(journal.WrittenMtime) == mtime })
}

// SendLocks sends the locks that were set in memory, before Abandon. A new leader may not take them from the next process.
func (fs *FS) SendLocks(ctx context.Context) {
	_ = wait.Run(ctx, &fs.life.Tasks, fs.locks.SendAllLocks) // the next process tries again
}

// Abandon stops a client without ending its session. The next process of the mount does that, when the kernel has
// forgotten what the leases cover.
func (fs *FS) Abandon() {
	fs.files.mu.Lock()
	closed := fs.files.closed
	fs.files.closed = true
	fs.files.mu.Unlock()
	if !closed {
		fs.life.Journal.Load().Freeze()
		fs.stop()
	}
}

package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"dfs"
	"dfs/client/internal/data"
	"dfs/client/internal/kernel"
	"dfs/client/internal/lease"
	"dfs/client/internal/quota"
	"dfs/client/journal"
	"dfs/internal/protocol/access"
	"dfs/internal/protocol/allowance"
	"dfs/internal/wait"
)

// WriteMapped writes what a program has stored in a mapping. The kernel sends whole pages, through
// any handle, also one that is open with O_APPEND.
//
// If no other client can have changed the file since the kernel read a page, WriteMapped writes the
// whole page. Under a shared lease, it writes the bytes that differ. It does not wait for other
// clients that need the lease: their recall waits for these bytes.
//
// It fails with EDQUOT if the holes that it fills are more than MappedMargin beyond a quota. It has written the rest then.
func (f *File) WriteMapped(ctx context.Context, p []byte, off int64) (int, error) {
	in := f.in
	if !in.fs.kernel.Present() || f.flags&flagAccess == flagRead || in.fs.cfg.Restrict&dfs.ReadOnly != 0 || len(p) == 0 {
		return f.WriteWith(ctx, p, off, WriteOptions{})
	}
	if err := f.checkLocksOfStore(); err != nil {
		return 0, err
	}
	in.fs.life.Rates.Own().Charge(allowance.Write, len(p))
	bounded, cancel := in.fs.life.Bound(ctx)
	defer cancel()
	spent, holes, err := in.spendStored(bounded, data.Span{From: off, To: off + int64(len(p))})
	switch {
	case err != nil:
		return 0, err
	case holes != nil:
		return 0, f.writeAround(ctx, p, off, holes)
	}
	return f.writeStored(ctx, p, off, spent)
}

// writeStored is WriteMapped for bytes that have room. It ends the spending of the grant, which may be nil.
func (f *File) writeStored(ctx context.Context, p []byte, off int64, spent *quota.Grant) (int, error) {
	in, l := f.in, f.in.fs.leases
	defer in.fs.grants.EndSpending(spent)
	u := &kernel.PageUse{Span: data.Span{From: off, To: off + int64(len(p))}, Kind: kernel.PageStore}
	bounded, cancel := in.fs.life.Bound(ctx)
	defer cancel()
	if lease.With(l, func() bool { return in.pages.Loose.Any(u.Pages()) }) {
		if err := f.writeLoose(bounded, p, off); err != nil {
			return 0, err
		}
		return len(p), nil
	}
	in.fs.kernel.EnterPages(&in.pages, u)
	defer in.fs.kernel.LeavePages(&in.pages, u)
	found, doubted := in.beginStore()
	if doubted {
		defer in.fs.life.Tasks.Go(in.endDoubt)
	}
	for {
		if n := in.fs.kernel.CoverStore(&in.pages, u); n != nil {
			return f.writeUnder(bounded, n, p, off, found)
		}
		n, err := in.fs.acquire(bounded, in, nil)
		if err != nil {
			return 0, err
		}
		if n != nil {
			l.With(func() { u.Cover(n, l.Round, kernel.PageCovered) })
			l.Unpin(n, nil)
			return f.writeUnder(bounded, n, p, off, found)
		}
		if err := wait.Pause(bounded, time.Millisecond); err != nil {
			return 0, err
		}
	}
}

// writeUnder takes over stored bytes under a lease, which stays meanwhile.
func (f *File) writeUnder(ctx context.Context, n *lease.Entry, p []byte, off int64, found uint64) (int, error) {
	in, l := f.in, f.in.fs.leases
	if err := in.refreshAttr(ctx, n); err != nil { // both checks below judge by the attributes
		return 0, err
	}
	if err := in.checkStore(found); err != nil {
		return 0, err
	}
	if err := in.mayChange(access.Alters); err != nil {
		in.fs.kernel.Disown(in.ino) // the kernel's pages have what the file lacks
		return 0, err
	}
	if n.Ranges != nil { // the store has raced with a write: see hideRanged
		if err := in.store(ctx, data.Stored{Off: off, Data: p, Found: found}); err != nil {
			return 0, err
		}
		return len(p), nil
	}
	var base []byte
	if lease.With(l, n.Writes) {
		if done, err := f.writeHere(ctx, n, p, off); done && err != nil {
			in.fs.kernel.Disown(in.ino)
			return 0, err // the kernel knows no short write of a page
		} else if done {
			return len(p), nil
		}
	} else {
		base = make([]byte, len(p))
		k, err := in.read(ctx, base, off, viewShown)
		if err != nil {
			return 0, err
		}
		base = base[:k] // a store does not make a file longer
	}
	pieces := []data.Gap{{From: 0, To: len(p)}}
	if base != nil {
		pieces = data.Differences(p[:len(base)], base)
	}
	for _, g := range pieces {
		s := data.Stored{Off: off + int64(g.From), Data: p[g.From:g.To], Found: found}
		if base != nil {
			s.Base = base[g.From:g.To]
		}
		if err := in.store(ctx, s); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// refreshAttr caches the attributes that leases have, or requests them.
func (in *inode) refreshAttr(ctx context.Context, n *lease.Entry) error {
	var attr dfs.Attr
	var known, based bool
	in.fs.leases.With(func() { attr, known, based = n.Attr, n.Cached && n.Usable(), in.based == n })
	if known {
		in.mu.Lock()
		in.cacheAttr(&attr)
		in.mu.Unlock()
	} else if !based {
		_, err := in.fs.GetAttr(ctx, in.ino)
		return err
	}
	return nil
}

// writeHere writes stored bytes at once, unless another caller is changing the file: that one may
// be waiting for a lease.
func (f *File) writeHere(ctx context.Context, n *lease.Entry, p []byte, off int64) (done bool, err error) {
	in, l := f.in, f.in.fs.leases
	select {
	case in.mapping <- struct{}{}:
		defer func() { <-in.mapping }()
	case <-ctx.Done():
		return true, context.Cause(ctx)
	}
	select {
	case in.writing <- struct{}{}:
	default:
		return false, nil
	}
	defer in.unlockWriting()
	if err := in.refreshAttr(ctx, n); err != nil {
		return true, err
	}
	if !l.PinHeld(n) {
		return false, nil
	}
	defer l.Unpin(n, nil)
	if err := in.applyStores(ctx); err != nil {
		return true, err
	}
	in.mu.Lock()
	n64 := min(int64(len(p)), max(in.size()-off, 0)) // a store does not make a file longer
	in.mu.Unlock()
	if n64 > 0 {
		_, _, err = f.write(ctx, n, p[:n64], off, false)
	}
	return !errors.Is(err, errLeaseGone), err
}

// store keeps stored bytes until they can be written.
func (in *inode) store(ctx context.Context, s data.Stored) error {
	fs := in.fs
	if half := len(s.Data) / 2; s.Base != nil && 2*len(s.Data) > dfs.RecordBytes { // the journal has no larger entry
		return errors.Join(in.store(ctx, data.Stored{Off: s.Off, Data: s.Data[:half], Base: s.Base[:half]}),
			in.store(ctx, data.Stored{Off: s.Off + int64(half), Data: s.Data[half:], Base: s.Base[half:]}))
	}
	for !fs.memory.Take(0, len(s.Data)+len(s.Base)) {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		fs.awaitMemory(ctx)
	}
	s.Data, s.Base = slices.Clone(s.Data), slices.Clone(s.Base)
	s.Note(fs.life.Journal.Load(), in.ino)
	fs.use(in.ino)
	in.mu.Lock()
	s.Entry.Place()
	s.Entry.Publish(journal.Stored, len(s.Data)+len(s.Base))
	in.data.Stores = append(in.data.Stores, s)
	in.noteFile(true)
	first := len(in.data.Stores) == 1
	in.mu.Unlock()
	if !first {
		in.release()
		return nil
	}
	fs.life.Tasks.Go(func() {
		defer in.release()
		in.storeLoop()
	})
	return nil
}

// storeLoop writes stored bytes as soon as it gets the lease.
func (in *inode) storeLoop() {
	fs := in.fs
	for fs.ctx.Err() == nil {
		err := in.flushStores(fs.ctx)
		if err == nil || fs.ctx.Err() != nil {
			return
		}
		if isFinal(err) {
			fs.cfg.Logger.Warn("cannot write what a program has stored in a mapping: the next fsync or close fails", "inode", uint64(in.ino), "err", err)
			in.dropStores()
			in.reportLoss(err)
			return
		}
		fs.life.Sleep(serverPause)
	}
}

// dropStores drops stored bytes that are not written.
func (in *inode) dropStores() {
	in.applying <- struct{}{}
	defer func() { <-in.applying }()
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, s := range in.data.Stores {
		s.Entry.Free()
		in.fs.memory.Give(0, len(s.Data)+len(s.Base))
	}
	in.data.Stores = nil
}

// flushStores makes stored bytes dirty, if there are any.
func (in *inode) flushStores(ctx context.Context) error {
	if !in.hasStores() {
		return nil
	}
	if err := in.lockWriting(ctx); err != nil {
		return err
	}
	defer in.unlockWriting()
	return in.flushStoresWriting(ctx)
}

func (in *inode) hasStores() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return len(in.data.Stores) > 0
}

// flushStoresWriting is flushStores for a caller that holds in.writing.
func (in *inode) flushStoresWriting(ctx context.Context) error {
	if !in.hasStores() {
		return nil
	}
	bounded, cancel := in.fs.life.Bound(ctx)
	defer cancel()
	held, err := in.fs.pin(bounded, in)
	if err != nil {
		return err
	}
	defer in.fs.leases.Unpin(held, nil)
	return in.applyStores(bounded)
}

// applyStores makes stored bytes dirty, under the exclusive lease. No other caller may change the
// file meanwhile. Several recalls may call it at once.
func (in *inode) applyStores(ctx context.Context) error {
	if !in.hasStores() {
		return nil
	}
	fs := in.fs
	ctx, cancel := fs.life.Bound(ctx)
	defer cancel()
	select {
	case in.applying <- struct{}{}:
		defer func() { <-in.applying }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	for {
		in.mu.Lock()
		if len(in.data.Stores) == 0 {
			in.mu.Unlock()
			return nil
		}
		s := in.data.Stores[0]
		in.mu.Unlock()
		p := slices.Clone(s.Data)
		if s.Base != nil {
			n, err := in.read(ctx, p, s.Off, viewWritten)
			if err != nil {
				return err
			}
			p = p[:n] // a store does not make a file longer
			s.Lay(p, s.Off)
		} else if in.checkStore(s.Found) != nil {
			p = nil
		}
		in.mu.Lock()
		p = p[:min(int64(len(p)), max(in.size()-s.Off, 0))]
		push, first := false, false
		if len(p) > 0 {
			_, push, first = in.writeLocked(p, s.Off, false, fs.allocOver)
		}
		in.mu.Unlock()
		if first {
			fs.markDirty(in)
		}
		if push {
			fs.app.Push()
		}
		in.mu.Lock()
		in.data.Stores = in.data.Stores[1:]
		in.noteFile(false)
		s.Entry.Free()
		in.mu.Unlock()
		fs.memory.Give(0, len(s.Data)+len(s.Base))
	}
}

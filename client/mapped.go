package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"dfs"
	"dfs/client/journal"
	"dfs/internal/access"
)

// stored is bytes that a program has stored in a mapping under a shared lease. The kernel sends
// whole pages, and the program has changed the bytes in which data and base differ. The client
// keeps them at once, because a recall may wait for that. It writes them when it has the exclusive
// lease. Until then it lays them over what programs read.
type stored struct {
	off  int64
	data []byte
	base []byte // the bytes of the file; nil: the program has changed all of data

	found uint64         // see inode.checkStore; a store with a base needs no check
	entry *journal.Entry // has data and base; may be nil
}

// storedGap is how many equal bytes may lie between two changed ones of one piece.
const storedGap = 512

// lay puts the changed bytes over p, which is at off.
func (s *stored) lay(p []byte, off int64) {
	from, to := max(off, s.off), min(off+int64(len(p)), s.off+int64(len(s.data)))
	if from >= to {
		return
	}
	p, data := p[from-off:to-off], s.data[from-s.off:to-s.off]
	if s.base == nil {
		copy(p, data)
		return
	}
	base := s.base[from-s.off : to-s.off]
	for i, b := range data {
		if b != base[i] {
			p[i] = b
		}
	}
}

// differences lists where p differs from base, in pieces without long gaps.
func differences(p, base []byte) (out []gap) {
	for i := range p {
		if p[i] == base[i] {
			continue
		}
		if k := len(out) - 1; k >= 0 && i-out[k].to < storedGap {
			out[k].to = i + 1
		} else {
			out = append(out, gap{i, i + 1})
		}
	}
	return out
}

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
	if !in.fs.kernel.present() || f.flags&flagAccess == flagRead || in.fs.cfg.Restrict&dfs.ReadOnly != 0 || len(p) == 0 {
		return f.WriteWith(ctx, p, off, WriteOptions{})
	}
	bounded, cancel := in.fs.life.bound(ctx)
	defer cancel()
	spent, holes, err := in.spendStored(bounded, span{off, off + int64(len(p))})
	switch {
	case err != nil:
		return 0, err
	case holes != nil:
		return 0, f.writeAround(ctx, p, off, holes)
	}
	return f.writeStored(ctx, p, off, spent)
}

// writeStored is WriteMapped for bytes that have room. It ends the spending of the grant, which may be nil.
func (f *File) writeStored(ctx context.Context, p []byte, off int64, spent *grant) (int, error) {
	in, l := f.in, f.in.fs.leases
	defer in.fs.grants.endSpending(spent)
	u := &pageUse{span: span{off, off + int64(len(p))}, kind: pageStore}
	bounded, cancel := in.fs.life.bound(ctx)
	defer cancel()
	l.mu.Lock()
	loose := in.pages.loose.any(u.pages())
	l.mu.Unlock()
	if loose {
		if err := f.writeLoose(bounded, p, off); err != nil {
			return 0, err
		}
		return len(p), nil
	}
	in.fs.kernel.enterPages(&in.pages, u)
	defer in.fs.kernel.leavePages(&in.pages, u)
	found, doubted := in.beginStore()
	if doubted {
		defer in.fs.life.wg.Go(in.endDoubt)
	}
	for {
		if n := in.fs.kernel.coverStore(&in.pages, u); n != nil {
			return f.writeUnder(bounded, n, p, off, found)
		}
		n, err := in.fs.acquire(bounded, in, nil)
		if err != nil {
			return 0, err
		}
		if n != nil {
			l.mu.Lock()
			u.cover(n, l.round, pageCovered)
			l.mu.Unlock()
			l.unpin(n, nil)
			return f.writeUnder(bounded, n, p, off, found)
		}
		if err := pauseFor(bounded, time.Millisecond); err != nil {
			return 0, err
		}
	}
}

// coverStore covers a store with the lease that is there, even if it is on its way back.
func (k *kernelCache) coverStore(g *pageGuard, u *pageUse) *cachedInode {
	l := k.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.entry(g.ino)
	if n == nil || !l.wasValid() {
		return nil
	}
	u.cover(n, l.round, pageCovered)
	return n
}

// writeUnder takes over stored bytes under a lease, which stays meanwhile.
func (f *File) writeUnder(ctx context.Context, n *cachedInode, p []byte, off int64, found uint64) (int, error) {
	in, l := f.in, f.in.fs.leases
	if err := in.refreshAttr(ctx, n); err != nil { // both checks below judge by the attributes
		return 0, err
	}
	if err := in.checkStore(found); err != nil {
		return 0, err
	}
	if err := in.mayChange(access.Alters); err != nil {
		in.fs.kernel.disown(in.ino) // the kernel's pages have what the file lacks
		return 0, err
	}
	if n.stripes != nil { // a program has opened the file while that lease came
		if err := in.store(ctx, stored{off: off, data: p, found: found}); err != nil {
			return 0, err
		}
		return len(p), nil
	}
	l.mu.Lock()
	exclusive := n.writes()
	l.mu.Unlock()
	var base []byte
	if exclusive {
		if done, err := f.writeHere(ctx, n, p, off); done {
			return len(p), err
		}
	} else {
		base = make([]byte, len(p))
		k, err := in.read(ctx, base, off, viewShown)
		if err != nil {
			return 0, err
		}
		base = base[:k] // a store does not make a file longer
	}
	pieces := []gap{{0, len(p)}}
	if base != nil {
		pieces = differences(p[:len(base)], base)
	}
	for _, g := range pieces {
		s := stored{off: off + int64(g.from), data: p[g.from:g.to], found: found}
		if base != nil {
			s.base = base[g.from:g.to]
		}
		if err := in.store(ctx, s); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// refreshAttr caches the attributes that leases have, or requests them.
func (in *inode) refreshAttr(ctx context.Context, n *cachedInode) error {
	l := in.fs.leases
	l.mu.Lock()
	attr, known, based := n.attr, n.cached && n.usable(), in.based == n
	l.mu.Unlock()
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
func (f *File) writeHere(ctx context.Context, n *cachedInode, p []byte, off int64) (done bool, err error) {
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
	l.mu.Lock()
	if l.entry(in.ino) != n || n.busy > 0 {
		l.mu.Unlock()
		return false, nil
	}
	n.pins++
	l.mu.Unlock()
	defer l.unpin(n, nil)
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
func (in *inode) store(ctx context.Context, s stored) error {
	fs := in.fs
	if half := len(s.data) / 2; s.base != nil && 2*len(s.data) > dfs.RecordBytes { // the journal has no larger entry
		return errors.Join(in.store(ctx, stored{off: s.off, data: s.data[:half], base: s.base[:half]}),
			in.store(ctx, stored{off: s.off + int64(half), data: s.data[half:], base: s.base[half:]}))
	}
	for !fs.memory.Take(len(s.data) + len(s.base)) {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		fs.awaitMemory(ctx)
	}
	s.data, s.base = slices.Clone(s.data), slices.Clone(s.base)
	s.note(fs.cfg.Journal, in.ino)
	fs.use(in.ino)
	in.mu.Lock()
	s.entry.Place()
	s.entry.Publish(journal.Stored, len(s.data)+len(s.base))
	in.data.stores = append(in.data.stores, s)
	in.noteFile(true)
	first := len(in.data.stores) == 1
	in.mu.Unlock()
	if !first {
		in.release()
		return nil
	}
	fs.life.wg.Go(func() {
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
		fs.life.sleep(serverPause)
	}
}

// dropStores drops stored bytes that are not written.
func (in *inode) dropStores() {
	in.applying <- struct{}{}
	defer func() { <-in.applying }()
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, s := range in.data.stores {
		s.entry.Free()
		in.fs.memory.Give(len(s.data) + len(s.base))
	}
	in.data.stores = nil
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
	return len(in.data.stores) > 0
}

// flushStoresWriting is flushStores for a caller that holds in.writing.
func (in *inode) flushStoresWriting(ctx context.Context) error {
	if !in.hasStores() {
		return nil
	}
	bounded, cancel := in.fs.life.bound(ctx)
	defer cancel()
	held, err := in.fs.pin(bounded, in)
	if err != nil {
		return err
	}
	defer in.fs.leases.unpin(held, nil)
	return in.applyStores(bounded)
}

// applyStores makes stored bytes dirty, under the exclusive lease. No other caller may change the
// file meanwhile. Several recalls may call it at once.
func (in *inode) applyStores(ctx context.Context) error {
	if !in.hasStores() {
		return nil
	}
	fs := in.fs
	ctx, cancel := fs.life.bound(ctx)
	defer cancel()
	select {
	case in.applying <- struct{}{}:
		defer func() { <-in.applying }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	for {
		in.mu.Lock()
		if len(in.data.stores) == 0 {
			in.mu.Unlock()
			return nil
		}
		s := in.data.stores[0]
		in.mu.Unlock()
		p := slices.Clone(s.data)
		if s.base != nil {
			n, err := in.read(ctx, p, s.off, viewWritten)
			if err != nil {
				return err
			}
			p = p[:n] // a store does not make a file longer
			s.lay(p, s.off)
		} else if in.checkStore(s.found) != nil {
			p = nil
		}
		in.mu.Lock()
		p = p[:min(int64(len(p)), max(in.size()-s.off, 0))]
		push, first := false, false
		if len(p) > 0 {
			_, push, first = in.writeLocked(p, s.off, false, fs.allocOver)
		}
		in.mu.Unlock()
		if first {
			fs.markDirty(in)
		}
		if push {
			fs.app.Push()
		}
		in.mu.Lock()
		in.data.stores = in.data.stores[1:]
		in.noteFile(false)
		s.entry.Free()
		in.mu.Unlock()
		fs.memory.Give(len(s.data) + len(s.base))
	}
}

// Package snapshot is the source that reads a snapshot of a cluster, or its delta from another one.
package snapshot

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"path"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/client"
	"dfs/mirror/tree"
	"dfs/proto/mirrorpb"
)

// Pages asks the leader for a page.
type Pages func(context.Context, *mirrorpb.DeltaRequest) (*mirrorpb.DeltaReply, error)

// Bounds of what a source holds.
const (
	recordsAhead = 1024
	rangesMax    = 1 << 23 // of one file
	arrivalsMax  = 1 << 22 // for Stayed
)

var errImpossible = errors.New("the source has sent an impossible delta")

// ErrLacks says that the second snapshot has a name without its file.
var ErrLacks = errors.New("the snapshot lacks")

// Delta is a delta whose first page has come.
type Delta struct {
	pages Pages
	req   *mirrorpb.DeltaRequest
	first *mirrorpb.DeltaReply
}

// Open begins to read what differs below top between two snapshots. from may be 0.
func Open(ctx context.Context, pages Pages, top, from, to uint64, exclude [][]byte) (*Delta, error) {
	return OpenRequest(ctx, pages, &mirrorpb.DeltaRequest{Top: top, From: from, To: to, Exclude: exclude})
}

// OpenRequest is Open for any request, which it keeps.
func OpenRequest(ctx context.Context, pages Pages, req *mirrorpb.DeltaRequest) (d *Delta, err error) {
	d, req.Content = &Delta{pages: pages, req: req}, true
	if d.first, err = pages(ctx, d.req); err == nil && (len(d.first.Changes) == 0 || !d.Top().InSnapshot()) {
		err = errImpossible
	}
	return d, err
}

// Top returns the number under which a client finds the top in the second snapshot.
func (d *Delta) Top() dfs.Ino { return dfs.Ino(d.first.Shown) }

// Based reports whether the records refer to the first snapshot.
func (d *Delta) Based() bool { return d.first.Changes[0].Origin == mirrorpb.Change_SAME }

// Empty reports whether it is known that nothing differs.
func (d *Delta) Empty() bool {
	return d.first.Next == nil && len(d.first.Changes) == 2 && d.first.Changes[0].OnlyLeads()
}

// Purged reports whether a purge may have taken files out of the second snapshot.
func (d *Delta) Purged() bool { return d.first.Purges > d.req.To }

// Identity is the same for deltas of one cluster that have the same records.
func (d *Delta) Identity() string {
	return fmt.Sprintf("%d %d %d %q %d", d.req.Top, d.req.From, d.req.To, d.req.Exclude, d.first.Purges)
}

func (d *Delta) each(ctx context.Context, fn func(*mirrorpb.Change) error) (err error) {
	req := proto.CloneOf(d.req)
	for page := d.first; ; {
		for _, c := range page.Changes {
			if err := fn(c); err != nil {
				return err
			}
		}
		if req.After = page.Next; req.After == nil {
			return nil
		}
		if page, err = d.pages(ctx, req); err != nil {
			return err
		} else if page.Purges != d.first.Purges {
			return errors.New("a purge at the source has changed its snapshots, so the round begins again")
		}
	}
}

// Count returns the names that are no folders, and the bytes of their changed data.
func (d *Delta) Count(ctx context.Context) (files, bytes uint64, err error) {
	err = d.each(ctx, func(c *mirrorpb.Change) error {
		if c.Kind == mirrorpb.Change_PUT || c.Kind == mirrorpb.Change_REMOVE {
			files++
		}
		for i := 1; i < len(c.Data); i += 2 {
			bytes += c.Data[i] - c.Data[i-1]
		}
		return nil
	})
	return files, bytes, err
}

// Stayed returns a test of whether a name in a folder leads to the same inode in both snapshots. It is only for folders whose
// whole path passes that test. It is nil if the delta cannot tell.
func (d *Delta) Stayed(ctx context.Context) (func(folder uint64, name string) bool, error) {
	if !d.Based() {
		return nil, nil
	}
	type entry struct {
		folder uint64
		name   string
	}
	var entered []uint64 // 0: a folder that has arrived, or is below one
	seed, arrived, tooMany := maphash.MakeSeed(), map[uint64]bool{}, errors.New("too many new names")
	err := d.each(ctx, func(c *mirrorpb.Change) error {
		last, ino := len(entered)-1, c.Ino
		switch {
		case last < 0 && c.Kind != mirrorpb.Change_ENTER || last >= tree.DepthMax:
			return errImpossible
		case len(arrived) > arrivalsMax:
			return tooMany
		case last < 0 || c.Kind == mirrorpb.Change_MORE || c.Kind == mirrorpb.Change_REMOVE:
		case c.Kind == mirrorpb.Change_LEAVE:
			entered = entered[:last]
		case entered[last] == 0:
			ino = 0
		case c.Origin != mirrorpb.Change_SAME || c.Kind == mirrorpb.Change_UNKNOWN:
			ino, arrived[maphash.Comparable(seed, entry{entered[last], string(c.Name)})] = 0, true
		}
		if c.Kind == mirrorpb.Change_ENTER {
			entered = append(entered, ino)
		}
		return nil
	})
	if errors.Is(err, tooMany) {
		return nil, nil
	}
	return func(folder uint64, name string) bool { return !arrived[maphash.Comparable(seed, entry{folder, name})] }, err
}

// Options says how to read.
type Options struct {
	Purged func(path string) // hears of each file that the snapshot lacks, which gets no record; nil: that is ErrLacks

	Skip     int64                                  // the sink reads no content of so many records
	Pace     func(ctx context.Context, n int) error // is called before bytes are fetched
	Advance  func(files, bytes uint64)              // in the units of Count
	OnlyData bool                                   // the sink reads nothing but the Data of a record
	Settings []byte                                 // for the first record
}

// Source returns the records. It has a client of the cluster serve only the snapshot.
func (d *Delta) Source(fs *client.FS, o Options) tree.Source {
	fs.ServeOnly(d.Top())
	return func(ctx context.Context, sink tree.Sink) error {
		g, ahead := errgroup.WithContext(ctx)
		b := &builder{Options: o, reader: newReader(fs, d.Top().Slot(), o, g), out: make(chan *tree.Record, recordsAhead), names: map[uint64]uint32{}}
		g.Go(func() error {
			defer close(b.out)
			return d.each(ahead, func(c *mirrorpb.Change) error { return b.take(ahead, c) })
		})
		g.Go(func() error {
			for r := range b.out {
				err := sink(ctx, r)
				if c, has := r.Content.(*content); has {
					c.release()
				}
				if err != nil {
					return err
				} else if r.Kind == tree.Put || r.Kind == tree.Remove {
					o.Advance(1, 0)
				}
			}
			return nil
		})
		return g.Wait()
	}
}

// builder makes records of changes.
type builder struct {
	Options
	reader *reader
	out    chan *tree.Record
	sent   int64
	names  map[uint64]uint32 // how many have come of the files that have more

	entered []*tree.Record
	shown   int // of those. The rest may lead to nothing, which depends on where pages end
	file    *tree.Record
	extents []*mirrorpb.Extent // of that file, for which further ranges may come
}

func (b *builder) take(ctx context.Context, c *mirrorpb.Change) error {
	if c.Kind == mirrorpb.Change_MORE {
		return addRanges(b.file, c)
	}
	if err := b.endFile(ctx); err != nil {
		return err
	}
	switch depth := len(b.entered); {
	case depth == 0 && c.Kind != mirrorpb.Change_ENTER || depth > tree.DepthMax:
		return errImpossible
	case c.Kind == mirrorpb.Change_UNKNOWN && b.Purged != nil && c.Mode&dfs.TypeMask != dfs.TypeDir:
		b.Purged(b.path(string(c.Name)))
		return nil
	case c.Kind == mirrorpb.Change_UNKNOWN:
		return fmt.Errorf("%w %q: it was purged, or is a hard link into another subvolume; --exclude leaves it out", ErrLacks, b.path(string(c.Name)))
	case c.Kind == mirrorpb.Change_LEAVE:
		if b.entered = b.entered[:depth-1]; b.shown < depth {
			return nil
		}
		b.shown--
		return b.send(ctx, &tree.Record{Kind: tree.Leave})
	}
	r, err := b.record(ctx, c)
	if err != nil {
		return fmt.Errorf("%q: %w", b.path(string(c.Name)), err)
	}
	if r.Kind == tree.Enter {
		if b.entered = append(b.entered, r); len(b.entered) > 1 && c.OnlyLeads() {
			return nil
		}
	} else {
		b.file, b.extents = r, c.Extents
	}
	for ; err == nil && b.shown < len(b.entered); b.shown++ {
		err = b.send(ctx, b.entered[b.shown])
	}
	return err
}

func (b *builder) path(name string) string {
	var names []string
	for _, r := range b.entered {
		names = append(names, r.Name)
	}
	return path.Join(append(names, name)...)
}

func (b *builder) endFile(ctx context.Context) error {
	r := b.file
	if b.file = nil; r == nil {
		return nil
	}
	if r.Kind == tree.Put && r.Type() == dfs.TypeFile {
		c := b.reader.content(r)
		if r.Content = c; b.isFirstName(r) && b.sent >= b.Skip {
			if err := c.prefetch(ctx, r, b.extents); err != nil {
				return err
			}
		}
	}
	return b.send(ctx, r)
}

// isFirstName reports false for the further hard links of a file, whose bytes no sink reads again.
func (b *builder) isFirstName(r *tree.Record) bool {
	if r.Links <= 1 {
		return true
	}
	before := b.names[r.ID]
	if b.names[r.ID]++; before+1 == r.Links {
		delete(b.names, r.ID)
	}
	return before == 0
}

func (b *builder) send(ctx context.Context, r *tree.Record) error {
	select {
	case b.out <- r:
		b.sent++
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

var kinds = map[mirrorpb.Change_Kind]tree.Kind{mirrorpb.Change_ENTER: tree.Enter, mirrorpb.Change_PUT: tree.Put, mirrorpb.Change_REMOVE: tree.Remove}

func (b *builder) record(ctx context.Context, c *mirrorpb.Change) (r *tree.Record, err error) {
	r = &tree.Record{Kind: kinds[c.Kind], Name: string(c.Name), InBase: c.Origin != mirrorpb.Change_NEW, Base: string(c.Base), Inode: tree.Inode{
		ID: c.Ino, Mode: c.Mode, UID: c.Uid, GID: c.Gid, Links: c.Links, Rdev: c.Rdev, Size: int64(c.Size), Target: string(c.Target),
		Mtime: dfs.Time{Sec: c.MtimeSec, Nsec: c.MtimeNsec}, Ctime: dfs.Time{Sec: c.CtimeSec, Nsec: c.CtimeNsec},
		Protections: c.Protections, Policy: dfs.Layout(c.Policy),
	}}
	r.SamePolicy = c.Origin == mirrorpb.Change_SAME && c.Differs&uint32(mirrorpb.Change_POLICY) == 0
	r.NewPolicy = c.Differs&uint32(mirrorpb.Change_POLICY) != 0
	if depth := len(b.entered); depth == 0 {
		r.Settings = b.Settings
	} else if c.Origin == mirrorpb.Change_SAME || !r.InBase && b.entered[0].InBase {
		r.Base = path.Join(b.entered[depth-1].Base, r.Name)
	}
	for _, x := range c.Xattrs {
		value := x.Value
		if x.Omitted {
			if value, err = b.reader.fs.GetXattr(ctx, root, dfs.Ino(c.Ino).In(b.reader.slot), string(x.Name)); err != nil {
				return nil, err
			}
		}
		r.Xattrs = append(r.Xattrs, tree.Xattr{Name: string(x.Name), Value: value})
	}
	return r, addRanges(r, c)
}

func addRanges(r *tree.Record, c *mirrorpb.Change) error {
	if r == nil || r.Size < 0 {
		return errImpossible
	}
	for list, numbers := range map[*[]tree.Range][]uint64{&r.Changed: c.Changed, &r.Data: c.Data, &r.Shared: c.Shared} {
		for i := 1; i < len(numbers); i += 2 {
			*list = append(*list, tree.Range{Off: int64(numbers[i-1]), End: int64(numbers[i])})
		}
	}
	if r.Shared = r.Shared[:min(len(r.Shared), rangesMax/2)]; len(r.Changed)+len(r.Data) > rangesMax {
		return fmt.Errorf("%q has more than %d separate ranges to copy", r.Name, rangesMax/2)
	}
	return nil
}

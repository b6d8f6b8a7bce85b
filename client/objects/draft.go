package objects

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"dfs"
	"dfs/object"
	"dfs/proto/metapb"
)

// Bounds of a draft.
const (
	blocksAhead = 16 // that the leader does not have yet, after a wait
	waitEvery   = 8  // large blocks. Each wait starts a commit
	splicesMax  = 16 // in one request
)

// Draft is a file without a name that becomes an object. It is for one goroutine, and ends with its session.
type Draft struct {
	bucket  Bucket
	target  *Target
	ino     dfs.Ino
	sender  *sender
	size    int64
	release func()
}

// Draft begins an object. Close must follow.
func (b Bucket) Draft(ctx context.Context, t *Target) (*Draft, error) {
	place, err := b.Place(ctx, t.Key, t.If)
	if err != nil {
		return nil, err
	}
	s, d, session := b.store, &Draft{bucket: b, target: t}, b.store.link.Session()
	if d.ino, err = s.link.NewIno(ctx, session); err != nil {
		return nil, err
	}
	if d.release, err = s.link.Hold(ctx, d.ino); err != nil {
		return nil, err
	}
	made, err := s.changeOne(ctx, session, &metapb.ObjectChange{
		Kind: metapb.ObjectChange_DRAFT, Scope: b.scope, Key: []byte(t.Key), Ino: uint64(d.ino), Layout: uint32(cmp.Or(t.Layout, place.Layout)), Size: uint64(t.Size), Joins: t.Joins,
	})
	if err != nil {
		d.release()
		return nil, err
	}
	d.sender = s.newSender(Place{Layout: made.Attr.Layout, Subvolume: made.Attr.Area}, session, &metapb.ObjectChange{Kind: metapb.ObjectChange_FILL, Ino: uint64(d.ino)})
	return d, nil
}

// Close lets the leader free the draft, unless it is published.
func (d *Draft) Close() {
	d.sender.close()
	d.release()
}

// Append adds all bytes of a reader. It fails with EFBIG if they are more than n.
func (d *Draft) Append(ctx context.Context, r io.Reader, n int64) (err error) {
	s, w := d.bucket.store, d.sender
	for ended, ahead := false, uint64(blocksAhead); !ended; {
		if last := w.file.Last(); last > ahead && (ahead == 0 || last%waitEvery == 0) {
			if err := w.wait(ctx, last-ahead); err != nil {
				return err
			}
		}
		size, large := int64(smallBlock), s.takeLarge(ctx)
		if ahead = 0; large { // the next block waits until the one small block is free again
			size, ahead = largeBlock, blocksAhead
		}
		buf := s.newBlock(int(min(size, n)), large)
		if ended, err = readBlock(r, buf, size >= n); err != nil || len(buf.Bytes) == 0 {
			buf.Drop()
			break
		}
		got := int64(len(buf.Bytes))
		w.send(d.size, buf, !ended)
		d.size, n = d.size+got, n-got
	}
	if err != nil {
		return err
	}
	return w.wait(ctx, w.file.Last())
}

// Source is bytes of one version of a file.
type Source struct {
	Ino      dfs.Ino
	Written  uint64
	Off, Len int64
}

// Range returns some bytes of an object as a Source.
func (o *Object) Range(off, n int64) Source { return Source{o.Attr.Ino, o.Attr.Written, off, n} }

// Share adds bytes of other files, and writes none. It fails with object.Foreign if they have another subvolume or policy, and
// with ESTALE if a version is gone.
func (d *Draft) Share(ctx context.Context, sources ...Source) error {
	var todo []*metapb.ObjectChange
	for _, x := range sources {
		if x.Len > 0 {
			todo = append(todo, &metapb.ObjectChange{
				Kind: metapb.ObjectChange_SPLICE, Ino: uint64(d.ino), Written: x.Written,
				Copy: &metapb.CopyRange{From: uint64(x.Ino), FromOff: uint64(x.Off), ToOff: uint64(d.size), Len: uint64(x.Len)},
			})
		}
		d.size += x.Len
	}
	for len(todo) > 0 {
		replies, err := d.bucket.store.change(ctx, d.sender.session, todo[:min(len(todo), splicesMax)]...)
		for i, r := range replies {
			if r.Copied == 0 {
				return cmp.Or(dfs.Errno(r.Errno), dfs.ESTALE)
			}
			c := todo[i].Copy
			c.FromOff, c.ToOff, c.Len = c.FromOff+r.Copied, c.ToOff+r.Copied, c.Len-r.Copied
		}
		if err != nil {
			return err
		}
		todo = slices.DeleteFunc(todo, func(c *metapb.ObjectChange) bool { return c.Copy.Len == 0 })
	}
	return nil
}

// Publish gives the draft its key. It copies the bytes if the key has got another subvolume or a safer policy meanwhile.
func (d *Draft) Publish(ctx context.Context, digest object.Digest) (*Object, error) {
	o, err := d.publish(ctx, digest)
	for try := 1; try < movedTries && errors.Is(err, object.Foreign); try++ {
		o, err = d.publishCopy(ctx, digest)
	}
	return o, err
}

func (d *Draft) publishCopy(ctx context.Context, digest object.Digest) (*Object, error) {
	attr, err := d.bucket.store.fs.GetAttr(ctx, d.ino)
	if err != nil {
		return nil, err
	}
	t := *d.target
	t.Size, t.Joins = d.size, false
	next, err := d.bucket.Draft(ctx, &t)
	if err != nil {
		return nil, err
	}
	defer next.Close()
	if err := next.appendObject(ctx, &Object{Attr: attr}, 0, d.size); err != nil {
		return nil, err
	}
	return next.publish(ctx, digest)
}

func (d *Draft) publish(ctx context.Context, digest object.Digest) (*Object, error) {
	change := d.bucket.publishing(d.target, digest)
	change.Ino, change.Drafted = uint64(d.ino), true
	return d.bucket.store.changeOne(ctx, d.sender.session, change)
}

// Join makes an object of the bytes of files. It copies them only if they have another subvolume or policy.
func (b Bucket) Join(ctx context.Context, t Target, digest object.Digest, sources ...Source) (*Object, error) {
	if t.Size == 0 {
		return b.Put(ctx, &t, strings.NewReader(""), func() object.Digest { return digest })
	}
	build := func(fill func(*Draft, context.Context, ...Source) error) (*Object, error) {
		d, err := b.Draft(ctx, &t)
		if err != nil {
			return nil, err
		}
		defer d.Close()
		if err := fill(d, ctx, sources...); err != nil {
			return nil, err
		}
		return d.Publish(ctx, digest)
	}
	if o, err := build((*Draft).Share); !errors.Is(err, object.Foreign) {
		return o, err
	}
	t.Joins = false // the parts may count for other quotas
	return build((*Draft).copy)
}

func (d *Draft) copy(ctx context.Context, sources ...Source) error {
	for _, x := range sources {
		if err := d.appendObject(ctx, &Object{Attr: dfs.Attr{Ino: x.Ino, Written: x.Written}}, x.Off, x.Len); err != nil {
			return err
		}
	}
	return nil
}

func (d *Draft) appendObject(ctx context.Context, o *Object, off, n int64) error {
	r, err := d.bucket.store.Open(ctx, o, off, n)
	if err != nil {
		return err
	}
	return cmp.Or(d.Append(ctx, r, n), r.Close())
}

package objects

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"

	"dfs"
	appender "dfs/client/append"
	"dfs/internal/base/heuristic"
	"dfs/object"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Target is a key that gets a new object.
type Target struct {
	Key    string
	If     object.Condition
	Size   int64 // at most
	Xattrs []object.Xattr
	Layout dfs.Layout // of a part; 0: that of the folder
	Joins  bool       // the bytes are those of parts, which count for quotas already
	Part   dfs.Ino    // the change fails with ESTALE once this part is removed; 0: none

	Rights *metapb.OldRights // of a copy from a snapshot
	Lock   *metapb.ObjectLock
	Origin object.Origin
}

func (b Bucket) publishing(t *Target, d object.Digest) *metapb.ObjectChange {
	return &metapb.ObjectChange{
		Kind: metapb.ObjectChange_PUBLISH, Scope: b.scope, Key: []byte(t.Key), Condition: conditionToProto(t.If), Etag: d.ETag, Checksum: d.Checksum, Xattrs: rpc.XattrsToProto(t.Xattrs),
		Part: uint64(t.Part), Rights: t.Rights, Lock: t.Lock, Origin: uint32(t.Origin),
	}
}

// Put makes an object of all bytes of a reader. The object is durable when Put returns. It calls digest after the last byte.
// It fails with EFBIG if there are more bytes than the target says.
func (b Bucket) Put(ctx context.Context, t *Target, body io.Reader, digest func() object.Digest) (*Object, error) {
	large := t.Size > smallBlock
	if t.Size > largeBlock || large && !b.store.takeLarge(ctx) {
		return b.putDraft(ctx, t, body, digest)
	}
	buf := b.store.newBlock(int(t.Size), large)
	defer buf.Drop()
	if _, err := readBlock(body, buf, true); err != nil {
		return nil, err
	}
	d := digest()
	if o, err := b.putBlock(ctx, t, buf, d); !errors.Is(err, object.Waits) {
		return o, err
	}
	return b.putDraft(ctx, t, bytes.NewReader(buf.Bytes), func() object.Digest { return d })
}

// putDraft gives the object its key in a request of its own.
func (b Bucket) putDraft(ctx context.Context, t *Target, body io.Reader, digest func() object.Digest) (*Object, error) {
	d, err := b.Draft(ctx, t)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	if err := d.Append(ctx, body, t.Size); err != nil {
		return nil, err
	}
	return d.Publish(ctx, digest())
}

// Relabel gives a file another digest and other xattrs. It fails with ESTALE unless the key still has that version of the file.
func (b Bucket) Relabel(ctx context.Context, t *Target, digest object.Digest, file *Object) (*Object, error) {
	change := b.publishing(t, digest)
	change.Ino, change.Written = uint64(file.Attr.Ino), file.Attr.Written
	return b.store.changeOne(ctx, b.store.link.Session(), change)
}

// objectOf returns the file that a change has made, or nil.
func objectOf(change *metapb.ObjectChange, r *metapb.MutationReply) *Object {
	if r.Attr == nil {
		return nil
	}
	return &Object{Attr: rpc.AttrFromProto(r.Attr), Digest: object.Digest{ETag: change.Etag, Checksum: change.Checksum}, Version: object.VersionID(r.Copied)}
}

// newBlock returns memory for so many bytes. large says that the caller has taken it from the stock.
func (s *Store) newBlock(n int, large bool) *appender.Buffer {
	return appender.NewBuffer(rpc.Alloc(n), func(b *appender.Buffer) {
		if rpc.Free(b.Bytes); large {
			<-s.stock
		}
	})
}

// readBlock fills a block, or shortens it at the end of the reader. After the last block it reads that end, at which the reader
// checks its sums.
func readBlock(r io.Reader, buf *appender.Buffer, last bool) (ended bool, err error) {
	n := 0
	for err == nil && n < len(buf.Bytes) {
		var k int
		k, err = r.Read(buf.Bytes[n:])
		n += k
	}
	if buf.Bytes = buf.Bytes[:n]; err == nil && last {
		if _, err = io.ReadAtLeast(r, make([]byte, 512), 1); err == nil {
			err = dfs.EFBIG
		}
	}
	if err == io.EOF {
		return true, nil
	}
	return false, err
}

// putBlock takes one trip to the chunk servers and one to the leader, if it knows the place.
func (b Bucket) putBlock(ctx context.Context, t *Target, buf *appender.Buffer, d object.Digest) (_ *Object, err error) {
	s, folder := b.store, b.folderOf(t.Key)
	place, known := s.places.get(folder)
	for try := 1; ; try, known = try+1, false {
		if !known {
			if place, err = b.Place(ctx, t.Key, t.If); err != nil {
				return nil, err
			}
			s.places.put(folder, place)
		}
		b.folder.Store(uint64(place.bucket))
		place.Layout = cmp.Or(t.Layout, place.Layout)
		change := b.publishing(t, d)
		change.Layout, change.Area = uint32(place.Layout), uint64(place.Subvolume)
		o, err := s.publishBlock(ctx, place, change, buf)
		if err == nil {
			return o, nil
		}
		if try == movedTries || !errors.Is(err, object.Moved) && !errors.Is(err, object.Foreign) {
			return nil, err
		}
	}
}

func (s *Store) publishBlock(ctx context.Context, place Place, change *metapb.ObjectChange, buf *appender.Buffer) (*Object, error) {
	if len(buf.Bytes) == 0 {
		session := s.link.Session()
		ino, err := s.link.NewIno(ctx, session)
		if change.Ino = uint64(ino); err != nil {
			return nil, err
		}
		return s.changeOne(ctx, session, change)
	}
	w := s.newSender(place, 0, change)
	defer w.close()
	buf.Hold()
	seq := w.submit(0, buf, false)
	if len(buf.Bytes) <= groupCommitBytes && heuristic.GroupCommits.On() {
		defer s.groupCommits.leave(s.groupCommits.join())
	} else {
		s.app.Push()
	}
	if err := w.wait(ctx, seq); err != nil {
		return nil, err
	}
	return w.result()
}

func (s *Store) changeOne(ctx context.Context, session dfs.SessionID, change *metapb.ObjectChange) (*Object, error) {
	replies, err := s.change(ctx, session, change)
	if err != nil {
		return nil, err
	}
	return objectOf(change, replies[0]), rpc.Errno(replies[0].Errno)
}

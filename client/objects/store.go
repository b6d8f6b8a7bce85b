// Package objects is the file system by buckets and keys, for a gateway. It caches no name and no attribute: the leader
// answers each read with one request. So any number of gateways can work in one folder. docs/internals/s3.md explains the whole.
//
// Verdicts are those of package object. ENXIO says that the bucket has no folder.
//
// No mount uses this package, but the checker of locks cannot tell the owners of appenders apart.
//
// Lock order:
//
//	fuse.appendOrder.turn > sender.mu
package objects

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/client"
	appender "dfs/client/append"
	"dfs/object"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Bounds of memory. Each transfer has one small block. Large ones come from a stock that all transfers share.
const (
	smallBlock  = 256 << 10
	largeBlock  = dfs.RecordBytes
	largeBlocks = 96
)

// movedTries is how often a change is sent whose folders others change meanwhile.
const movedTries = 32

// Store is the objects of a cluster. It is safe for concurrent use.
type Store struct {
	fs           *client.FS
	link         client.Gateway
	app          *appender.Appender
	groupCommits groupCommits
	stock        chan struct{} // has an element for each large block in use
	removing     chan struct{} // has an element for each request with many removals
	senders      sync.Map      // by the number that the appender knows them by
	numbers      atomic.Uint64
	places       places
	registry     registry
}

// Start begins to use a client, right after its Dial. Close the store before the client.
func Start(fs *client.FS) *Store {
	s := &Store{fs: fs, link: fs.Gateway(), stock: make(chan struct{}, largeBlocks), removing: make(chan struct{}, 8)}
	s.app = s.link.StartAppender(s.commit)
	s.groupCommits.push = s.app.Push
	return s
}

// Close ends the writes under way.
func (s *Store) Close() error {
	s.app.Seal()
	return s.app.Close()
}

// Stats counts what the store has written.
func (s *Store) Stats() appender.Stats { return s.app.Stats() }

type smallBlocksKey struct{}

// WithSmallBlocks returns a context for a transfer that is known to be slow. It leaves the large blocks to the others.
func WithSmallBlocks(ctx context.Context) context.Context {
	return context.WithValue(ctx, smallBlocksKey{}, true)
}

// takeLarge takes a large block from the stock, if there is one. It never waits, so slow clients stop no others.
func (s *Store) takeLarge(ctx context.Context) bool {
	if ctx.Value(smallBlocksKey{}) != nil {
		return false
	}
	select {
	case s.stock <- struct{}{}:
		return true
	default:
		return false
	}
}

// Bucket is a bucket as one user sees it. It is for one request.
type Bucket struct {
	store  *Store
	scope  *metapb.Scope
	folder *atomic.Uint64
	copyTo []byte
}

// Bucket returns a bucket, without a request.
func (s *Store) Bucket(scope *metapb.Scope) Bucket {
	return Bucket{store: s, scope: scope, folder: new(atomic.Uint64)}
}

// Uploads returns the keys in the bucket's folder of uploads.
func (b Bucket) Uploads() Bucket {
	b.scope = &metapb.Scope{Actor: b.scope.Actor, Path: b.scope.Path, Folder: b.scope.Folder, Snapshot: b.scope.Snapshot, KeyMade: b.scope.KeyMade, KeyNextSnapshot: b.scope.KeyNextSnapshot, Guest: b.scope.Guest, ByAcl: b.scope.ByAcl, Uploads: true}
	return b
}

// ByACL returns the bucket without the folders whose modes keep others out.
func (b Bucket) ByACL() Bucket {
	b.scope = proto.CloneOf(b.scope)
	b.scope.ByAcl = true
	return b
}

// ByRules returns the bucket for the lifecycle rules of its entry. Its removals fail with object.Unmet once those are replaced.
func (b Bucket) ByRules(entry *metapb.Bucket) Bucket {
	b.scope = proto.CloneOf(b.scope)
	b.scope.RulesOf, b.scope.RulesSum = entry.Name, object.RulesSum(entry.Settings)
	return b
}

// CopiedTo returns the bucket as the source of a copy. The key is empty if the copy goes to another bucket.
func (b Bucket) CopiedTo(key string) Bucket {
	b.copyTo = append([]byte{}, key...)
	return b
}

// Folder returns the bucket's folder, as far as a reply has named it.
func (b Bucket) Folder() dfs.Ino { return dfs.Ino(b.folder.Load()) }

// Object is one version of an object.
type Object struct {
	Attr   dfs.Attr
	Digest object.Digest
	Xattrs []object.Xattr
	Closed bool       // its mode keeps others out, or that of a folder from the bucket down
	Stored dfs.Layout // of its bytes, if the cluster has storage classes, or for a copy onto itself

	Rights *metapb.OldRights // in a snapshot or of an old version, after CopiedTo

	Version object.VersionID // 0: the bucket has no versions
	Old     bool             // it is not the current one
	MovedAt int64            // the last second in which it, or one of its folders, was renamed
	Lock    *metapb.ObjectLock

	extents []dfs.Extent
	known   uint64 // extents has all up to this offset
}

// ETag returns the ETag, without quotes.
func (o *Object) ETag() string { return object.ETagOf(&o.Attr, o.Digest) }

// Size returns the number of bytes.
func (o *Object) Size() int64 { return int64(object.SizeOf(&o.Attr)) }

// Xattr returns an extended attribute, or an empty string.
func (o *Object) Xattr(name string) string {
	if i := slices.IndexFunc(o.Xattrs, func(x object.Xattr) bool { return x.Name == name }); i >= 0 {
		return o.Xattrs[i].Value
	}
	return ""
}

func (o *Object) setExtents(list []*metapb.Extent, more bool) {
	if o.extents, o.known = rpc.ExtentsFromProto(list), o.Attr.Size; more && len(list) > 0 {
		o.known = o.extents[len(list)-1].End()
	}
}

func (b Bucket) find(ctx context.Context, req *metapb.FindObjectRequest) (reply *metapb.FindObjectReply, err error) {
	err = b.store.link.Call(ctx, func(ctx context.Context, c metapb.ObjectsClient, session uint64) (err error) {
		req.Session, req.Scope = session, b.scope
		reply, err = c.FindObject(ctx, req)
		return err
	})
	b.folder.Store(reply.GetBucket())
	return reply, cmp.Or(err, rpc.Errno(reply.GetErrno()))
}

// Find returns an object that the user may read. With bytes, a small one can be read without a further request.
func (b Bucket) Find(ctx context.Context, key string, bytes bool) (*Object, error) {
	return b.FindVersion(ctx, key, 0, bytes)
}

// Marker is the ENOENT for a version that is a delete marker.
type Marker struct{ Version object.VersionID }

func (m Marker) Error() string { return "the version " + m.Version.String() + " is a delete marker" }
func (Marker) Unwrap() error   { return dfs.ENOENT }

// FindVersion is Find for any version.
func (b Bucket) FindVersion(ctx context.Context, key string, id object.VersionID, bytes bool) (*Object, error) {
	reply, err := b.find(ctx, &metapb.FindObjectRequest{Key: []byte(key), Extents: bytes, CopyTo: b.copyTo, Version: uint64(id)})
	switch {
	case reply.GetMarker():
		return nil, Marker{object.VersionID(reply.Version)}
	case err != nil:
		return nil, err
	case id > object.NullVersion && reply.Version == 0: // an older leader has overlooked it
		return nil, dfs.ENOENT
	}
	o := &Object{Attr: rpc.AttrFromProto(reply.Attr), Digest: object.Digest{ETag: reply.Etag, Checksum: reply.Checksum}, Xattrs: rpc.XattrsFromProto(reply.Xattrs), Closed: reply.Closed, MovedAt: reply.MovedAt, Rights: reply.Rights, Stored: dfs.Layout(reply.Stored)}
	if o.Version, o.Old, o.Lock = object.VersionID(reply.Version), reply.Old, reply.Lock; bytes {
		o.setExtents(reply.Extents, reply.More)
	}
	return o, nil
}

// Reach fails unless the user can enter the bucket.
func (b Bucket) Reach(ctx context.Context) error {
	if _, err := b.Find(ctx, "\xff", false); !errors.Is(err, dfs.ENOENT) && !errors.Is(err, object.Halfway) { // no object has this key
		return err
	}
	return nil
}

// About describes the bucket. The result is nil if the leader is too old for that.
func (b Bucket) About(ctx context.Context) (*metapb.AboutBucket, error) {
	reply, err := b.find(ctx, &metapb.FindObjectRequest{Key: []byte("\xff"), About: true})
	if errors.Is(err, dfs.ENOENT) {
		err = nil
	}
	return reply.GetAbout(), err
}

// Query asks for a page of keys.
type Query struct {
	Prefix, Delimiter, After string
	Limit                    int
	Ages                     bool // with what lifecycle rules need
	Stored                   bool // with the layouts of the bytes
	Versions                 bool
	AfterVersion             object.VersionID
}

// List returns a page of keys.
func (b Bucket) List(ctx context.Context, q Query) (reply *metapb.ListKeysReply, err error) {
	err = b.store.link.Call(ctx, func(ctx context.Context, c metapb.ObjectsClient, session uint64) (err error) {
		reply, err = c.ListKeys(ctx, &metapb.ListKeysRequest{
			Session: session, Scope: b.scope, Prefix: []byte(q.Prefix), Delimiter: []byte(q.Delimiter), After: []byte(q.After), Limit: uint32(q.Limit),
			Ages: q.Ages, Stored: q.Stored, Versions: q.Versions, AfterVersion: uint64(q.AfterVersion),
		})
		return err
	})
	b.folder.Store(reply.GetBucket())
	return reply, cmp.Or(err, rpc.Errno(reply.GetErrno()))
}

// Pages calls fn for each page, until it fails.
func (b Bucket) Pages(ctx context.Context, q Query, fn func([]*metapb.ListedKey) error) error {
	for q.Limit = object.PageMax; ; {
		page, err := b.List(ctx, q)
		if err == nil {
			err = fn(page.Keys)
		}
		if q.After, q.AfterVersion = page.GetNext(), object.VersionID(page.GetNextVersion()); err != nil || q.After == "" {
			return err
		}
	}
}

func conditionToProto(c object.Condition) *metapb.Condition {
	if c == (object.Condition{}) {
		return nil
	}
	return &metapb.Condition{Match: []byte(c.Match), NoneMatch: []byte(c.NoneMatch), Size: c.Size, Mtime: c.Mtime, Ino: uint64(c.Ino), Change: c.Change, Rank: c.Rank, OnlyAdds: c.OnlyAdds}
}

// change sends changes, and again those whose folders have moved.
func (s *Store) change(ctx context.Context, session dfs.SessionID, changes ...*metapb.ObjectChange) ([]*metapb.MutationReply, error) {
	replies, err := s.link.Change(ctx, session, changes...)
	for i := range replies {
		for try := 1; dfs.Errno(replies[i].Errno) == object.Moved && try < movedTries; try++ {
			again, err := s.link.Change(ctx, session, changes[i])
			if err != nil {
				return nil, err
			}
			replies[i] = again[0]
		}
	}
	return replies, err
}

// Removal is a key to remove.
type Removal struct {
	Key string
	If  object.Condition

	Version object.VersionID // to remove for good; 0: none
	Bypass  bool             // see object.Pick
}

// removalBytes bounds a request with removals. Each folder of a key counts, because the command may name them all.
const removalBytes = 256 << 10

// Remove removes keys, and returns the result of each. ENOENT: there was no such key.
func (b Bucket) Remove(ctx context.Context, list ...Removal) []error {
	_, errs := b.RemoveVersions(ctx, list...)
	return errs
}

// RemoveVersions is Remove, and also returns the versions that it has removed or added, with object.MarkerBit.
func (b Bucket) RemoveVersions(ctx context.Context, list ...Removal) ([]object.VersionID, []error) {
	s, ids, errs := b.store, make([]object.VersionID, len(list)), make([]error, 0, len(list))
	if len(list) > 1 { // a session has a bounded number of changes under way
		s.removing <- struct{}{}
		defer func() { <-s.removing }()
	}
	var failure error
	for len(errs) < len(list) {
		var changes []*metapb.ObjectChange
		for rest, bytes := list[len(errs):], 0; len(rest) > 0 && bytes < removalBytes; rest = rest[1:] {
			c := &metapb.ObjectChange{Kind: metapb.ObjectChange_UNPUBLISH, Scope: b.scope, Key: []byte(rest[0].Key), Condition: conditionToProto(rest[0].If)}
			if c.Version, c.Bypass = uint64(rest[0].Version), rest[0].Bypass; rest[0].Version > object.NullVersion {
				c.Kind = metapb.ObjectChange_REMOVE_VERSION
			}
			changes, bytes = append(changes, c), bytes+1024+proto.Size(c)+32*strings.Count(rest[0].Key, "/")
		}
		var replies []*metapb.MutationReply
		if failure == nil {
			replies, failure = s.change(ctx, s.link.Session(), changes...)
		}
		for i := range changes {
			if errs = append(errs, failure); failure == nil {
				ids[len(errs)-1], errs[len(errs)-1] = object.VersionID(replies[i].Copied), rpc.Errno(replies[i].Errno)
			}
		}
	}
	return ids, errs
}

// SetVersioning changes how the bucket keeps versions: see meta.PutVersioning.
func (b Bucket) SetVersioning(ctx context.Context, v *metapb.Versioning) error {
	var reply *metapb.PutBucketReply
	err := b.store.link.Call(ctx, func(ctx context.Context, c metapb.ObjectsClient, session uint64) (err error) {
		reply, err = c.SetVersioning(ctx, &metapb.SetVersioningRequest{Session: session, Scope: b.scope, Versioning: v})
		return err
	})
	return cmp.Or(err, rpc.Errno(reply.GetErrno()))
}

// Amend changes the lock of a version. The change has the fields of meta.Amend that say how.
func (b Bucket) Amend(ctx context.Context, key string, id object.VersionID, change *metapb.ObjectChange) error {
	change.Kind, change.Scope, change.Key, change.Version = metapb.ObjectChange_AMEND, b.scope, []byte(key), uint64(id)
	_, err := b.store.changeOne(ctx, b.store.link.Session(), change)
	return err
}

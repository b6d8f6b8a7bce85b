package objects

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"dfs/object"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// registeredMax bounds the cached access keys and buckets, with those that do not exist.
const registeredMax = 2048

// registry has the access keys and buckets that were read under one lease.
type registry struct {
	mu    sync.Mutex
	lease uint64
	known map[registered]*metapb.RegisteredReply
}

type registered struct{ accessKey, bucket string }

func (s *Store) registered(ctx context.Context, name registered) (*metapb.RegisteredReply, error) {
	r, lease := &s.registry, s.link.RegistryLease()
	r.mu.Lock()
	reply, valid := r.known[name], r.lease == lease
	r.mu.Unlock()
	if reply != nil && valid {
		return reply, nil
	}
	req := &metapb.RegisteredRequest{AccessKey: []byte(name.accessKey), Bucket: []byte(name.bucket), ObeysPolicy: true}
	reply, lease, err := s.link.Registered(ctx, req)
	if lease != 0 {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.lease != lease || len(r.known) >= registeredMax {
			r.lease, r.known = lease, map[registered]*metapb.RegisteredReply{}
		}
		r.known[registered{string(req.AccessKey), string(req.Bucket)}] = reply
	}
	return reply, err
}

// AccessKey returns an access key with its secret, or nil. The caller must not change it.
func (s *Store) AccessKey(ctx context.Context, id string) (*metapb.AccessKey, error) {
	reply, err := s.registered(ctx, registered{accessKey: id})
	k := reply.GetAccessKey()
	if k == nil || s.fs.ClusterMap().Revoked(object.Serial(k.Id, k.Made)) { // after a restore, the map learns of a removal without a recall
		return nil, err
	}
	return k, err
}

// Named returns the bucket with a name, or nil. The caller must not change it.
func (s *Store) Named(ctx context.Context, name string) (*metapb.Bucket, error) {
	reply, err := s.registered(ctx, registered{bucket: name})
	return reply.GetBucket(), err
}

// PutBucket adds, changes or removes a bucket. Its verdicts are those of metapb.PutBucketReply.
func (s *Store) PutBucket(ctx context.Context, req *metapb.PutBucketRequest) error {
	req.Bucket.Nonce = rand.Uint64()
	var reply *metapb.PutBucketReply
	err := s.link.Call(ctx, func(ctx context.Context, c metapb.ObjectsClient, _ uint64) (err error) {
		reply, err = c.PutBucket(ctx, req)
		return err
	})
	return cmp.Or(err, rpc.Errno(reply.GetErrno()))
}

// Buckets lists all buckets by name, with no setting but the policy and the lifecycle rules.
func (s *Store) Buckets(ctx context.Context) (all []*metapb.Bucket, err error) {
	err = s.link.Call(ctx, func(ctx context.Context, c metapb.ObjectsClient, _ uint64) (err error) {
		all, err = Buckets(ctx, c)
		return err
	})
	return all, err
}

// IdleBefore returns the second before which an upload must have changed last to have been idle for a time. The leader
// decides, because this machine's clock may be wrong. While deletions have stopped, no upload is that old.
func (s *Store) IdleBefore(ctx context.Context, idle time.Duration) (before int64, err error) {
	before = time.Now().Add(-idle).Unix() // for a leader of an older version
	err = s.link.Call(ctx, func(ctx context.Context, c metapb.ObjectsClient, _ uint64) error {
		r, err := c.Buckets(ctx, &metapb.RegistryPage{From: 1<<64 - 1, IdleNanos: int64(idle)})
		if err == nil && r.IdleBefore != nil {
			before = *r.IdleBefore
		}
		return err
	})
	return before, err
}

// Buckets is Store.Buckets for a caller without a session.
func Buckets(ctx context.Context, c metapb.ObjectsClient) (all []*metapb.Bucket, err error) {
	for page, first := (&metapb.BucketsReply{}), true; first || page.Next != 0; first = false {
		if page, err = c.Buckets(ctx, &metapb.RegistryPage{From: page.Next}); err != nil {
			return nil, err
		}
		all = append(all, page.Buckets...)
	}
	slices.SortFunc(all, func(a, b *metapb.Bucket) int { return strings.Compare(a.Name, b.Name) })
	return all, nil
}

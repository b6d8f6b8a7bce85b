package gateway

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"
	"time"

	"dfs"
	"dfs/client/objects"
	"dfs/internal/wait"
	"dfs/object"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// expireEvery is the longest time between two looks for old uploads. Several gateways may look at once.
const expireEvery = 10 * time.Minute

func (g *Gateway) expireLoop() {
	every := min(expireEvery, cmp.Or(g.cfg.UploadsIdle/2, expireEvery))
	for pause := min(every, claimFor); g.cfg.Client.Restrictions()&dfs.ReadOnly == 0 && wait.For(g.ctx, pause); pause = every {
		if err := g.expireAll(); err != nil && g.ctx.Err() == nil {
			g.cfg.Logger.Warn("cannot remove old uploads", "err", err)
		}
	}
}

func (g *Gateway) expireAll() error {
	all, first := g.store.Buckets(g.ctx)
	for _, b := range all {
		first = cmp.Or(first, g.each(g.allUploads(b), objects.Query{Delimiter: "/"}, func(user *metapb.ListedKey) error { return g.expire(g.asRoot(b), user.Key) }))
	}
	return first
}

// asRoot returns a bucket for root. The folder may have another owner by now.
func (g *Gateway) asRoot(b *metapb.Bucket) objects.Bucket {
	return g.store.Bucket(&metapb.Scope{Actor: &metapb.Actor{Cred: &metapb.Cred{}, Path: b.Path}, Path: b.Path})
}

func (g *Gateway) allUploads(b *metapb.Bucket) objects.Bucket { return g.asRoot(b).Uploads() }

// each calls fn for the keys of a listing. It passes over verdicts, so that one odd folder keeps no other uploads.
func (g *Gateway) each(b objects.Bucket, q objects.Query, fn func(*metapb.ListedKey) error) error {
	err := b.Pages(g.ctx, q, func(keys []*metapb.ListedKey) error {
		for _, k := range keys {
			if err := fn(k); err != nil && !rpc.IsVerdict(err) {
				return err
			}
		}
		return nil
	})
	if rpc.IsVerdict(err) {
		return nil
	}
	return err
}

// expire removes the idle uploads of a user. What a crash has left of a completion or an abort goes at once: it counts for quotas.
func (g *Gateway) expire(b objects.Bucket, user string) error {
	since, err := g.store.IdleBefore(g.ctx, g.cfg.UploadsIdle)
	if err != nil {
		return err
	}
	uploads, inUse := b.Uploads(), map[string]bool{}
	err = g.each(uploads, objects.Query{Prefix: user + object.RecordPrefix}, func(record *metapb.ListedKey) (err error) {
		u, ok := object.UploadOf(record.Key)
		if inUse[u.Parts()] = true; ok && record.Etag != object.EmptyETag {
			if o, err := b.Find(g.ctx, u.Key, false); err == nil && o.Xattr(object.UploadXattr) == u.ID {
				return removeUpload(g.ctx, uploads, u, object.Any)
			}
		}
		idle := ok && g.cfg.UploadsIdle > 0 && record.Mtime < since
		if idle {
			err = uploads.Pages(g.ctx, objects.Query{Prefix: u.Parts()}, func(keys []*metapb.ListedKey) error {
				idle = idle && !slices.ContainsFunc(keys, func(k *metapb.ListedKey) bool { return k.Mtime >= since })
				return nil
			})
		}
		if err != nil || !idle {
			return err
		}
		return removeUpload(g.ctx, uploads, u, object.Any)
	})
	if err != nil {
		return err
	}
	return g.each(uploads, objects.Query{Prefix: user + object.PartPrefix, Delimiter: "/"}, func(folder *metapb.ListedKey) error {
		if inUse[folder.Key] {
			return nil
		}
		return removeOrphans(g.ctx, uploads, object.Upload{User: user, ID: path.Base(folder.Key)})
	})
}

// removeOrphans removes the parts that a gateway has left when it died during an abort.
func removeOrphans(ctx context.Context, uploads objects.Bucket, u object.Upload) error {
	if !object.IsUploadID(u.ID) {
		return nil
	}
	if page, err := uploads.List(ctx, objects.Query{Prefix: u.Parts(), Limit: 1}); err != nil || len(page.Keys) == 0 {
		return err
	}
	inUse := false // the client may have named the id with another key
	err := uploads.Pages(ctx, objects.Query{Prefix: u.User + object.RecordPrefix}, func(records []*metapb.ListedKey) error {
		inUse = inUse || slices.ContainsFunc(records, func(k *metapb.ListedKey) bool { return strings.HasSuffix(k.Key, u.ID) })
		return nil
	})
	if err != nil || inUse {
		return err
	}
	return removeAll(ctx, uploads, u.Parts())
}

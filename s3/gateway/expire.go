package gateway

import (
	"cmp"
	"context"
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
const expireEvery = time.Hour

func (g *Gateway) expireLoop() {
	for g.cfg.Client.Restrictions()&dfs.ReadOnly == 0 && wait.For(g.ctx, min(expireEvery, g.cfg.UploadsIdle/2)) {
		all, err := g.store.Buckets(g.ctx)
		for _, b := range all {
			uploads := g.allUploads(b)
			since, failed := g.store.IdleBefore(g.ctx, g.cfg.UploadsIdle)
			if failed != nil {
				err = failed
				break
			}
			err = cmp.Or(err, g.each(uploads, objects.Query{Delimiter: "/"}, func(user *metapb.ListedKey) error { return g.expire(uploads, user.Key, since) }))
		}
		if err != nil && g.ctx.Err() == nil {
			g.cfg.Logger.Warn("cannot remove old uploads", "err", err)
		}
	}
}

// allUploads returns the uploads of a bucket for root. The folder may have another owner by now.
func (g *Gateway) allUploads(b *metapb.Bucket) objects.Bucket {
	return g.store.Bucket(&metapb.Scope{Actor: &metapb.Actor{Cred: &metapb.Cred{}, Path: b.Path}, Path: b.Path, Uploads: true})
}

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

// expire removes the uploads of a user that have not changed since a time. A crash may have left parts without a record.
func (g *Gateway) expire(uploads objects.Bucket, user string, since int64) error {
	ifIdle := func(parts string, remove func() error) error {
		idle := true
		err := uploads.Pages(g.ctx, objects.Query{Prefix: parts}, func(keys []*metapb.ListedKey) error {
			idle = idle && !slices.ContainsFunc(keys, func(k *metapb.ListedKey) bool { return k.Mtime >= since })
			return nil
		})
		if err != nil || !idle {
			return err
		}
		return remove()
	}
	inUse := map[string]bool{}
	err := g.each(uploads, objects.Query{Prefix: user + object.RecordPrefix}, func(record *metapb.ListedKey) error {
		u, ok := object.UploadOf(record.Key)
		if ok && record.Mtime < since {
			return ifIdle(u.Parts(), func() error { return removeUpload(g.ctx, uploads, u, object.Any) })
		}
		inUse[u.Parts()] = true
		return nil
	})
	if err != nil {
		return err
	}
	return g.each(uploads, objects.Query{Prefix: user + object.PartPrefix, Delimiter: "/"}, func(folder *metapb.ListedKey) error {
		if inUse[folder.Key] {
			return nil
		}
		return ifIdle(folder.Key, func() error { return removeAll(g.ctx, uploads, folder.Key) })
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

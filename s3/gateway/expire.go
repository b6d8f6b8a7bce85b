package gateway

import (
	"cmp"
	"slices"
	"time"

	"dfs"
	"dfs/client/objects"
	"dfs/internal/wait"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// expireEvery is the longest time between two looks for old uploads. Several gateways may look at once.
const expireEvery = time.Hour

func (g *Gateway) expireLoop() {
	for g.cfg.Client.Restrictions()&dfs.ReadOnly == 0 && wait.For(g.ctx, min(expireEvery, g.cfg.UploadsIdle/2)) {
		all, err := g.store.Buckets(g.ctx)
		for _, b := range all {
			uploads := g.store.Bucket(&metapb.Scope{Actor: b.Owner, Path: b.Path, Uploads: true})
			if failed := g.expire(uploads, time.Now().Add(-g.cfg.UploadsIdle).Unix()); !rpc.IsVerdict(failed) {
				err = cmp.Or(err, failed)
			}
		}
		if err != nil && g.ctx.Err() == nil {
			g.cfg.Logger.Warn("cannot remove old uploads", "err", err)
		}
	}
}

// expire removes the uploads that have not changed since a time. A crash may have left parts without a record.
func (g *Gateway) expire(uploads objects.Bucket, since int64) error {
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
	err := uploads.Pages(g.ctx, objects.Query{Prefix: recordPrefix}, func(records []*metapb.ListedKey) (err error) {
		for _, k := range records {
			if key, id, ok := cutRecordKey(k.Key); ok && k.Mtime < since && err == nil {
				err = ifIdle(partsOf(id), func() error { return removeUpload(g.ctx, uploads, key, id) })
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	return uploads.Pages(g.ctx, objects.Query{Prefix: partPrefix, Delimiter: "/"}, func(folders []*metapb.ListedKey) (err error) {
		for i := 0; i < len(folders) && err == nil; i++ {
			err = ifIdle(folders[i].Key, func() error { return removeAll(g.ctx, uploads, folders[i].Key) })
		}
		return err
	})
}

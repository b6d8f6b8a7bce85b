package objects

import (
	"cmp"
	"context"

	"dfs"
	"dfs/meta"
	"dfs/meta/keys"
	"dfs/meta/row"
	"dfs/meta/versions"
)

// A file from a mount keeps no version at each write. But a client that has got its id may ask for those bytes later. So
// the leader fixes the id before it answers, and the next change keeps the version.

// settleTries is how often a read is made if a mount writes between it and the command.
const settleTries = 8

// settled calls read until the ids that it has found will last. read returns its bucket; nil: no client gets the ids.
func (l *Leader) settled(ctx context.Context, read func() (*keys.Bucket, error)) error {
	for try := 1; ; try++ {
		k, err := read()
		if err != nil || k == nil || len(k.Loose) == 0 || l.term.Full() {
			return err
		}
		if done, err := l.settle(ctx, k.Folder, k.Loose); done || err != nil || try == settleTries {
			return err
		}
	}
}

// settle reports false if a file has got other bytes first. It leaves out those whose versions would not fit a quota.
func (l *Leader) settle(ctx context.Context, bucket dfs.Ino, files []*row.Inode) (done bool, _ error) {
	op, seen, now := &meta.PutVersioning{Bucket: bucket}, map[dfs.Ino]*row.Inode{}, l.group.Now()
	err := l.group.ReadLong(ctx, func(v meta.View) (err error) {
		for _, in := range files {
			quotas, failure := v.QuotasOf(in.Account())
			fits := true
			for _, q := range quotas {
				fits = fits && q.Room(now).Covers(in.Charge().Use)
			}
			if err = cmp.Or(err, failure); fits {
				op.Shown, seen[in.Ino] = append(op.Shown, in.Ino), in
			}
		}
		return err
	})
	if err != nil || len(op.Shown) == 0 {
		return true, err
	}
	if _, err := l.term.KeepAll([]meta.Op{op}); err != nil {
		return false, err
	}
	done = true
	err = l.group.ReadLong(ctx, func(v meta.View) (err error) {
		for _, ino := range op.Shown {
			in, failure := v.InodeRow(ino)
			if err = cmp.Or(err, failure); in == nil || in.Written != seen[ino].Written { // the write may have come after the command
				kept, failure := versions.IsKept(v.Rows, seen[ino])
				done, err = done && kept, cmp.Or(err, failure)
			}
		}
		return err
	})
	return done, err
}

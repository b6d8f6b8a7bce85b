package restic

import (
	"context"
	"errors"
)

// A new file shares the blobs that the repository has already, and reads none of them. So whoever finds a damaged pack leaves a
// mark in the repository, where each later backup of any folder or cluster finds it.

const damagedDir = "dfs-damaged"

// markDamage ignores errors: the read that has found the damage reports it, and may be unable to write.
func (r *Repo) markDamage(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	for id := range r.unmarked.Range {
		if r.store.Put(ctx, id.(ID).in(damagedDir), []byte("This pack has failed a checksum.\n")) == nil {
			r.unmarked.Delete(id)
		}
	}
}

// checkMarked fails with ErrDamaged if the index has a marked pack that nobody has put right. packs has its lengths by name.
func (r *Repo) checkMarked(ctx context.Context, packs map[string]int64) error {
	r.markDamage(ctx)
	ids, err := r.list(ctx, damagedDir)
	for id := range r.unmarked.Range {
		ids = append(ids, id.(ID))
	}
	for _, id := range ids {
		if size, indexed := packs[packName(id)]; indexed {
			if data, err := r.readPack(ctx, id, 0, size); err != nil {
				return err
			} else if hash(data) != id {
				return r.damaged(packName(id), errors.New("it fails its checksum, and new backups may share its data"))
			}
			_ = r.store.Remove(ctx, id.in(damagedDir)) // else it costs a read each time
		}
	}
	return err
}

package restic

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
)

// A Repo has the key and the index in memory, and could go on writing backups that nothing else can read. This file checks that
// the store still has what a restore needs.

// opener is the key file that a password opens.
type opener struct {
	file     ID
	password string
}

// lost does not match ErrDamaged, since restic cannot repair it.
func (r *Repo) lost(name string) error {
	return fmt.Errorf("%s has lost the content of %s, without which nothing can be restored: bring it back, or use a new repository", r.store, name)
}

func (r *Repo) checkKey(ctx context.Context) error {
	o := r.opener.Load()
	_, err := r.get(ctx, keysDir, o.file)
	if err != nil { // restic may have replaced it
		_, err = r.findKey(ctx, o.password)
	}
	return err
}

// Survey fails with ErrDamaged if a pack or an index file is missing, too short, or known to be damaged. It returns how many there are.
func (r *Repo) Survey(ctx context.Context) (files int, _ error) {
	x, err := r.currentIndex(ctx)
	if err != nil {
		return 0, err
	}
	packs, indexes := map[string]int64{}, map[string]int64{}
	x.mu.RLock()
	for _, p := range x.packs {
		packs[packName(p.id)] = p.end + p.header
	}
	for id := range x.files {
		size, _ := r.indexBytes.Load(id)
		indexes[id.in(indexDir)], _ = size.(int64)
	}
	x.mu.RUnlock()
	if err = r.checkSizes(ctx, indexDir, indexes); err == nil {
		err = r.checkSizes(ctx, dataDir, packs)
	}
	if err == nil {
		err = r.checkMarked(ctx, packs)
	}
	if errors.Is(err, ErrDamaged) {
		if now, _ := r.currentIndex(ctx); now != x { // a prune removes index files before their packs
			err = fmt.Errorf("%s: %w: its index is changing", r.store, ErrLocked)
		}
	}
	return len(packs) + len(indexes), err
}

func (r *Repo) checkSizes(ctx context.Context, dir string, least map[string]int64) error {
	names := slices.Sorted(maps.Keys(least))
	sizes, err := r.store.Sizes(ctx, dir, names)
	for i := 0; err == nil && i < len(names); i++ {
		if sizes[i] < least[names[i]] {
			err = r.damaged(names[i], errors.New("it is missing or too short"))
		}
	}
	return err
}

// RereadIndex fails with ErrDamaged if an index file has changed since it was loaded. It reads them in turn, at most so many,
// and none beyond rereadBytes: a round must not cost as much as its repository is large.
func (r *Repo) RereadIndex(ctx context.Context, files int) error {
	x, err := r.currentIndex(ctx)
	if err != nil {
		return err
	}
	ids := slices.SortedFunc(maps.Keys(x.loaded()), func(a, b ID) int { return bytes.Compare(a[:], b[:]) })
	for n, read := 0, 0; n < min(files, len(ids)) && read < rereadBytes; n++ {
		data, err := r.get(ctx, indexDir, ids[r.reread.Add(1)%uint64(len(ids))])
		if read += len(data); err != nil && !errors.Is(err, fs.ErrNotExist) { // a prune may have replaced it
			return err
		}
	}
	return nil
}

const rereadBytes = 4 << 20

package subvolume

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/internal/transfer/omission"
	"dfs/meta"
	"dfs/meta/leader"
	"dfs/meta/query"
)

// No hard link crosses a boundary: link(2) fails with EXDEV, and a folder gets no boundary while one of its files has a name
// outside. An inode has one subvolume, so such a file would be missing in the quota and the snapshots of the other side.

// Times of a search for such links.
const (
	searchWait = time.Second      // of one request. A large tree takes longer than a request may, so callers ask again
	searchKept = 10 * time.Second // for a result that nobody has fetched
)

// question is what a search looks for.
type question struct {
	folder dfs.Ino
	strays bool // also the files of the subvolume whose names are all outside
}

// search is one walk.
type search struct {
	done   chan struct{}
	linked query.Linked
	err    error
}

// searches has the walks of a term.
type searches struct {
	running sync.Map // question -> *search
	clean   sync.Map // questions about subvolumes without such a link. None can come later
}

// search begins or joins a walk, and waits a moment. It returns nil if the walk is not over.
func (k *Keeper) search(ctx context.Context, q question) (*query.Linked, error) {
	if _, clean := k.links.clean.Load(q); clean {
		return &query.Linked{}, nil
	}
	found, runs := k.links.running.LoadOrStore(q, &search{done: make(chan struct{})})
	s := found.(*search)
	if !runs {
		go func() { // it ends with the term
			if s.linked, s.err = k.walk(q); s.linked.Files > 0 { // a mount may just have replaced them
				k.term.FlushBriefly(k.ctx)
				s.linked, s.err = k.walk(q)
			}
			time.AfterFunc(searchKept, func() { k.links.running.CompareAndDelete(q, s) })
			close(s.done)
		}()
	}
	select {
	case <-s.done:
		k.links.running.CompareAndDelete(q, s)
		return &s.linked, leader.RefusedFor(s.err)
	case <-time.After(searchWait):
		return nil, nil
	case <-ctx.Done():
		return nil, k.group.Failure(ctx.Err())
	}
}

func (k *Keeper) walk(q question) (linked query.Linked, err error) {
	err = k.group.ReadLong(k.ctx, func(v meta.View) error {
		_, numbered, err := v.Subvolume(q.folder)
		if err == nil {
			linked, err = query.LinkedIn(v, q.folder, k.ctx.Err)
		}
		if err == nil && linked.Files == 0 && numbered && q.strays {
			linked, err = query.StraysOf(v, q.folder, k.ctx.Err)
		}
		if err == nil && linked.Files == 0 && numbered {
			k.links.clean.Store(q, true)
		}
		return err
	})
	return linked, err
}

func (k *Keeper) await(ctx context.Context, q question) (linked *query.Linked, err error) {
	for linked == nil && err == nil {
		linked, err = k.search(ctx, q)
	}
	return linked, err
}

// Linked finds the files in a folder that have names outside, or that another subvolume has.
func (k *Keeper) Linked(ctx context.Context, folder dfs.Ino) (*query.Linked, error) {
	return k.await(ctx, question{folder: folder})
}

// RefuseLinked fails if a hard link crosses the boundary that a folder has, or would get. Subvolumes from before format.RefusedCrossings
// can have such links.
func (k *Keeper) RefuseLinked(ctx context.Context, folder dfs.Ino) error {
	linked, err := k.await(ctx, question{folder, true})
	if err != nil {
		return err
	}
	return refusal(linked)
}

// RefuseStrays is RefuseLinked for a subvolume that is to leave existing snapshots. That may be urgent, so it reads no tree
// in a cluster whose subvolumes all began without hard links.
func (k *Keeper) RefuseStrays(ctx context.Context, subvolume dfs.Ino) error {
	var may bool
	err := k.group.ReadLong(ctx, func(v meta.View) (err error) {
		may, err = query.MayHaveCrossings(v)
		return err
	})
	if err != nil || !may {
		return err
	}
	return k.RefuseLinked(ctx, subvolume)
}

// refusal returns nil if there is no such file.
func refusal(linked *query.Linked) error {
	if linked.Files == 0 {
		return nil
	}
	return status.Errorf(codes.FailedPrecondition, "no hard link may cross the boundary of this folder, and these do: %v. "+
		"Replace each by a copy, or the folder by its 'dfs clone', and run the command again", &omission.Report{Count: linked.Files, Paths: linked.Paths})
}

// confirm looks at a new subvolume again, because programs could make links until it was numbered. Such a subvolume ends.
func (k *Keeper) confirm(ctx context.Context, folder dfs.Ino) (ready bool, err error) {
	if _, is := k.unconfirmed.Load(folder); !is {
		return true, nil
	}
	linked, err := k.search(ctx, question{folder: folder})
	if linked == nil || err != nil {
		return false, err
	}
	if linked.Files > 0 {
		_, err := k.End(ctx, folder)
		k.term.Log("a folder keeps a boundary that a hard link crosses", err)
		return false, refusal(linked)
	}
	k.unconfirmed.Delete(folder)
	k.links.clean.Store(question{folder, true}, true)
	return true, nil
}

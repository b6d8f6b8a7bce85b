// Package subvolume makes folders subvolumes. A Keeper gives all that a folder contains its number, and separates its records from other files.
package subvolume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/internal/protocol/format"
	"dfs/internal/protocol/redundancy"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/jobs/claims"
	"dfs/meta/leader"
	"dfs/meta/query"
	"dfs/meta/raft/group"
	"dfs/meta/raft/replica"
	"dfs/rpc"
)

// Times and bounds of numbering a subvolume.
const (
	subvolumeLook  = 1 << 16          // inodes that one look at ending subvolumes finds
	subvolumeBatch = 1024             // inodes in one command
	subvolumeEvery = 10 * time.Second // between looks at all subvolumes
	subvolumeRetry = time.Second      // after an error
	UnpackBytes    = 4 << 20          // that are rewritten at once
)

var errNoSpace = fmt.Errorf("a change of subvolumes must first store the writes of mounts, and write small files again: %w", dfs.ENOSPC)

// Keeper numbers what new subvolumes contain, for one term.
type Keeper struct {
	term  *leader.Term
	group *group.Group
	node  *replica.Node
	ctx   context.Context

	kick     wait.Kick
	numbered atomic.Uint64 // inodes, since this master leads
	open     leader.Worklist[dfs.Ino]
	empty    sync.Map    // subvolumes that had no entry when this leader made them, until their first count
	starved  atomic.Bool // the last attempt has found the chunk servers full

	links       searches
	unconfirmed sync.Map // new subvolumes that confirm has yet to look at
	certified   func(meta.View, dfs.Ino) (bool, error)

	// Refuse says why a folder must get no boundary. Set it before the first request.
	Refuse func(context.Context, dfs.Ino) error
	// Full reports whether writers may be waiting for space. Set it before Run.
	Full func() bool
}

// New returns the keeper of a term. certified reports whether certificates need the boundary of a subvolume.
func New(t *leader.Term, certified func(meta.View, dfs.Ino) (bool, error)) *Keeper {
	return &Keeper{term: t, group: t.Group(), node: t.Group().Node(), ctx: t.Context(), kick: wait.NewKick(), certified: certified}
}

// Run begins the duty, which ends with the term.
func (k *Keeper) Run() { k.term.Go(k.numberSubvolumes) }

// Numbered counts the inodes that have got the number of a subvolume in this term.
func (k *Keeper) Numbered() uint64 { return k.numbered.Load() }

// WasEmpty reports once that a subvolume had no entry when this leader made it.
func (k *Keeper) WasEmpty(subvolume dfs.Ino) bool {
	_, was := k.empty.LoadAndDelete(subvolume)
	return was
}

// Begin makes a folder a subvolume, unless it was one. was is false for the call that does so.
// numbered says that the subvolume is ready: until then the caller asks again.
// From format.RefusedCrossings on it refuses a boundary that a hard link would cross.
func (k *Keeper) Begin(ctx context.Context, folder dfs.Ino) (was, numbered bool, err error) {
	defer func() {
		if !numbered && err == nil {
			k.open.Add(folder)
			k.kick.Wake()
		}
	}()
	var ending bool
	var work []claims.Claim
	err = k.group.Read(ctx, func(v meta.View) (err error) {
		if ending, err = v.Ending(folder); err == nil {
			was, numbered, err = v.Subvolume(folder)
		}
		if err == nil && !was && folder != dfs.RootIno {
			work, err = k.term.Claims.Find(v, claims.Place{Folder: folder}, claims.MakeSubvolume.WaitsFor())
		}
		return err
	})
	if err == nil && numbered {
		numbered, err = k.confirm(ctx, folder)
	}
	if err == nil && was && !numbered {
		err = k.lack()
	}
	if mustWait := ending || len(work) > 0; err != nil || was || mustWait {
		return true, numbered, err
	}
	if err := k.term.Need(ctx, meta.LevelOf(&meta.PutSubvolume{})); err != nil {
		return false, false, k.group.Failure(err)
	}
	if k.IsFolder(ctx, folder) && k.node.Level() >= format.RefusedCrossings {
		if err := k.Refuse(ctx, folder); err != nil {
			return false, false, err
		}
		linked, err := k.search(ctx, question{folder: folder})
		if linked != nil && err == nil {
			err = refusal(linked)
		}
		if linked == nil || err != nil {
			return true, false, err
		}
		k.unconfirmed.Store(folder, true)
	}
	r, err := k.putSubvolume(ctx, &meta.PutSubvolume{Ino: folder})
	if err == nil && r.Errno == dfs.OK && isEmpty(r.Attr) { // what comes from now on gets its number
		if r, err = k.putSubvolume(ctx, &meta.PutSubvolume{Ino: folder, Done: true}); err == nil && r.Errno == dfs.OK {
			if k.node.Level() < format.WholeSubvolumes {
				k.empty.Store(folder, true)
			}
			k.unconfirmed.Delete(folder)
			return false, true, nil
		}
	}
	switch {
	case r.Errno == dfs.EBUSY:
		err = rpc.Unavailable("another folder is being prepared: try again later")
	case r.Errno != dfs.OK:
		err = status.Errorf(codes.InvalidArgument, "inode %d: %v: want a folder below the root", folder, r.Errno)
	}
	return false, false, k.group.Failure(err)
}

// isEmpty reports whether a folder has neither entries nor old versions of objects.
func isEmpty(folder *dfs.Attr) bool { return folder.Size == 0 && folder.Flags&dfs.FlagAside == 0 }

// lack reports once that the last attempt has found no space.
func (k *Keeper) lack() error {
	if !k.starved.Swap(false) {
		return nil
	}
	return status.Error(codes.FailedPrecondition, errNoSpace.Error()+": free some space, and run it again")
}

// IsFolder reports whether an inode is a folder below the root.
func (k *Keeper) IsFolder(ctx context.Context, folder dfs.Ino) bool {
	_, err := k.Of(ctx, folder)
	if status.Code(err) == codes.InvalidArgument {
		k.term.Flush(ctx) // a mount may just have made it
		_, err = k.Of(ctx, folder)
	}
	return status.Code(err) != codes.InvalidArgument && folder != dfs.RootIno
}

func (k *Keeper) putSubvolume(ctx context.Context, op *meta.PutSubvolume) (meta.Reply, error) {
	inos := []dfs.Ino{op.Ino}
	for _, e := range op.Entries {
		inos = append(inos, e.Ino)
	}
	return k.renumber(ctx, op, inos)
}

// renumber proposes a change of numbers, while no session has a lease on the inodes.
func (k *Keeper) renumber(ctx context.Context, op meta.Op, inos []dfs.Ino) (meta.Reply, error) {
	if err := k.term.Leases.ChangeKeeping(ctx, 0, inos, slices.Sorted(slices.Values(inos)), false); err != nil {
		return meta.Reply{}, err
	}
	defer k.term.Leases.Done(inos, false)
	replies, err := k.node.ProposeIn(ctx, k.term.Number(), []meta.Command{{Time: k.group.Now(), Op: op}})
	if err != nil {
		return meta.Reply{}, err
	}
	return replies[0], nil
}

// numberSubvolumes finishes the subvolumes that an admin has begun.
func (k *Keeper) numberSubvolumes() {
	for looked := (time.Time{}); k.ctx.Err() == nil; {
		var err error
		if time.Since(looked) >= subvolumeEvery {
			looked = time.Now()
			var open []dfs.Ino
			err = k.node.Read(k.ctx, func(v meta.View) (err error) {
				open, err = v.OpenSubvolumes()
				return err
			})
			k.open.Add(open...)
		}
		for _, folder := range k.open.Take() {
			open, ending := false, false
			failure := k.node.Read(k.ctx, func(v meta.View) error {
				is, numbered, err := v.Subvolume(folder)
				if open = is && !numbered; err == nil {
					ending, err = v.Ending(folder)
				}
				return err
			})
			recalled := folder
			if !open {
				recalled = dfs.RootIno // emptySubvolumes works on all that end
			}
			if renumbers := open || ending; renumbers && k.Full() && !k.term.FlushBriefly(k.ctx, recalled) {
				failure = errNoSpace // a recall would discard the writes that wait for space
			} else if open {
				failure = k.numberSubvolume(folder)
			} else if ending {
				failure = k.emptySubvolumes()
			}
			if err = errors.Join(err, failure); failure != nil {
				k.open.Add(folder)
			}
		}
		k.starved.Store(errors.Is(err, errNoSpace))
		delay := subvolumeEvery
		if err != nil {
			k.term.Log("cannot prepare a folder for a quota or for certificates of its own yet", err)
			delay = subvolumeRetry
		}
		k.kick.Wait(k.ctx, delay)
	}
}

// numberSubvolume numbers what a subvolume contains, until nothing is left that programs have moved meanwhile. Then it rewrites
// what shares records with files outside.
func (k *Keeper) numberSubvolume(folder dfs.Ino) error {
	if k.node.Level() >= format.RefusedCrossings { // an earlier leader may have begun it
		k.unconfirmed.Store(folder, true)
	}
	for found := true; found; {
		found = false
		err := k.node.Frozen(func(v meta.View) error {
			return query.EachUnnumbered(v, folder, subvolumeBatch, func(batch []meta.Entrance) error {
				r, err := k.putSubvolume(k.ctx, &meta.PutSubvolume{Ino: folder, Entries: batch})
				found = true
				k.numbered.Add(uint64(len(batch)))
				return leader.OrErrno(err, r.Errno)
			})
		})
		if err != nil {
			return err
		}
	}
	if err := k.unpackFolder(redundancy.KeepSome(k.ctx), folder); err != nil {
		return err
	}
	r, err := k.putSubvolume(k.ctx, &meta.PutSubvolume{Ino: folder, Done: true})
	return leader.OrErrno(err, r.Errno)
}

// Of returns the subvolume that has a folder.
func (k *Keeper) Of(ctx context.Context, folder dfs.Ino) (dfs.Ino, error) {
	var a dfs.Attr
	err := k.group.Read(ctx, func(v meta.View) (err error) {
		a, err = v.GetAttr(folder)
		return err
	})
	errno, failure := leader.Verdict(err)
	if isFolder := errno == 0 && a.IsDir() && !folder.IsHidden(); failure == nil && !isFolder {
		err = status.Errorf(codes.InvalidArgument, "inode %d is no folder of today", folder)
	}
	return a.Area, err
}

// Confine refuses inodes outside a subvolume. It lets inodes pass that do not exist yet, because a client makes some in memory.
func Confine(g *group.Group, subvolume dfs.Ino, inos []dfs.Ino) error {
	if subvolume == 0 || len(inos) == 0 {
		return nil
	}
	return g.Failure(g.Node().LocalRead(func(v meta.View) error {
		v = v.Within(subvolume)
		v.Ungated = true // the mode is not used
		for _, ino := range inos {
			if ino.IsLockName() {
				return status.Error(codes.PermissionDenied, "the certificate of this mount is limited to a folder: it cannot lock names of the whole cluster")
			}
			if _, err := v.GetAttr(ino); errors.Is(err, dfs.EACCES) {
				return status.Errorf(codes.PermissionDenied, "the certificate of this mount is limited to a folder, and inode %d is outside", ino)
			} else if _, err := leader.Verdict(err); err != nil {
				return err
			}
		}
		return nil
	}))
}

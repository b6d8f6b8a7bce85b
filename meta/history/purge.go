package history

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/meta"
	"dfs/meta/duty"
	"dfs/meta/leftout"
	"dfs/proto/adminpb"
)

// purgeBatch is how many files one proposal purges.
const purgeBatch = 32

// Purge removes the files that were at a path from all snapshots and the trash.
func (k *Keeper) Purge(ctx context.Context, req *adminpb.PurgeRequest) (*adminpb.PurgeReply, error) {
	k.term.FlushBriefly(ctx) // a mount may just have removed the file
	var copies meta.Copies
	var place meta.Target
	var snapshots []meta.Snapshot
	err := k.group.ReadLong(ctx, func(v meta.View) (err error) {
		if place, err = PlaceOf(v, req.Target); err == nil {
			snapshots, err = v.SnapshotsFor(place)
		}
		if err == nil {
			copies, err = v.CopiesOf(place, req.Recursive, ctx.Err)
		}
		if err == nil && req.Recursive {
			snapshots, err = addSubfolders(ctx, v, place, snapshots, &copies)
		}
		if err == nil {
			err = addPresent(ctx, v, place, snapshots, &copies, req.Recursive)
		}
		return err
	})
	if err == nil && copies.Folders && !req.Recursive && len(copies.Inodes) == 0 {
		return nil, status.Error(codes.InvalidArgument, "this is a folder: name each file, or add --recursive")
	}
	if err == nil && !req.DryRun {
		if err = k.purgeAll(ctx, copies.Inodes); err == nil {
			err = k.checkPurged(ctx, place, snapshots, req.Recursive)
		}
	}
	return &adminpb.PurgeReply{Snapshots: uint64(len(copies.Snapshots)), Trashed: uint64(copies.Trashed), Inodes: uint64(len(copies.Inodes))}, duty.RefusedFor(err)
}

// wasBelow reports whether a snapshot is of a folder that lay below a target then.
func wasBelow(s *meta.Snapshot, place meta.Target) bool {
	return place.Top != "" && strings.HasPrefix(s.Path, strings.TrimSuffix(place.Path(), "/")+"/")
}

// addSubfolders adds the files to which the path of a target does not lead: those in the own snapshots of its subfolders, and
// those that its present subfolders had under other paths. It returns all snapshots that it has read.
func addSubfolders(ctx context.Context, v meta.View, place meta.Target, snapshots []meta.Snapshot, c *meta.Copies) ([]meta.Snapshot, error) {
	own, err := v.AllAreaSnapshots(0, math.MaxInt)
	above, files := len(snapshots), map[dfs.Ino]bool{}
	snapshots = append(snapshots, slices.DeleteFunc(own, func(s meta.Snapshot) bool {
		known := slices.ContainsFunc(snapshots, func(x meta.Snapshot) bool { return x.Number == s.Number })
		return known || !c.Present[s.Area] && !wasBelow(&s, place)
	})...)
	present := slices.Sorted(maps.Keys(c.Present)) // most parents come first, so few folders are read twice
	for i, s := range snapshots {
		then, tops, seen := v.At(s.Number), present, map[dfs.Ino]bool{}
		if i >= above {
			tops = []dfs.Ino{s.Area}
		}
		for _, top := range tops {
			if err != nil || seen[top] {
				continue
			}
			_, err = duty.Verdict(then.Tree(top, func(ino dfs.Ino, dir bool) error {
				if dir {
					seen[ino] = true
					return ctx.Err()
				}
				_, absent := then.GetAttr(ino)
				if absent == nil {
					files[ino], c.Snapshots[s.Number] = true, true
				}
				_, failure := duty.Verdict(absent)
				return failure
			}))
		}
	}
	for _, ino := range c.Inodes {
		files[ino] = true
	}
	c.Inodes = slices.Sorted(maps.Keys(files))
	return snapshots, err
}

// addPresent adds the files that are at a target today, if snapshots have them under other names.
func addPresent(ctx context.Context, v meta.View, place meta.Target, snapshots []meta.Snapshot, c *meta.Copies, below bool) error {
	top, absent := v.Walk(place.Folder, place.Below)
	if _, err := duty.Verdict(absent); absent != nil || top.IsDir() && !below {
		return err
	}
	var files []dfs.Ino
	err := v.Tree(top.Ino, func(ino dfs.Ino, dir bool) error {
		if _, known := slices.BinarySearch(c.Inodes, ino); !dir && !known {
			files = append(files, ino)
		}
		return ctx.Err()
	})
	found := map[dfs.Ino]bool{}
	for _, s := range snapshots {
		then := v.At(s.Number)
		for i := 0; i < len(files) && err == nil; i++ {
			old, absent := then.GetAttr(files[i])
			if _, err = duty.Verdict(cmp.Or(ctx.Err(), absent)); old.Nlink > 0 {
				found[old.Ino], c.Snapshots[s.Number] = true, true
			}
		}
	}
	c.Inodes = slices.AppendSeq(c.Inodes, maps.Keys(found))
	return err
}

func (k *Keeper) purgeAll(ctx context.Context, inodes []dfs.Ino) error {
	defer k.current.Store(false)
	for batch := range slices.Chunk(inodes, purgeBatch) {
		var ops []meta.Op
		for _, ino := range batch {
			ops = append(ops, &meta.Purge{Ino: ino})
		}
		if _, err := k.term.KeepAll(ops); err != nil { // checkPurged finds what the state has refused
			return err
		}
	}
	// Disk caches know no files, and may have the bytes from places that they have left since. So mounts empty them.
	var epoch dfs.Epoch
	err := k.group.Read(ctx, func(v meta.View) (err error) {
		epoch, err = v.Epoch()
		return err
	})
	if err == nil {
		_, err = k.term.Keep(ctx, &meta.SetConfig{Name: dfs.PurgedSetting, Value: fmt.Sprint(uint64(epoch) + 1)})
	}
	if err != nil {
		return err
	}
	return k.group.Failure(k.hurry())
}

// checkPurged reads the path in each snapshot as a program would, and fails if it still finds a file there. A folder
// counts only with below: the S3 key "a" can exist beside "a/b".
func (k *Keeper) checkPurged(ctx context.Context, place meta.Target, snapshots []meta.Snapshot, below bool) error {
	var left leftout.Names
	err := k.group.ReadLong(ctx, func(v meta.View) (err error) {
		for i := 0; i < len(snapshots) && err == nil; i++ {
			s := &snapshots[i]
			top, absent := v.Then(s.Number, place)
			path := place.Path()
			if below && wasBelow(s, place) {
				top, absent = v.At(s.Number).GetAttr(s.Area)
				path = s.Path
			}
			if _, err = duty.Verdict(absent); absent != nil || top.IsDir() && !below {
				continue
			}
			err = meta.Diff(v.At(s.Number), v, meta.Difference{Path: s.Name + ":" + path, Old: &top}, func(d meta.Difference) error {
				if !d.Old.IsDir() {
					left.Add(d.Path)
				}
				return ctx.Err()
			})
		}
		return err
	})
	if err == nil && left.Count > 0 {
		err = fmt.Errorf("snapshots still have %w", &left)
	}
	return err
}

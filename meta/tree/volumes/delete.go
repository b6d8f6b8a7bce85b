package volumes

import (
	"context"
	"errors"
	"path"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/meta"
	"dfs/meta/leader"
	"dfs/proto/volumepb"
)

func (l *Leader) deleteVolume(ctx context.Context, req *volumepb.DeleteVolumeRequest) (*volumepb.DeleteVolumeReply, error) {
	out := &volumepb.DeleteVolumeReply{}
	i, err := l.parseID("volume", req.Id)
	if req.Id == "" && req.Name != "" {
		i, err = id{key: keyOf(folderOf(ctx), req.Name)}, nil
	}
	if err != nil {
		return nil, err
	}
	ctx, done, err := l.begin(ctx, lockName{volumeLock, i.key})
	if err != nil {
		return nil, err
	}
	defer done()
	x, err := l.volume(ctx, i.key)
	if err != nil || x == nil || !sees(ctx, x.Folder) {
		return out, err
	}
	meant := x.Name == req.Name
	if req.Id != "" {
		meant = x.Serial == i.serial
	}
	if !meant { // another volume has the same key
		return out, nil
	}
	// A controller deletes a volume after its last pod. An admin may be wrong about that.
	for _, a := range l.admitted.to(subjectOf(x)) {
		if folderOf(ctx) != dfs.Ino(a.Folder) {
			return nil, unmet("node %s uses volume %q: end its pods first", a.Admission.Node, x.Name)
		}
		if err := l.withdrawKey(ctx, a.key); err != nil {
			return nil, err
		}
	}
	return out, l.remove(ctx, x)
}

// remove removes a volume. The caller holds the lock of its name.
func (l *Leader) remove(ctx context.Context, x *meta.Volume) error {
	unlock, err := l.locks.lock(ctx, lockName{subjectLock, subjectOf(x)})
	if err != nil {
		return err
	}
	defer unlock()
	if users := l.admitted.to(subjectOf(x)); len(users) > 0 {
		return atWork("node %s was admitted to volume %q just now", users[0].Admission.Node, x.Name)
	}
	op := &meta.RemoveVolume{Key: x.Key, Serial: x.Serial}
	err = l.term.Leases.AwaitDowngrade(ctx, 0, x.Folder) // a mount may have renamed it in memory
	if err == nil {
		err = l.group.ReadLong(ctx, func(v meta.View) error { return l.locate(v, x, op) })
	}
	if err == nil {
		err = l.cfg.Rates.End(ctx, l.idOf(x.Key, x.Serial)) // first, because a repeated call would not find the volume
	}
	if err == nil {
		err = l.change(ctx, op)
	}
	switch {
	case errors.Is(err, dfs.ESTALE), errors.Is(err, dfs.ENOENT):
		return status.Errorf(codes.Aborted, "the folder of volume %q has got another name just now", x.Name)
	case err == nil:
		l.untidy.Wake()
		l.note(ctx, "volume %q for claim %.200q: delete", x.Name, x.Claim)
	}
	return leader.RefusedFor(err)
}

// locate tells a command where the top of a volume is. It refuses while a clone has yet to fix its moment of the volume.
func (l *Leader) locate(v meta.View, x *meta.Volume, op *meta.RemoveVolume) error {
	if !x.Ready() || x.IsView() {
		return nil
	}
	jobs, err := v.TreeJobs()
	if slices.ContainsFunc(jobs, func(j *meta.TreeJob) bool { return clones(j) && j.From == x.Top && j.Top == 0 }) {
		return atWork("a clone of volume %q is beginning", x.Name)
	}
	s, stateErr := l.stateOf(v, x)
	if err = errors.Join(err, stateErr); err != nil || s.path == "" {
		return err
	}
	above, err := v.Walk(dfs.RootIno, path.Dir(s.path))
	op.Folder, op.Name, op.Path = above.Ino, path.Base(s.path), s.path[:min(len(s.path), dfs.PathMax)]
	return err
}

// clones reports whether a job still reads its source to make a volume.
func clones(j *meta.TreeJob) bool {
	return j.Volume != 0 && !j.State.Ended() && j.Stop == 0 && !j.Copied
}

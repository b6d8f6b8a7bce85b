package volumes

import (
	"cmp"
	"context"
	"errors"
	"path"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/meta"
	"dfs/meta/leader"
	"dfs/meta/tree/quota"
	"dfs/proto/metapb"
	"dfs/proto/volumepb"
)

// This file makes volumes, and lets them grow.

func checkName(what, name string) error {
	if !meta.ValidSnapshotName(name) || name == dfs.SnapshotsLongName || name == dfs.TrashLongName {
		return invalid(`%.300q cannot name a %s: want up to %d bytes of text without "/" that do not begin with "@"`, name, what, dfs.NameMax)
	}
	return nil
}

// wanted returns the volume that a request asks for.
func (l *Leader) wanted(folder dfs.Ino, req *volumepb.CreateVolumeRequest) (meta.Volume, error) {
	layout, policyErr := parsePolicy(req.Policy, l.group.Map())
	trash, trashErr := parseTrash(req.Trash)
	schedule, scheduleErr := parseSchedule(req.Schedule, l.group.Map())
	err := cmp.Or(checkName("volume", req.Name), policyErr, trashErr, scheduleErr)
	switch {
	case err != nil:
	case max(req.Bytes, req.Files) > meta.Unlimited:
		err = status.Errorf(codes.OutOfRange, "a volume can have at most %d bytes and files", uint64(meta.Unlimited))
	case req.SourceVolume != "" && req.SourceSnapshot != "":
		err = invalid("a volume has one source: name a volume or a snapshot")
	case req.View && req.SourceSnapshot == "":
		err = invalid("a view needs a snapshot as its source")
	}
	return meta.Volume{
		Key: keyOf(folder, req.Name), Serial: newSerial(), Folder: folder, Name: req.Name, Max: dfs.Use{Bytes: int64(req.Bytes), Files: int64(req.Files)},
		Layout: layout, Trash: trash, Schedule: schedule, Claim: leader.CutText(req.Claim), SourceVolume: req.SourceVolume, SourceSnapshot: req.SourceSnapshot,
	}, err
}

func (l *Leader) createVolume(ctx context.Context, req *volumepb.CreateVolumeRequest) (*volumepb.Volume, error) {
	folder, err := l.controlled(ctx)
	if err != nil {
		return nil, err
	}
	want, err := l.wanted(folder, req)
	limit := limitOf(req)
	if err == nil && limit != nil {
		err = l.cfg.Rates.Check(ctx, limit)
	}
	if err != nil {
		return nil, err
	}
	ctx, done, err := l.begin(ctx, lockName{volumeLock, want.Key})
	if err != nil {
		return nil, err
	}
	defer done()
	x, err := l.volume(ctx, want.Key)
	if err == nil && x == nil {
		if err = l.make(ctx, &want, req.View); err == nil {
			x, err = l.volume(ctx, want.Key)
		}
	}
	switch {
	case err != nil:
		return nil, err
	case x.Folder != folder || x.Name != want.Name:
		return nil, status.Errorf(codes.AlreadyExists, "the name %q has the same hash as that of another volume: choose another one", want.Name)
	case x.Max != want.Max || x.SourceVolume != want.SourceVolume || x.SourceSnapshot != want.SourceSnapshot || x.IsView() != req.View:
		return nil, status.Errorf(codes.AlreadyExists, "volume %q exists with another size or source: choose another name, or delete it first", want.Name)
	case x.Error != "": // the next call begins anew
		return nil, cmp.Or(l.remove(ctx, x), unmet("the clone has failed: %s", x.Error))
	}
	out, err := l.show(ctx, x)
	if err == nil && !out.Ready {
		return nil, atWork("the clone is running, and has %d files so far: see 'dfs jobs list'", out.UsedFiles)
	}
	if x.Schedule.Every > 0 {
		l.cfg.History.Reschedule()
	}
	if err == nil && limit != nil {
		limit.Volume, limit.Claim, out.RateLimited = out.Id, x.Claim, true
		err = l.cfg.Rates.Begin(ctx, limit)
	}
	return out, err
}

// make proposes a new volume.
func (l *Leader) make(ctx context.Context, x *meta.Volume, view bool) error {
	from, unlock, err := l.sourceOf(ctx, x)
	if err != nil {
		return err
	}
	defer unlock()
	op := &meta.MakeVolume{Volume: *x, Source: from.top}
	if view {
		op.Volume.Top, op.Volume.Layout, op.Volume.Schedule, op.Source = from.top, 0, meta.Schedule{}, 0
	} else if err := l.prepare(ctx, x, from); err != nil {
		return err
	}
	err = l.group.ReadLong(ctx, func(v meta.View) error {
		above, err := l.paths.of(v, x.Folder)
		op.Path = path.Join(above, x.Name)
		return err
	})
	if err == nil {
		err = l.cfg.Quotas.Introduce(ctx, func() error { return l.change(ctx, op) })
	}
	switch {
	case err == nil:
		l.note(ctx, "volume %q for claim %.200q: create", op.Path, x.Claim)
	case errors.Is(err, dfs.EEXIST):
		return status.Errorf(codes.AlreadyExists, "%q exists, and is no volume: remove it, or choose another name", op.Path)
	case errors.Is(err, dfs.ELOOP):
		return unmet("%d folders above the volume have snapshots of their own, so it can have no schedule", meta.SubvolumesNestedMax)
	case errors.Is(err, dfs.EINVAL), errors.Is(err, dfs.ENOENT), errors.Is(err, dfs.ESTALE):
		return unmet("the source, or the folder of this controller, was removed: for a new folder run 'dfs auth token --role csi --path FOLDER'")
	}
	return leader.RefusedFor(err)
}

// source is what a volume is made from.
type source struct {
	top   dfs.Ino // 0: there is none
	needs dfs.Use // the least limits of a clone
}

// sourceOf finds the source of a new volume, and lets no call delete it until unlock.
func (l *Leader) sourceOf(ctx context.Context, x *meta.Volume) (from source, unlock func(), err error) {
	switch {
	case x.SourceSnapshot != "":
		s, unlock, err := l.holdSnapshot(ctx, x.SourceSnapshot)
		if err != nil {
			return from, nil, err
		}
		return source{s.top(), dfs.Use{Bytes: int64(s.row.Bytes), Files: int64(s.row.Files)}}, unlock, nil
	case x.SourceVolume != "":
		o, unlock, err := l.holdVolume(ctx, x.SourceVolume)
		if err != nil {
			return from, nil, err
		}
		return source{o.Top, o.needs()}, unlock, nil
	}
	return from, func() {}, nil
}

// fullBelow is the free space, raw, below which the cluster takes no new volume.
const fullBelow = 16 << 20

// prepare refuses a volume that the cluster cannot hold, and gives its policy homes.
func (l *Leader) prepare(ctx context.Context, x *meta.Volume, from source) error {
	total, free := l.cfg.Space(x.Layout.Class())
	switch {
	case x.Max.Bytes > 0 && x.Max.Bytes < from.needs.Bytes:
		return status.Errorf(codes.OutOfRange, "the source has a size of %d bytes: ask for at least as many", from.needs.Bytes)
	case x.Max.Files > 0 && x.Max.Files < from.needs.Files:
		return status.Errorf(codes.OutOfRange, "the source has %d files: allow at least as many", from.needs.Files)
	case l.term.Full():
		return status.Error(codes.ResourceExhausted, "the disks of the masters are full: see 'dfs status'")
	case total > 0 && free < fullBelow && l.cfg.Chunks.ShortOfSpace():
		return status.Error(codes.ResourceExhausted, "the chunk servers are full: add disks, or delete volumes and snapshots; see 'dfs status'")
	case x.Layout == 0:
		return nil
	}
	refused, err := l.cfg.Chunks.PrepareLayout(ctx, x.Layout, false)
	if err == nil && refused != dfs.OK {
		return invalid("policy: the chunk servers of this cluster cannot hold %[1]s: see 'dfs policy test %[1]s'", l.group.Map().Classes().Policy(x.Layout))
	}
	return err
}

func (l *Leader) expandVolume(ctx context.Context, req *volumepb.ExpandVolumeRequest) (*volumepb.Volume, error) {
	if req.Bytes > meta.Unlimited {
		return nil, status.Errorf(codes.OutOfRange, "a volume can have at most %d bytes", uint64(meta.Unlimited))
	}
	x, unlock, err := l.holdVolume(ctx, req.Id)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if x.IsView() {
		return nil, invalid("volume %q shows a snapshot, and cannot grow", x.Name)
	}
	// A higher limit needs no recall: a mount asks when its grant is spent.
	if q := x.quota; q != nil && q.Max.Bytes != 0 && q.Max.Bytes < int64(req.Bytes) {
		op := &meta.PutQuota{ID: q.ID, Max: dfs.Use{Bytes: int64(req.Bytes), Files: q.Max.Files}, Soft: q.Soft, Grace: q.Grace}
		if _, err := l.term.Keep(ctx, op); err != nil {
			return nil, leader.RefusedFor(err)
		}
		l.note(ctx, "volume %q: grow to %d bytes", x.Name, req.Bytes)
	}
	return l.show(ctx, x.Volume)
}

func (l *Leader) capacity(ctx context.Context, req *volumepb.CapacityRequest) (*volumepb.CapacityReply, error) {
	layout, err := parsePolicy(req.Policy, l.group.Map())
	if err != nil || l.term.Full() {
		return &volumepb.CapacityReply{}, err
	}
	var above []*meta.Quota
	err = l.group.Read(ctx, func(v meta.View) error {
		folder, err := v.GetAttr(max(folderOf(ctx), dfs.RootIno))
		if err != nil {
			return err
		}
		layout = cmp.Or(layout, folder.Layout, dfs.DefaultLayout)
		above, err = v.QuotasOf(folder.Account())
		return err
	})
	_, free := l.cfg.Space(layout.Class())
	room := &metapb.StatFSReply{FreeBytes: free / uint64(max(layout.Width(), 1)) * uint64(layout.Data())}
	quota.Show(room, above, l.group.Now())
	return &volumepb.CapacityReply{Bytes: room.FreeBytes}, leader.RefusedFor(err)
}

package server

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/meta"
	"dfs/meta/lease"
	"dfs/rpc"
)

// newCut finds the mounts that see none of some areas. Area 0 is the whole file system.
func newCut(l *leadership, areas []dfs.Ino) (*lease.Cut, error) {
	c := &lease.Cut{Blind: map[dfs.Ino]bool{}}
	tops := l.leases.Tops()
	if len(tops) == 0 || slices.Contains(areas, 0) {
		return c, nil
	}
	return c, l.s.node.Frozen(func(v meta.View) (err error) {
		c.Blind, err = v.Apart(areas, tops)
		return err
	})
}

// snapshotter creates snapshots.
type snapshotter struct {
	l           *leadership
	patience    time.Duration // for the mounts to flush
	withoutLate bool          // else a late mount makes it fail
}

// create has the mounts flush, and proposes snapshots of one moment. It fills in the paths of areas.
func (sn snapshotter) create(ctx context.Context, ops ...*meta.PutSnapshot) ([]meta.Reply, error) {
	l := sn.l
	var areas []dfs.Ino
	for _, op := range ops {
		if err := l.need(ctx, meta.LevelOf(op)); err != nil {
			return nil, l.s.failure(err)
		}
		areas = append(areas, op.Area)
	}
	c, err := newCut(l, areas)
	if err != nil {
		return nil, l.s.failure(err)
	}
	defer l.leases.Hold(c)()
	if err := sn.flush(ctx, c); err != nil {
		return nil, err
	}
	if slices.ContainsFunc(ops, func(op *meta.PutSnapshot) bool { return op.Area == 0 && op.By == "" }) {
		l.snapshots.current.Store(true)
	}
	var all []meta.Reply
	for batch := range slices.Chunk(ops, snapshotBatch) {
		replies, err := sn.propose(ctx, batch)
		if err != nil {
			return nil, err
		}
		all = append(all, replies...)
	}
	return all, nil
}

// snapshotBatch is how many commands about snapshots one proposal has. Each reads the snapshots of its area.
const snapshotBatch = 32

func (sn snapshotter) flush(ctx context.Context, c *lease.Cut) error {
	l := sn.l
	flush, cancel := context.WithTimeout(ctx, sn.patience)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	switch late := l.leases.Flush(flush, c); {
	case len(late) == 0:
	case ctx.Err() != nil || l.ctx.Err() != nil:
		return rpc.Unavailable("waiting for mounts to flush")
	case !sn.withoutLate:
		return status.Errorf(codes.FailedPrecondition, "no snapshot was created: %s has not flushed within %v; its log says why", l.mountsText(late), sn.patience)
	default:
		l.s.logger.Warn("a snapshot lacks the last changes of mounts that have not flushed", "mounts", l.mountsText(late))
	}
	return nil
}

func (sn snapshotter) propose(ctx context.Context, ops []*meta.PutSnapshot) ([]meta.Reply, error) {
	l := sn.l
	var commands []meta.Op
	for _, op := range ops {
		if commands = append(commands, op); op.Area == 0 {
			continue
		}
		err := l.s.node.Frozen(func(v meta.View) (err error) {
			op.Path, err = v.AreaPath(op.Area)
			return err
		})
		if err != nil {
			return nil, l.s.failure(err)
		}
	}
	defer l.stepper.hold(ctx)()
	return keepAll(l, commands)
}

// keepAll is keep for several commands whose level the state has. The replies have the refusals.
func keepAll(l *leadership, ops []meta.Op) ([]meta.Reply, error) {
	commands := make([]meta.Command, len(ops))
	for i, op := range ops {
		commands[i] = meta.Command{Time: l.s.now(), Op: op}
	}
	// The leader must learn the result, even if the caller gives up.
	replies, err := l.s.node.ProposeIn(l.ctx, l.term, commands)
	if err != nil {
		return nil, l.s.failure(err)
	}
	for i := range replies {
		l.suspect(replies[i].Orphaned...)
	}
	return replies, l.s.failure(l.s.node.LocalRead(func(v meta.View) error {
		rules, err := v.Rules()
		l.ruleBits.Or(uint32(rules))
		return err
	}))
}

// one is create for one snapshot. A refusal is a dfs.Errno.
func (sn snapshotter) one(ctx context.Context, op *meta.PutSnapshot) (s meta.Snapshot, err error) {
	var r meta.Reply
	for range 3 { // a program may rename the folder meanwhile
		var replies []meta.Reply
		if replies, err = sn.create(ctx, op); err != nil {
			break
		}
		if r = replies[0]; r.Errno != dfs.EAGAIN {
			break
		}
	}
	if err = cmp.Or(err, r.Errno.Err()); err != nil {
		sn.l.snapshots.current.Store(false)
		return s, err
	}
	return s, sn.l.s.read(ctx, func(v meta.View) (err error) {
		s, err = v.Snapshot(r.Token)
		return err
	})
}

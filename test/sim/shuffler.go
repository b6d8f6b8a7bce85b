package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"dfs"
	"dfs/client"
	"dfs/proto/adminpb"
)

const shuffledTop = "/shuffled"

// shuffler changes a small tree in every way that makes events. Any call may fail: followers must agree with whatever has happened.
type shuffler struct {
	*run
	rng      *rand.Rand
	fs       *client.FS
	top      dfs.Ino
	snapshot uint64
}

func (r *run) shuffle(until time.Time) {
	k := &shuffler{run: r, rng: r.fork(30)}
	if !r.cluster.until("tree to shuffle", healTimeout, askEvery, func() (err error) {
		if k.fs == nil {
			if k.fs, err = r.cluster.dial("shuffler", func() {}); err != nil {
				return err
			}
		}
		top, err := k.fs.MkdirAll(context.Background(), root, shuffledTop, 0o755)
		k.top = top.Ino
		return err
	}) {
		return
	}
	defer k.fs.Close()
	for time.Now().Before(until) && !r.failed() {
		_ = k.step(context.Background())
		time.Sleep(time.Duration(k.rng.IntN(20)) * time.Millisecond)
	}
}

// place returns a random folder with its path, and a name that it may have.
func (k *shuffler) place(ctx context.Context) (folder dfs.Ino, path, name string) {
	folder, path = k.top, shuffledTop
	for {
		name = fmt.Sprint("n", k.rng.IntN(4))
		attr, err := k.fs.Lookup(ctx, root, folder, name)
		if err != nil || !attr.IsDir() || k.rng.IntN(4) == 0 {
			return folder, path, name
		}
		folder, path = attr.Ino, path+"/"+name
	}
}

func (k *shuffler) step(ctx context.Context) (err error) {
	from, path, name := k.place(ctx)
	to, toPath, toName := k.place(ctx)
	there, _ := k.fs.Lookup(ctx, root, from, name)
	switch n := k.rng.IntN(200); {
	case n < 40:
		_, err = k.fs.Mkdir(ctx, root, from, name, 0o755)
	case n < 70:
		var f *client.File
		if f, _, err = k.fs.Create(ctx, root, from, name, 0o644, oRDWR|oCreate|oTrunc); err == nil {
			_, err = f.Write(ctx, make([]byte, k.rng.IntN(100)), 0)
			f.Release()
		}
	case n < 120:
		err = k.fs.Rename(ctx, root, from, name, to, toName, []uint32{0, 0, 0, 0, 0, 0, 0, 0, dfs.RenameExchange, dfs.RenameWhiteout}[k.rng.IntN(10)])
	case n < 128:
		_, err = k.fs.Link(ctx, root, there.Ino, to, toName)
	case n < 160:
		err = k.fs.Unlink(ctx, root, from, name)
	case n < 180:
		err = k.fs.Rmdir(ctx, root, from, name)
	case n < 194:
		_, err = k.fs.SetAttr(ctx, root, there.Ino, client.SetAttr{Mode: &[]uint32{0o755, 0o775, 0o700}[k.rng.IntN(3)]})
	default:
		err = k.cluster.ask(func(ctx context.Context, a adminpb.AdminClient) error {
			return k.order(ctx, a, &adminpb.TreeJobRequest{Nonce: k.rng.Uint64() | 1, Source: []byte(path + "/" + name), Folder: []byte(toPath), Name: []byte(toName)})
		})
	}
	return err
}

// order has the leader clone, remove, save or restore a tree.
func (k *shuffler) order(ctx context.Context, a adminpb.AdminClient, job *adminpb.TreeJobRequest) (err error) {
	switch n := k.rng.IntN(8); {
	case n < 3:
		job.Kind = adminpb.TreeJobRequest_CLONE
		_, err = a.StartTreeJob(ctx, job)
	case n < 6:
		job.Kind, job.Source = adminpb.TreeJobRequest_REMOVE, nil
		_, err = a.StartTreeJob(ctx, job)
	case k.snapshot == 0:
		var s *adminpb.Snapshot
		s, err = a.CreateSnapshot(ctx, &adminpb.CreateSnapshotRequest{Name: "shuffled", Nonce: 1})
		k.snapshot = s.GetNumber()
	default:
		stream, err := a.Restore(ctx, &adminpb.RestoreRequest{Target: &adminpb.Target{Path: []byte(shuffledTop)}, From: k.snapshot})
		for err == nil {
			_, err = stream.Recv()
		}
	}
	return err
}

// removeSnapshots lets the removed folders go that protect old versions. A restore that still runs refuses that.
func (r *run) removeSnapshots() error {
	return r.cluster.ask(func(ctx context.Context, a adminpb.AdminClient) error {
		reply, err := a.Snapshots(ctx, &adminpb.SnapshotsRequest{})
		for _, s := range reply.GetSnapshots() {
			_, refusal := a.RemoveSnapshot(ctx, &adminpb.RemoveSnapshotRequest{Number: s.Number})
			err = cmp.Or(err, refusal, errors.New("a snapshot was left"))
		}
		return err
	})
}

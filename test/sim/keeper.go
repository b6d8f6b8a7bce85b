package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/client"
	"dfs/proto/adminpb"
)

// keeper takes, reads and removes snapshots, and fills a quota, while the faults happen. Its folder has a trash.
type keeper struct {
	*run
	rng      *rand.Rand
	fs       *client.FS
	folder   dfs.Ino
	sessions atomic.Int32
	kept     map[string][]byte // by snapshot: what keptFile has in it
}

const (
	keptFolder = "/kept"
	keptFile   = keptFolder + "/file"
	keptBytes  = 300_000 // the quota
)

// newKeeper makes the folder, before the faults begin.
func (r *run) newKeeper() *keeper {
	k := &keeper{run: r, rng: r.fork(15), kept: map[string][]byte{}}
	var err error
	if k.fs, err = r.cluster.dial("keeper", func() { k.sessions.Add(1) }); err != nil {
		r.failf("keeper: %v", err)
		return nil
	}
	r.cluster.until("folder with trash and quota", bootTimeout, askEvery, func() error {
		dir, err := k.fs.MkdirAll(context.Background(), root, keptFolder, 0o755)
		if k.folder = dir.Ino; err == nil {
			_, err = k.quota()
		}
		return errors.Join(err, r.cluster.ask(func(ctx context.Context, a adminpb.AdminClient) error {
			_, err := a.SetTrash(ctx, &adminpb.SetTrashRequest{Ino: uint64(k.folder), Rule: &adminpb.TrashRule{KeepSeconds: 5, All: true}})
			return err
		}))
	})
	return k
}

// quota sets the quota, and returns its use.
func (k *keeper) quota() (used int64, err error) {
	err = k.cluster.ask(func(ctx context.Context, a adminpb.AdminClient) error {
		reply, err := a.SetQuota(ctx, &adminpb.SetQuotaRequest{Kind: adminpb.Quota_FOLDER, Number: uint64(k.folder), BytesMax: new(int64(keptBytes))})
		if used = reply.GetQuota().GetBytes(); err == nil && !reply.Ready {
			err = errors.New("the quota is not ready")
		}
		return err
	})
	return used, err
}

// work goes on until the programs end. Any call may fail in a fault, and none may return something wrong.
func (k *keeper) work(until time.Time) {
	for n := 0; time.Now().Before(until) && !k.failed(); n++ {
		switch names := slices.Sorted(maps.Keys(k.kept)); k.rng.IntN(5) {
		case 0, 1:
			k.take(fmt.Sprint("s", n))
		case 2:
			if len(names) > 0 {
				name := names[k.rng.IntN(len(names))]
				delete(k.kept, name)
				k.remove(name)
			}
		case 3:
			k.fill(fmt.Sprint(keptFolder, "/fill", n%3))
		case 4:
			_ = k.compare()
		}
		time.Sleep(time.Duration(k.rng.IntN(2000)) * time.Millisecond)
	}
}

// take replaces the file, and takes a snapshot of the folder or of the whole file system.
func (k *keeper) take(name string) {
	ctx, data := context.Background(), bytes.Repeat([]byte(name), 1+k.rng.IntN(5000))
	for i := range 3 {
		_ = k.fs.Unlink(ctx, root, k.folder, fmt.Sprint("fill", i))
	}
	if k.fs.WriteFile(ctx, root, keptFile, data, 0o644) != nil {
		return
	}
	req := &adminpb.CreateFolderSnapshotRequest{Folder: uint64(dfs.RootIno), Snapshot: &adminpb.CreateSnapshotRequest{Name: name, Nonce: 1}}
	if len(data)/len(name)%2 == 0 {
		req.Folder = uint64(k.folder)
	}
	if k.cluster.ask(func(ctx context.Context, a adminpb.AdminClient) error {
		_, err := a.CreateFolderSnapshot(ctx, req)
		return err
	}) == nil {
		k.kept[name] = data
	}
}

// remove tries to remove a snapshot.
func (k *keeper) remove(name string) {
	_ = k.cluster.ask(func(ctx context.Context, a adminpb.AdminClient) error {
		list, err := a.Snapshots(ctx, &adminpb.SnapshotsRequest{Target: &adminpb.Target{Folder: uint64(k.folder)}})
		if i := slices.IndexFunc(list.GetSnapshots(), func(s *adminpb.Snapshot) bool { return s.Name == name }); i >= 0 {
			_, err = a.RemoveSnapshot(ctx, &adminpb.RemoveSnapshotRequest{Number: list.Snapshots[i].Number})
		}
		return err
	})
}

// fill writes more than the quota allows.
func (k *keeper) fill(path string) {
	if err := k.fs.WriteFile(context.Background(), root, path, make([]byte, keptBytes+1), 0o644); err == nil {
		k.failf("%s is larger than its quota", path)
	}
	// A mount whose session has ended writes its bytes again, without a grant.
	if used, err := k.quota(); err == nil && used > keptBytes && k.sessions.Load() == 1 {
		k.failf("%d bytes in a quota of %d", used, keptBytes)
	}
}

// compare reads the file in each snapshot.
func (k *keeper) compare() (failure error) {
	for name, want := range k.kept {
		got, err := k.fs.ReadFile(context.Background(), root, keptFolder+"/.snapshots/"+name+"/file")
		if errors.Is(err, dfs.ENOENT) || errors.Is(err, dfs.ESTALE) || err == nil && !bytes.Equal(got, want) {
			k.failf("snapshot %s has %d bytes, want %d: %v", name, len(got), len(want), err)
		}
		failure = errors.Join(failure, err)
	}
	return failure
}

// end reads all snapshots of the healed cluster, and removes them with the trash. So nothing may be left of them.
func (k *keeper) end() {
	if !k.failed() && k.cluster.until("readable snapshots", healTimeout, askEvery, k.compare) {
		k.cluster.removeHistory(k.folder)
	}
	_ = k.fs.Close() // it may report writes that a fault has lost
}

// removeHistory removes all snapshots that have a folder, and empties the trash.
func (c *cluster) removeHistory(folder dfs.Ino) {
	c.until("removal of all snapshots", healTimeout, askEvery, func() error {
		return c.ask(func(ctx context.Context, a adminpb.AdminClient) error {
			list, err := a.Snapshots(ctx, &adminpb.SnapshotsRequest{Target: &adminpb.Target{Folder: uint64(folder)}})
			for _, s := range list.GetSnapshots() {
				_, rerr := a.RemoveSnapshot(ctx, &adminpb.RemoveSnapshotRequest{Number: s.Number})
				err = errors.Join(err, rerr)
			}
			_, ferr := a.FreeSpace(ctx, &adminpb.FreeSpaceRequest{})
			return errors.Join(err, ferr)
		})
	})
}

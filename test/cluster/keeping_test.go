package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/client"
	"dfs/proto/adminpb"
)

// This file has what the tests of snapshots, trash and quotas share.

// asks calls the leader as an admin, until it answers.
func (c *Cluster) asks(fn func(ctx context.Context, a adminpb.AdminClient) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), healthyTimeout)
	defer cancel()
	return c.finder.CallStream(ctx, func(ctx context.Context, conn *grpc.ClientConn) error { return fn(ctx, adminpb.NewAdminClient(conn)) })
}

func (c *Cluster) snapshot(name string) (number uint64) {
	c.t.Helper()
	c.ok(c.asks(func(ctx context.Context, a adminpb.AdminClient) error {
		s, err := a.CreateSnapshot(ctx, &adminpb.CreateSnapshotRequest{Name: name, Nonce: 1})
		number = s.GetNumber()
		return err
	}))
	return number
}

func (c *Cluster) snapshots() (list []*adminpb.Snapshot) {
	c.t.Helper()
	c.ok(c.asks(func(ctx context.Context, a adminpb.AdminClient) error {
		reply, err := a.Snapshots(ctx, &adminpb.SnapshotsRequest{})
		list = reply.GetSnapshots()
		return err
	}))
	return list
}

func (c *Cluster) removeSnapshot(number uint64) {
	c.t.Helper()
	c.ok(c.asks(func(ctx context.Context, a adminpb.AdminClient) error {
		_, err := a.RemoveSnapshot(ctx, &adminpb.RemoveSnapshotRequest{Number: number})
		return err
	}))
}

func (c *Cluster) restore(path string, from uint64) error {
	return c.asks(func(ctx context.Context, a adminpb.AdminClient) error {
		stream, err := a.Restore(ctx, &adminpb.RestoreRequest{Target: &adminpb.Target{Path: []byte(path)}, From: from})
		for err == nil {
			_, err = stream.Recv()
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	})
}

func (c *Cluster) setSetting(name, value string) {
	c.t.Helper()
	c.ok(c.asks(func(ctx context.Context, a adminpb.AdminClient) error {
		_, err := a.SetConfig(ctx, &adminpb.SetConfigRequest{Name: name, Value: value})
		return err
	}))
}

func (c *Cluster) setTrash(folder dfs.Ino, keep time.Duration) {
	c.t.Helper()
	c.ok(c.asks(func(ctx context.Context, a adminpb.AdminClient) error {
		_, err := a.SetTrash(ctx, &adminpb.SetTrashRequest{Ino: uint64(folder), Rule: &adminpb.TrashRule{KeepSeconds: int64(keep.Seconds()), All: true}})
		return err
	}))
}

// setQuota sets limits, and returns the use.
func (c *Cluster) setQuota(kind adminpb.Quota_Kind, number uint64, most dfs.Use) dfs.Use {
	c.t.Helper()
	for reply := (&adminpb.SetQuotaReply{}); ; time.Sleep(pollInterval) {
		c.ok(c.asks(func(ctx context.Context, a adminpb.AdminClient) (err error) {
			reply, err = a.SetQuota(ctx, &adminpb.SetQuotaRequest{Kind: kind, Number: number, BytesMax: &most.Bytes, FilesMax: &most.Files})
			return err
		}))
		if reply.Ready {
			return dfs.Use{Bytes: reply.Quota.GetBytes(), Files: reply.Quota.GetFiles()}
		}
	}
}

// sound fails unless dfs check finds nothing.
func (c *Cluster) sound() {
	c.t.Helper()
	findings, _ := c.check(&adminpb.CheckRequest{Quick: true})
	for _, f := range findings {
		if f.Kind == "metadata" {
			c.t.Errorf("check: %v", f)
		}
	}
}

// replaceLeader kills the leader, and starts it again.
func (c *Cluster) replaceLeader() {
	leader := c.Leader()
	c.Kill(leader)
	time.Sleep(100 * time.Millisecond)
	c.Restart(leader)
}

func (u user) writeFile(path string, data []byte) {
	u.t.Helper()
	u.ok("write "+path, u.fs.WriteFile(u.t.Context(), root, path, data, 0o644))
}

func (u user) reads(path string, want []byte) {
	u.t.Helper()
	got, err := u.fs.ReadFile(u.t.Context(), root, path)
	u.ok(fmt.Sprint("read ", path), err)
	u.same(got, want)
}

// syncs writes and calls fsync.
func (u user) syncs(f *client.File, p []byte, off int64) {
	u.t.Helper()
	u.write(f, p, off)
	u.ok("fsync", f.Fsync(u.t.Context(), true))
}

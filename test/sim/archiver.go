package sim

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/client"
	"dfs/proto/adminpb"
)

// archiver keeps large files below a rule that moves them to a second class of servers after a second. Its bursts of writes
// open several chunks at once. It runs on the host of the first client, and shares that one's faults.
type archiver struct {
	*run
	rng    *rand.Rand
	policy string
	files  []*archived
	lanes  uint64 // that its clients have opened beside their first ones
}

// archived is a file whose pages each have a version from synced to written.
type archived struct {
	path            string
	synced, written []uint32
}

const (
	coldClass    = "hdd"
	coldServers  = 4
	archiveTop   = "/archive"
	archiveClone = archiveTop + "/clone" // of the last file, which is never written again
	burstPages   = 1 << 20 / dfs.PageBytes
)

func (f *archived) page(n int, version uint32) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint64(nil, uint64(len(f.synced))<<48|uint64(n)<<32|uint64(version)), dfs.PageBytes/8)
}

// write gives pages their next versions.
func (f *archived) write(ctx context.Context, fs *client.FS, from, to int) error {
	h, err := fs.OpenPath(ctx, root, f.path, uint32(os.O_WRONLY|os.O_CREATE), 0o644)
	if err != nil {
		return err
	}
	defer h.Release()
	for at := from; at < to; at += burstPages {
		data := make([]byte, 0, burstPages*dfs.PageBytes)
		for n := at; n < min(to, at+burstPages); n++ {
			f.written[n]++
			data = append(data, f.page(n, f.written[n])...)
		}
		if n, err := h.Write(ctx, data, int64(at)*dfs.PageBytes); n < len(data) {
			return errors.Join(err, errors.New("short write"))
		}
	}
	if err = h.Fsync(ctx, true); err == nil {
		copy(f.synced[from:to], f.written[from:to])
	}
	return err
}

// compare reads a file by some path.
func (k *archiver) compare(ctx context.Context, fs *client.FS, f *archived, path string) error {
	data, err := fs.ReadFile(ctx, root, path)
	if err != nil {
		return err
	} else if len(data) != len(f.synced)*dfs.PageBytes {
		k.failf("%s has %d bytes", path, len(data))
		return nil
	}
	for n, page := range slices.Collect(slices.Chunk(data, dfs.PageBytes)) {
		if v := binary.BigEndian.Uint32(page[4:]); v < f.synced[n] || v > f.written[n] || !bytes.Equal(page, f.page(n, v)) {
			k.failf("page %d of %s begins with %x, want a version from %d to %d", n, path, page[:8], f.synced[n], f.written[n])
			break
		}
	}
	return nil
}

// begin starts the servers of the class and writes the files, before the faults begin.
func (k *archiver) begin() {
	c, ctx := k.cluster, context.Background()
	k.rng = k.fork(30)
	k.policy = layouts[k.rng.IntN(2)] + ",on=" + coldClass
	for range coldServers {
		c.start(c.newServerOf(coldClass))
	}
	for i, pages := range []int{6 * burstPages, burstPages + 1, burstPages + 2, burstPages + 3} {
		k.files = append(k.files, &archived{fmt.Sprint(archiveTop, "/f", i), make([]uint32, pages), make([]uint32, pages)})
	}
	c.until("second class", bootTimeout, pollInterval, c.healthy)
	k.withClient("files to age", func(fs *client.FS) error {
		_, err := fs.MkdirAll(ctx, root, archiveTop, 0o755)
		for _, f := range k.files {
			err = errors.Join(err, f.write(ctx, fs, 0, len(f.synced)))
		}
		return err
	})
	k.withClient("clone to age", func(fs *client.FS) error {
		return c.ask(func(ctx context.Context, a adminpb.AdminClient) error {
			_, err := a.StartTreeJob(ctx, &adminpb.TreeJobRequest{
				Kind: adminpb.TreeJobRequest_CLONE, Nonce: 1 << 41, Source: []byte(k.cloned().path), Folder: []byte(archiveTop), Name: []byte("clone"),
			})
			return errors.Join(err, k.compare(ctx, fs, k.cloned(), archiveClone))
		})
	})
}

func (k *archiver) cloned() *archived { return k.files[len(k.files)-1] }

// withClient repeats fn until it succeeds, with a client that has cached nothing.
func (k *archiver) withClient(what string, fn func(*client.FS) error) {
	fs, err := k.cluster.dial("archiver", func() {})
	if err == nil {
		k.cluster.until(what, bootTimeout, askEvery, func() error { return fn(fs) })
		err = fs.Close()
	}
	if err != nil {
		k.failf("%s: %v", what, err)
	}
}

// setRule also interrupts the moves that are under way, and has the leader look again in a second.
func (k *archiver) setRule() error {
	return k.cluster.call(askTimeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		top, err := adminpb.NewAdminClient(conn).Where(ctx, &adminpb.WhereRequest{Path: archiveTop})
		if err == nil {
			_, err = adminpb.NewClassesClient(conn).SetAging(ctx, &adminpb.SetAgingRequest{Folder: top.Ino, Policy: k.policy, AfterSeconds: 1})
		}
		return err
	})
}

// work has moves and writes begin just before each fault. Any call may fail, and none may return something wrong.
func (k *archiver) work() {
	var fs *client.FS
	var owner *program
	leave := func() {
		if old := fs; old != nil {
			k.lanes += old.Stats().Append.Lanes
			k.dying.Go(func() { _ = old.Close() }) // its host may be dead
		}
	}
	defer leave()
	for _, f := range k.faults {
		at := k.began.Add(f.at - time.Duration(k.rng.Int64N(int64(8*k.lag+time.Millisecond))))
		if time.Sleep(time.Until(at) - time.Second); k.failed() || time.Since(k.began) > k.length {
			return
		}
		_ = k.setRule()
		k.mu.Lock()
		p, host := k.programs[0], k.hostOf(0)
		k.mu.Unlock()
		if p != nil && p != owner {
			leave()
			owner = p
			fs, _ = k.cluster.dialUntil(p.ctx, host, func() {})
		}
		if time.Sleep(time.Until(at)); p == nil || fs == nil {
			continue
		}
		file := k.files[max(k.rng.IntN(len(k.files))-1, 0)]
		from := k.rng.IntN(burstPages)
		_ = file.write(p.ctx, fs, from, max(from+1, len(file.synced)-k.rng.IntN(burstPages)))
		file = k.files[k.rng.IntN(len(k.files))]
		_ = k.compare(p.ctx, fs, file, file.path)
	}
}

// end wants all bytes right, on the second class, and shared with the clone.
func (k *archiver) end() {
	c, ctx := k.cluster, context.Background()
	enough := k.heeded()
	c.until("aging rule", healTimeout, lookInterval, func() error {
		err := k.setRule()
		if err != nil && len(c.serversOf(coldClass)) < coldServers { // they were drained before the first rule
			k.mu.Lock()
			defer k.mu.Unlock()
			c.start(c.newServerOf(coldClass))
		}
		return err
	})
	c.until("aged files", bootTimeout, lookInterval, func() error {
		clone, err := k.coldPlaces(archiveClone)
		for _, f := range k.files {
			places, fileErr := k.coldPlaces(f.path)
			if err = errors.Join(err, fileErr); err == nil && f == k.cloned() && places != clone {
				k.failf("the clone lies in %s, and its source in %s", clone, places)
			}
		}
		return errors.Join(err, enough())
	})
	k.withClient("reading of aged files", func(fs *client.FS) error {
		err := k.compare(ctx, fs, k.cloned(), archiveClone)
		for _, f := range k.files {
			err = errors.Join(err, k.compare(ctx, fs, f, f.path))
		}
		return err
	})
}

// coldPlaces lists the records of a file that has aged.
func (k *archiver) coldPlaces(path string) (places string, err error) {
	err = k.cluster.ask(func(ctx context.Context, a adminpb.AdminClient) error {
		r, err := a.Where(ctx, &adminpb.WhereRequest{Path: path})
		for _, e := range r.GetExtents() {
			if places += fmt.Sprint(dfs.ChunkID(e.Chunk), "@", e.Record, " "); dfs.Classes(r.Classes).Policy(dfs.ChunkID(e.Chunk).Layout()) != k.policy {
				return fmt.Errorf("%s has bytes in %v", path, dfs.ChunkID(e.Chunk).Layout())
			}
		}
		return err
	})
	return places, err
}

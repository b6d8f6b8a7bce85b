package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/client"
	"dfs/proto/adminpb"
)

// witness is a user of a cluster on a bad day. In each round one mount writes, syncs and renames a file, and another one
// compares it and moves it to the trash. The witness knows how long programs stand still, and which history must be there.
type witness struct {
	*run
	writer, reader *client.FS
	folder         dfs.Ino
	last           atomic.Int64 // when the last round has ended
	streams        atomic.Bool  // some files are so large that the chunk servers pass them on to each other

	trashed   map[string]int    // sizes by name
	snapshots map[uint64]string // names by number, of all that the schedule has made
}

const (
	writerHost, readerHost = "writing-mount", "reading-mount"

	witnessFolder = "/rounds"
	oldFile       = witnessFolder + "/old" // each snapshot has it
	roundEvery    = 500 * time.Millisecond
	roundBytes    = 40 << 10
	streamBytes   = 5 << 20
	streamEvery   = 10 // rounds
	trashKeep     = 30 * 24 * time.Hour
)

func bytesOf(name string, size int) []byte { return bytes.Repeat([]byte(name), size/len(name)) }

// begin mounts, and turns the trash and the schedule of snapshots on.
func (w *witness) begin() (err error) {
	ctx := context.Background()
	w.trashed, w.snapshots = map[string]int{}, map[uint64]string{}
	if w.writer, err = w.cluster.dial(writerHost, func() {}); err != nil {
		return err
	}
	if w.reader, err = w.cluster.dial(readerHost, func() {}); err != nil {
		return err
	}
	dir, err := w.writer.MkdirAll(ctx, root, witnessFolder, 0o755)
	if err = errors.Join(err, w.writer.WriteFile(ctx, root, oldFile, bytesOf(oldFile, roundBytes), 0o644), w.writer.Sync(ctx)); err != nil {
		return err
	}
	w.folder = dir.Ino
	w.last.Store(time.Now().UnixNano())
	return errors.Join(w.schedule("10s"), w.cluster.ask(func(ctx context.Context, a adminpb.AdminClient) error {
		_, err := a.SetTrash(ctx, &adminpb.SetTrashRequest{Ino: uint64(w.folder), Rule: &adminpb.TrashRule{KeepSeconds: int64(trashKeep.Seconds()), All: true}})
		return err
	}))
}

func (w *witness) schedule(every string) error {
	return w.cluster.ask(func(ctx context.Context, a adminpb.AdminClient) error {
		_, err := a.SetConfig(ctx, &adminpb.SetConfigRequest{Name: "snapshot-every", Value: every})
		return err
	})
}

// work makes rounds until the programs end, and unmounts.
func (w *witness) work() {
	for n := 0; !w.over.Load() && !w.failed(); n++ {
		size := roundBytes
		if w.streams.Load() && n%streamEvery == 0 {
			size = streamBytes
		}
		if err := w.round(fmt.Sprint("round-", n), size); err != nil {
			w.logger.Info("a round has failed", "round", n, "err", err)
		} else {
			w.last.Store(time.Now().UnixNano())
		}
		time.Sleep(roundEvery)
	}
	for _, fs := range []*client.FS{w.writer, w.reader} {
		if fs != nil {
			_ = fs.Close() // it may report unsynced writes that a fault has lost
		}
	}
}

func (w *witness) round(name string, size int) error {
	ctx, want := context.Background(), bytesOf(name, size)
	// The symlink makes a request to the leader, and its entry in the log, larger than a packet.
	if _, err := w.writer.Symlink(ctx, root, w.folder, name+".link", strings.Repeat("x", 2*mtu)); err != nil {
		return err
	}
	if err := w.writer.WriteFile(ctx, root, witnessFolder+"/"+name+".new", want, 0o644); err != nil {
		return err
	}
	if err := errors.Join(w.writer.Rename(ctx, root, w.folder, name+".new", w.folder, name, 0), w.writer.Sync(ctx)); err != nil {
		return err
	}
	if err := w.compare(w.reader, witnessFolder+"/"+name, want); err != nil {
		return err
	}
	if _, err := w.reader.ReadDir(ctx, root, w.folder, 0, 50, true); err != nil { // a large reply
		return err
	}
	if err := errors.Join(w.reader.Unlink(ctx, root, w.folder, name), w.reader.Sync(ctx)); err != nil {
		return err
	}
	w.trashed[name] = size
	return nil
}

// compare fails the run if a file is missing or wrong. Any other error proves nothing.
func (w *witness) compare(fs *client.FS, path string, want []byte) error {
	got, err := fs.ReadFile(context.Background(), root, path)
	if errors.Is(err, dfs.ENOENT) || err == nil && !bytes.Equal(got, want) {
		w.failf("%s is lost: it has %d bytes, want %d: %v", path, len(got), len(want), err)
	}
	return err
}

// standstill returns for how long no round has ended.
func (w *witness) standstill() time.Duration { return time.Since(time.Unix(0, w.last.Load())) }

// listSnapshots notes new snapshots, and fails the run if one is gone. The schedule keeps all for a day.
func (w *witness) listSnapshots(ctx context.Context, a adminpb.AdminClient) error {
	list, err := a.Snapshots(ctx, &adminpb.SnapshotsRequest{})
	if err != nil {
		return err
	}
	for number, name := range w.snapshots {
		if !slices.ContainsFunc(list.Snapshots, func(s *adminpb.Snapshot) bool { return s.Number == number }) {
			w.failf("snapshot %s is lost", name)
		}
	}
	for _, s := range list.Snapshots {
		w.snapshots[s.Number] = s.Name
	}
	return nil
}

// end reads all history of the healed cluster by a new mount. Then it removes the history, so nothing may be left of it.
func (w *witness) end() {
	c := w.cluster
	fs, err := c.dial("historian", func() {})
	if err != nil {
		w.failf("no mount for the history: %v", err)
		return
	}
	err = errors.Join(w.schedule("0s"), c.ask(w.listSnapshots))
	for name, size := range w.trashed {
		err = errors.Join(err, w.compare(fs, witnessFolder+"/.trash/"+name, bytesOf(name, size)))
	}
	for _, name := range w.snapshots {
		err = errors.Join(err, w.compare(fs, "/.snapshots/"+name+oldFile, bytesOf(oldFile, roundBytes)))
	}
	if err = errors.Join(err, fs.Close()); err != nil || len(w.trashed) == 0 || len(w.snapshots) == 0 {
		w.failf("the history, with %d files in the trash and %d snapshots: %v", len(w.trashed), len(w.snapshots), err)
	}
	c.removeHistory(w.folder)
}

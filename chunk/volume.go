package chunk

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	iofs "io/fs"
	"os"
	"path"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"dfs"
	"dfs/internal/disk"
)

const (
	lockName   = "lock"
	chunksName = "chunks" // the folder of the shards
	shards     = 256      // folders over which the fragment files are spread
)

// volume is one data folder.
type volume struct {
	fs      *disk.Watch
	dir     string
	index   uint16   // in Store.volumes
	id      identity // the cluster changes once, under Store.mu
	reserve uint64   // bytes that appends leave free
	lock    io.Closer
	opened  time.Time
	total   atomic.Uint64
	unused  atomic.Uint64 // bytes that the file system keeps back
	free    atomic.Int64  // bytes at the last look, minus those appended since
	failed  atomic.Bool   // the free space could not be read
	frozen  atomic.Bool   // a write failed
	hung    atomic.Bool   // the disk does not answer, so nothing is asked of it
	suspect atomic.Bool   // a write failed, and the next look tries another one
	since   atomic.Int64  // Unix nanoseconds when the disk stopped to work; 0: it works
	broken  atomic.Bool   // it could not be read at Open, or GiveUp gave it up: it stays out of use until the next Open

	stamp    uint64      // the last one that restamp has written; 0: none
	replaced atomic.Bool // the folder lacks it

	refusals refusals
	direct   directWrites
	backlogs atomic.Int64 // bytes in the backlogs of its fragments
}

// openVolume locks a folder and reads its identity. ok is false if the folder is new. It changes nothing
// but the lock file.
func openVolume(fs *disk.Watch, dir string) (v *volume, ok bool, err error) {
	if err := fs.MkdirAll(dir); err != nil && !(errors.Is(err, syscall.EROFS) && Formatted(fs, dir)) {
		return nil, false, absentIfDenied(dir, err)
	}
	list, err := fs.ReadDir(dir)
	if err != nil {
		return nil, false, err
	}
	if name := foreign(list); name != "" {
		return nil, false, fmt.Errorf("data folder %s has %q in it but no %s: it is not of a chunk server; give an empty folder", dir, name, identityName)
	}
	lock, err := fs.Lock(path.Join(dir, lockName))
	if err != nil {
		if errors.Is(err, disk.ErrLocked) {
			return nil, false, fmt.Errorf("data folder %s is in use: %w", dir, err)
		}
		if !slices.ContainsFunc(list, func(e disk.Entry) bool { return e.Name == identityName }) {
			err = absentIfDenied(dir, err)
		}
		return nil, false, err
	}
	v = &volume{fs: fs, dir: dir, lock: lock, opened: time.Now()}
	id, err := disk.LoadSpared(fs, path.Join(dir, identityName), func(b []byte) (*identity, error) {
		id, err := decodeIdentity(b)
		return &id, err
	})
	if err != nil {
		lock.Close()
		return nil, false, err
	}
	if id != nil {
		v.id = *id
	}
	return v, id != nil, nil
}

// absentIfDenied explains an error of a folder without data. An empty mount point belongs to root, as does a new disk.
func absentIfDenied(dir string, err error) error {
	if errors.Is(err, iofs.ErrPermission) {
		return fmt.Errorf("data folder %s: %w: %w; for a new disk, run 'dfs setup disk replace %[1]s'", dir, errAbsent, err)
	}
	return err
}

// Formatted reports whether a folder is, or may be, the data folder of a server.
func Formatted(fs disk.FS, dir string) bool {
	_, err := fs.Stat(path.Join(dir, identityName))
	return !errors.Is(err, iofs.ErrNotExist)
}

// foreign returns the name of a file that shows that a folder without an identity is not empty. It ignores
// what an interrupted format leaves behind, and ext4's lost+found.
func foreign(list []disk.Entry) string {
	name := ""
	for _, e := range list {
		switch e.Name {
		case identityName:
			return ""
		case lockName, probeName, stampName, identityName + ".tmp", identityName + disk.SpareSuffix, "lost+found":
		default:
			name = e.Name
		}
	}
	return name
}

// format writes the identity of a new folder, or of one that has joined a cluster.
func (v *volume) format(id identity) error {
	if err := disk.MkdirSync(v.fs, v.dir); err != nil {
		return fmt.Errorf("format data folder %s: %w", v.dir, err)
	}
	if err := v.writeIdentity(id); err != nil {
		return fmt.Errorf("format data folder %s: %w", v.dir, err)
	}
	v.id = id
	return nil
}

func (v *volume) writeIdentity(id identity) error {
	return disk.WriteSpared(v.fs, path.Join(v.dir, identityName), encodeIdentity(id))
}

// makeShards makes the folders of fragments and syncs their names, so that an append syncs only the
// folder of its file. If a crash interrupts the first format, the next start makes the missing ones.
func (v *volume) makeShards() error {
	root := path.Join(v.dir, chunksName)
	list, err := v.fs.ReadDir(root)
	if err == nil && len(list) >= shards {
		return nil
	}
	for i := range shards {
		if err := v.fs.MkdirAll(path.Join(root, fmt.Sprintf("%02x", i))); err != nil {
			return err
		}
	}
	if err := v.fs.SyncDir(root); err != nil {
		return err
	}
	return v.fs.SyncDir(v.dir)
}

// Touch reads and writes a data folder, and reports whether Open could use it. It leaves a new folder alone.
func Touch(fs disk.FS, dir string) bool {
	if !Formatted(fs, dir) {
		return true
	}
	err := (&volume{fs: disk.NewWatch(fs), dir: dir}).try()
	return err == nil || errors.Is(err, syscall.EROFS)
}

// noteReadOnly freezes a volume whose disk is mounted read-only. It still serves its fragments, which may be the last ones.
func (v *volume) noteReadOnly() (is bool) {
	f, err := v.fs.OpenFile(path.Join(v.dir, lockName), os.O_RDWR)
	if err == nil {
		f.Close()
	}
	if is = errors.Is(err, syscall.EROFS); is {
		v.suspect.Store(true)
		v.frozen.Store(true)
	}
	return is
}

// look reads the free space. If a write has failed, it also tries to write.
func (v *volume) look() error {
	total, free, err := v.fs.Usage(v.dir)
	var unused uint64
	if err == nil {
		unused, err = v.fs.Reserved(v.dir)
	}
	v.failed.Store(err != nil)
	if err != nil {
		return err
	}
	if v.suspect.Load() {
		err := v.try()
		v.frozen.Store(err != nil)
		if err != nil {
			return err
		}
		v.suspect.Store(false)
	}
	v.total.Store(total)
	v.unused.Store(unused)
	v.free.Store(int64(min(free, 1<<62)))
	return nil
}

// try writes and syncs a small file, and reads it back from the disk. A full disk is no error.
func (v *volume) try() error {
	f, err := v.fs.OpenFile(path.Join(v.dir, probeName), os.O_RDWR|os.O_CREATE)
	if err == nil {
		defer f.Close()
		if _, err = f.WriteAt(zeros[:dfs.PageBytes], 0); err == nil {
			err = f.Sync()
		}
		if err == nil {
			err = readBack(f, zeros[:dfs.PageBytes])
		}
	}
	if isNoSpace(err) {
		return nil
	}
	return err
}

// readBack checks that the disk returns the first bytes of a synced file. Some disks take each write, and fail each read.
func readBack(f disk.File, want []byte) error {
	_, _ = f.Evict() // if pages stay, checking them is better than no check
	got := make([]byte, len(want))
	if _, err := f.ReadAt(got, 0); err != nil || bytes.Equal(got, want) {
		return err
	}
	return fmt.Errorf("the disk returns other bytes than it has got: %w", syscall.EIO)
}

// suspectAfter has the next look try the disk, if the error of a write may concern the whole disk.
func (v *volume) suspectAfter(err error) {
	if unreadable(err) || errors.Is(err, os.ErrPermission) {
		v.suspect.Store(true)
	}
}

// spare returns how many bytes can be appended.
func (v *volume) spare() int64 { return v.free.Load() - int64(v.reserve) }

// reserved returns the bytes that are neither used nor available.
func (v *volume) reserved() uint64 {
	return v.unused.Load() + min(uint64(max(v.free.Load(), 0)), v.reserve)
}

// works reports whether the disk can take new chunks.
func (v *volume) works() bool { return v.reads() && !v.frozen.Load() && !v.broken.Load() }

// reads reports whether the disk can be read.
func (v *volume) reads() bool { return !v.failed.Load() && !v.hung.Load() && !v.replaced.Load() }

// take reserves n bytes for an append, or fails with ENOSPC.
func (v *volume) take(n int64) error {
	if v.spare() < n {
		return fmt.Errorf("disk %s has %d bytes free, %d are kept in reserve: %w", v.dir, max(v.free.Load(), 0), v.reserve, dfs.ENOSPC)
	}
	v.free.Add(-n)
	return nil
}

func (v *volume) shardPath(id dfs.ChunkID) string {
	return path.Join(v.dir, chunksName, shardName(id))
}

func (v *volume) fragmentPath(id dfs.ChunkID, fragment uint32) string {
	return path.Join(v.shardPath(id), fragmentName(id, fragment))
}

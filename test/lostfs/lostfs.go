package lostfs

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"syscall"
	"time"

	"dfs/internal/disk"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// unmountTimeout bounds how long an unmount waits for processes with open files.
const unmountTimeout = 30 * time.Second

// Disk is a mounted disk. Its methods are for one goroutine at a time.
type Disk struct {
	dir    string
	mem    *disk.Mem
	server *fuse.Server // nil: not mounted
	lies   atomic.Bool
}

// Mount mounts an empty disk on a folder. It needs root.
func Mount(dir string) (*Disk, error) {
	d := &Disk{dir: dir, mem: disk.NewMem()}
	return d, d.mount()
}

func (d *Disk) mount() error {
	forever := time.Hour // all changes come through the kernel
	server, err := fs.Mount(d.dir, &node{disk: d, mem: d.mem}, &fs.Options{
		EntryTimeout: &forever, AttrTimeout: &forever,
		MountOptions: fuse.MountOptions{
			FsName: "lostfs", Name: "lostfs", DirectMountStrict: true, DisableSplice: true, MaxWrite: 1 << 20,
			AllowOther: true, // daemons run as a user of their own
		},
	})
	if err != nil {
		return fmt.Errorf("mount a disk on %s: %w", d.dir, err)
	}
	d.server = server
	return nil
}

// Cut simulates a loss of power, and mounts the disk again. rng decides which unsynced changes survive; nil: none. All
// processes that used the disk must have ended. With an open file, Cut fails with EBUSY after a while.
func (d *Disk) Cut(rng *rand.Rand) error {
	if err := d.Unmount(); err != nil {
		return err
	}
	d.mem = d.mem.Crash(rng)
	return d.mount()
}

// Fail makes operations fail or take long, until heal or the next Cut.
func (d *Disk) Fail(r disk.Rule) (heal func()) { return d.mem.Fail(r) }

// Lie makes every later fsync succeed without syncing anything.
func (d *Disk) Lie() { d.lies.Store(true) }

// Unmount unmounts the disk, and keeps its contents for Cut. It returns nil if the disk is not mounted.
func (d *Disk) Unmount() error {
	if d.server == nil {
		return nil
	}
	// A killed process may still be closing its files.
	deadline := time.Now().Add(unmountTimeout)
	for {
		err := syscall.Unmount(d.dir, 0)
		if err == nil {
			break
		}
		if err != syscall.EBUSY || time.Now().After(deadline) {
			return fmt.Errorf("unmount %s: %w", d.dir, err)
		}
		time.Sleep(10 * time.Millisecond)
	}
	d.server.Wait()
	d.server = nil
	return nil
}

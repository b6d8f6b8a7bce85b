// Package mounthost serves many mounts in one process.
package mounthost

import (
	"context"
	"errors"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"dfs/client"
)

// Config says where a host keeps its state, and bounds what it uses.
type Config struct {
	Keeper         string // path of the keeper's socket
	Dir            string // outlives both processes, so that the host can mount again
	Memory         int64  // bytes for all mounts; 0 is 1 GiB
	DiskCache      string // a folder for one cache of all mounts; empty: none
	DiskCacheBytes int64  // its bound; 0 is half of the free space
	Logger         *slog.Logger
	Registerer     prometheus.Registerer // may be nil

	// Dial adds masters, keys and volume to cfg, and calls client.Dial.
	Dial func(ctx context.Context, spec Spec, cfg client.Config) (*client.FS, error)
}

// Spec says what to mount where.
type Spec struct {
	ID, Mountpoint, Source string
	ReadOnly               bool
	Options                []string // as those of mount(8)
}

// Mounted is a mount that the host serves.
type Mounted struct {
	Spec
	FS      *client.FS
	Trouble string // empty: there is none
}

// Host serves mounts.
type Host struct{}

// Start returns when the host is ready to take over.
func Start(context.Context, Config) (*Host, error) { return nil, errors.ErrUnsupported }

// Serving is closed when this process serves.
func (h *Host) Serving() <-chan struct{} { return nil }

// Mount mounts.
func (h *Host) Mount(context.Context, Spec) error { return errors.ErrUnsupported }

// Unmount writes back, and unmounts.
func (h *Host) Unmount(context.Context, string) error { return errors.ErrUnsupported }

// Get returns a mount.
func (h *Host) Get(string) (Mounted, bool) { return Mounted{}, false }

// HandOver leaves the mounts to the next process.
func (h *Host) HandOver(context.Context) error { return errors.ErrUnsupported }

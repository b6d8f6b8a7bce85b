package fuse

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"dfs"
	"dfs/client"
	"dfs/fuse/internal/device"
	"dfs/internal/cli/input"
	"dfs/internal/host/mountinfo"
)

// Parameters for the kernel.
const (
	backgroundMax  = 256     // read-ahead and O_DIRECT requests at once
	readAheadBytes = 1 << 20 // of the mount's backing device
	unmountTimeout = 10 * time.Second
)

// ErrBusy says that a program still uses the mount.
var ErrBusy = errors.New("busy: a program has a file or its working folder there")

// Config says what to mount where.
type Config struct {
	FS         *client.FS
	Root       dfs.Ino // inode that the mount shows as its root; 0 is the root of the file system
	Mountpoint string  // an existing folder
	Source     string  // first column of df, by convention the addresses of masters
	ReadOnly   bool
	Restrict   dfs.Restrictions // of the client's session; with SquashRoot the leader checks what root may do
	AllowOther bool             // users other than the mounting one
	// IDMap allows idmapped mounts of this one (Linux 6.12), unless root is squashed. The kernel then names no user in most
	// requests, and the mount has to find callers in /proc: see SeesAllPrograms.
	IDMap      bool
	Options    []string // of the kernel: dev, suid, noexec and their opposites; sync, dirsync, nosymfollow; labels of SELinux
	ReadAhead  int64    // the most bytes that the kernel reads around a page fault, and ahead of a stream; 0: 1 MiB
	Debug      bool     // log each request
	Logger     *slog.Logger
	Registerer prometheus.Registerer // for the counters of requests; may be nil
	Crowd      *Crowd                // for one of many mounts in this process, with Device and State; else nil
	OldKernel  bool                  // do without what Linux 6.9 offers to a takeover; for tests

	// StrictClose has the kernel report each close(2), at the cost of a request. Otherwise the close of a read-only descriptor
	// from before a file's first lock does not end the fcntl locks of its process, as POSIX wants.
	StrictClose bool

	// Replay is folders below the mount's root, such as "/inbox". Programs get inotify events for other clients' changes in them
	// (docs/manual/changes.md). It needs root, State, and a program that calls RunReplayer.
	Replay []string

	// For a mount that outlives its process.
	Device *os.File // from Connect; Mountpoint is then the same as for Connect, without symlinks
	State  *TakeoverState
	Ledger *Ledger // Deprecated: the old name of State.

	// Notify has a process that outlives this one write a message into the connection. It returns
	// when that is done, or when ctx ends. nil: this process writes itself.
	Notify func(ctx context.Context, msg []byte)
	// NotifyMax is the most bytes of a message, which may then have several notifications: see
	// WriteNotifications. 0: a message is one notification of up to 256 bytes.
	NotifyMax int
	// Ustat has the parent of this process, which outlives it, call ustat(2) on a device. It
	// returns when that call has. So umount2(2) waits until everything is written back. nil: only
	// umount(8) does.
	Ustat func(ctx context.Context, device uint32)
}

// Server is one mount. It serves until Unmount or any other program unmounts it.
type Server struct {
	fs         *fileSystem
	fuse       *gofuse.Server
	mountpoint string
	done       chan struct{} // closed when the mount is gone
	unmounting sync.Mutex
}

// Mount mounts, and serves in the background. When it returns without an error, the root has
// answered.
func Mount(ctx context.Context, cfg Config) (*Server, error) {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	cfg.inherit()
	if cfg.Root == 0 {
		cfg.Root = cfg.FS.Root()
	}
	if cfg.State == nil {
		cfg.State = cfg.Ledger
	}
	mountpoint, err := cfg.where()
	if err != nil {
		return nil, fmt.Errorf("mount on %s: %w", cfg.Mountpoint, err)
	}
	again := cfg.State != nil && cfg.State.Mounted()
	var attr dfs.Attr
	if !again { // else the request would wait for the leases of the last process
		if attr, err = cfg.FS.GetAttr(ctx, cfg.Root); err != nil {
			return nil, fmt.Errorf("mount on %s: the root does not answer: %w", mountpoint, err)
		}
		if !attr.IsDir() {
			return nil, fmt.Errorf("mount on %s: inode %d is not a folder", mountpoint, cfg.Root)
		}
	}
	fs := newFileSystem(ctx, cfg, attr)
	srv, err := begin(ctx, fs, mountpoint, cfg)
	if err != nil {
		if again && cfg.State.journal != nil {
			cfg.FS.Abandon() // the next attempt needs the journal as it is, and the open files
			fs.readers.GiveUp()
		}
		if fs.readers.Protocol != nil {
			fs.readers.Release()
		}
		fs.close()
		return nil, err
	}
	s := &Server{fs: fs, fuse: srv, mountpoint: mountpoint, done: make(chan struct{})}
	if m, err := mountinfo.At(mountpoint); m != nil {
		fs.callers.Device = m.Device
		fs.holdUnmounts(&cfg, m.Device)
	} else {
		cfg.Logger.Warn("the mount table lacks this mount, so umount2(2) may return before everything is written back; umount(8) waits", "err", err)
	}
	go func() { // owned by the mount: it ends with it, and Wait waits for it
		defer close(s.done)
		fs.readers.Serve()
		if fs.readers.HasLeft() {
			<-fs.base.Done() // recalls need the connection while the client writes back
			fs.readers.Release()
		} else {
			srv.Serve() // after the readers it finds the connection ended, and closes it
		}
		fs.detached()
		fs.close()
	}()
	if err := srv.WaitMount(); err != nil {
		_ = s.Detach()
		return nil, fmt.Errorf("mount on %s: the first request failed: %w", mountpoint, err)
	}
	fs.noteProtocol(srv.KernelSettings())
	fs.kernel.replays.Start(fs.base)
	if err := setReadAhead(mountpoint, cmp.Or(cfg.ReadAhead, readAheadBytes)); err != nil {
		// Ordinary users and containers may not set it. The mount is only slower then.
		cfg.Logger.Debug("read-ahead stays at the kernel's default", "mountpoint", mountpoint, "err", err)
	}
	return s, nil
}

// where returns the mountpoint as the mount table has it, without symlinks, because an unmount
// needs that. If the mount exists already, Config has it in that form: resolving it would send
// requests to this mount.
func (cfg *Config) where() (string, error) {
	if cfg.Device != nil {
		return cfg.Mountpoint, nil
	}
	mountpoint, err := input.Path(cfg.Mountpoint)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(mountpoint)
}

// begin makes the connection, or takes one over.
func begin(ctx context.Context, fs *fileSystem, mountpoint string, cfg Config) (*gofuse.Server, error) {
	if err := fs.prepareReplay(ctx, &cfg, mountpoint); err != nil {
		return nil, fmt.Errorf("mount on %s: %w", mountpoint, err)
	}
	if cfg.State == nil {
		attaching.Lock()
		defer attaching.Unlock()
		before := devices()
		srv, err := attach(fs, mountpoint, cfg)
		if err == nil {
			fs.attached(srv, newDevice(before))
		}
		return srv, err
	}
	again := cfg.State.Mounted()
	var adopted []client.Adopted
	var files []*client.File
	estate, err := fs.openEstate(ctx)
	if err != nil {
		return nil, fmt.Errorf("mount on %s: %w", mountpoint, err)
	}
	fs.places.keepIn(cfg.State)
	if again {
		if adopted, files, err = fs.adopt(ctx); err != nil {
			return nil, err
		}
	}
	srv, err := attachTo(fs, cfg.Device, cfg.State, mountOptions(cfg))
	if err != nil {
		return nil, fmt.Errorf("mount on %s: %w", mountpoint, err)
	}
	fs.readers.Receipts = estate.Receipts()
	fs.attached(srv, cfg.Device)
	fs.noteProtocol(srv.KernelSettings())
	if again {
		if err := fs.takeOver(ctx, adopted, files, estate); err != nil {
			return nil, fmt.Errorf("mount on %s: %w", mountpoint, err)
		}
		attr, err := cfg.FS.GetAttr(ctx, cfg.Root)
		if errors.Is(err, dfs.ESTALE) || errors.Is(err, dfs.ENOENT) { // it was removed: programs get that error, but umount needs a folder
			attr = dfs.Attr{Ino: cfg.Root, Mode: syscall.S_IFDIR}
		} else if err != nil {
			return nil, fmt.Errorf("mount on %s: the root does not answer: %w", mountpoint, err)
		}
		fs.known.mu.Lock()
		fs.known.root = attr
		fs.known.mu.Unlock()
	}
	return srv, nil
}

// attach calls mount(2) if this process is root, else the helper fusermount3.
func attach(fs *fileSystem, mountpoint string, cfg Config) (*gofuse.Server, error) {
	opts := mountOptions(cfg)
	if os.Geteuid() == 0 {
		direct := *opts
		direct.DirectMountStrict = true
		direct.DirectMountFlags = syscall.MS_NOSUID | syscall.MS_NODEV
		if cfg.ReadOnly {
			direct.DirectMountFlags |= syscall.MS_RDONLY
		}
		srv, err := gofuse.NewServer(&shortNames{fileSystem: fs}, mountpoint, &direct)
		if err == nil || !errors.Is(err, syscall.EPERM) {
			return srv, explain(mountpoint, err)
		}
		// In a container, root may lack CAP_SYS_ADMIN, and the helper may have it.
	}
	if cfg.ReadOnly {
		opts.Options = append(opts.Options, "ro")
	}
	srv, err := gofuse.NewServer(&shortNames{fileSystem: fs}, mountpoint, opts)
	return srv, explain(mountpoint, err)
}

// mountOptions returns the options for go-fuse.
func mountOptions(cfg Config) *gofuse.MountOptions {
	opts := &gofuse.MountOptions{
		AllowOther:    cfg.AllowOther,
		Options:       append([]string{"default_permissions"}, cfg.Options...),
		MaxBackground: backgroundMax,
		MaxWrite:      device.WriteBytes,
		MaxReadAhead:  int(cmp.Or(cfg.ReadAhead, readAheadBytes)),
		FsName:        cfg.Source,
		Name:          "dfs",
		// With splice, go-fuse cannot send a reply of a full MaxWrite through its pipe. It fails
		// and then does what this flag does at once.
		DisableSplice: true,
		EnableLocks:   true,
		Debug:         cfg.Debug,
		Logger:        slog.NewLogLogger(cfg.Logger.Handler(), slog.LevelWarn),
		ExtraCapabilities: gofuse.CAP_READDIRPLUS_AUTO | gofuse.CAP_ASYNC_DIO | gofuse.CAP_ATOMIC_O_TRUNC |
			gofuse.CAP_HANDLE_KILLPRIV_V2 | gofuse.CAP_DIRECT_IO_ALLOW_MMAP |
			gofuse.CAP_DONT_MASK | gofuse.CAP_SETXATTR_EXT | gofuse.CAP_EXPORT_SUPPORT | gofuse.CAP_NO_OPENDIR_SUPPORT,
		// The kernel requests the access ACL and applies it. This package sets and inherits ACLs
		// (FUSE_POSIX_ACL).
		EnableAcl: true,
		// The target of a symlink never changes.
		EnableSymlinkCaching: true,
		// The masters must learn the user of each request to squash root.
		IDMappedMount: cfg.IDMap && cfg.Restrict&dfs.SquashRoot == 0,
		// With it, dfs would count as a stacked file system, and leave room for only one overlay above it.
		DisabledCapabilities: gofuse.CAP_PASSTHROUGH,
		// go-fuse recovers panics. The locks of the handler would stay locked, and stop all
		// programs that need them.
		PanicHandler: fatal{}.Panic,
	}
	if opts.FsName == "" {
		opts.FsName = "dfs"
	}
	return opts
}

// fatal ends the process after a panic, so that another one takes the mount over.
type fatal struct{}

// Panic repeats a panic that go-fuse has recovered.
func (fatal) Panic(cause any) gofuse.Status { panic(cause) }

func explain(mountpoint string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, exec.ErrNotFound):
		return fmt.Errorf("mount on %s: fusermount3 not found: install the package fuse3, or mount as root", mountpoint)
	}
	if derr := unix.Access("/dev/fuse", unix.R_OK|unix.W_OK); derr != nil {
		return fmt.Errorf("mount on %s: /dev/fuse: %w: load the kernel module fuse, make the device's mode 0666, or give it to the container", mountpoint, derr)
	}
	return fmt.Errorf("mount on %s: %w", mountpoint, err)
}

// Wait returns when the mount is gone and its last request has a reply.
func (s *Server) Wait() { <-s.done }

// Done is closed when the mount is gone.
func (s *Server) Done() <-chan struct{} { return s.done }

// Unmount unmounts, and waits for the last request. It fails with ErrBusy if a program still uses
// the mount.
func (s *Server) Unmount() error {
	s.unmounting.Lock()
	defer s.unmounting.Unlock()
	return s.umount(0)
}

// Detach unmounts although programs use the mount: they keep their open files. Wait returns when
// the last one is closed.
func (s *Server) Detach() error {
	s.unmounting.Lock()
	defer s.unmounting.Unlock()
	return s.umount(unix.MNT_DETACH)
}

func (s *Server) umount(flags int) error {
	select {
	case <-s.done:
		return nil // another program has unmounted it
	default:
	}
	s.fs.kernel.replays.Pause()
	s.fs.hold.end()
	err := umount(s.mountpoint, flags)
	if err == nil && flags == 0 {
		select {
		case <-s.done:
		case <-time.After(unmountTimeout):
			return fmt.Errorf("umount %s: requests are still being served after %v", s.mountpoint, unmountTimeout)
		}
	}
	return err
}

// umount calls umount2(2), or the helper if this process may not.
func umount(mountpoint string, flags int) error {
	err := unix.Unmount(mountpoint, flags|unix.UMOUNT_NOFOLLOW)
	if errors.Is(err, unix.EPERM) {
		arg := "-u"
		if flags&unix.MNT_DETACH != 0 {
			arg = "-uz"
		}
		bin, lerr := exec.LookPath("fusermount3")
		if lerr != nil {
			return fmt.Errorf("umount %s: fusermount3 not found: install the package fuse3", mountpoint)
		}
		out, rerr := exec.Command(bin, arg, mountpoint).CombinedOutput()
		switch {
		case rerr == nil:
			return nil
		case strings.Contains(string(out), "busy"):
			err = unix.EBUSY
		default:
			return fmt.Errorf("umount %s: %s", mountpoint, strings.TrimSpace(string(out)))
		}
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, unix.EBUSY):
		return fmt.Errorf("umount %s: %w", mountpoint, ErrBusy)
	}
	return fmt.Errorf("umount %s: %w", mountpoint, err)
}

// Abort is Detach, and ends the connection: all requests that wait for a reply fail.
func Abort(mountpoint string) error {
	err := unix.Unmount(mountpoint, unix.MNT_FORCE|unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	if err == nil {
		return nil
	}
	if m, merr := mountinfo.At(mountpoint); merr == nil && m != nil {
		_, minor, _ := strings.Cut(m.Device, ":")
		err = os.WriteFile(filepath.Join("/sys/fs/fuse/connections", minor, "abort"), []byte("1"), 0)
	}
	return errors.Join(err, Detach(mountpoint))
}

// Unmount unmounts without waiting for the server. It fails with ErrBusy if a program uses the mount.
func Unmount(mountpoint string) error { return umount(mountpoint, 0) }

// Detach unmounts a mount that no process serves.
func Detach(mountpoint string) error { return umount(mountpoint, unix.MNT_DETACH) }

// setReadAhead raises the read-ahead of the mount's backing device: with the 128 KiB of FUSE, each
// large read would be eight requests. The device number comes from the mount table, because a stat
// would send a request to this mount.
func setReadAhead(mountpoint string, bytes int64) error {
	m, err := mountinfo.At(mountpoint)
	if err != nil {
		return err
	}
	if m == nil {
		return fmt.Errorf("%s is not in the mount table", mountpoint)
	}
	return os.WriteFile(filepath.Join("/sys/class/bdi", m.Device, "read_ahead_kb"), []byte(strconv.FormatInt(bytes>>10, 10)), 0)
}

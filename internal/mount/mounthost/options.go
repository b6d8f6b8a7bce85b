package mounthost

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"dfs"
	"dfs/client"
	"dfs/fuse"
	"dfs/internal/cli/input"
)

// Spec says what to mount where.
type Spec struct {
	ID         string
	Mountpoint string // an existing folder
	Source     string // first column of df
	ReadOnly   bool
	Options    []string // as those of mount(8)
}

// ErrSpec says that a Spec can never work.
var ErrSpec = errors.New("cannot mount")

const knownOptions = "ro, noatime, relatime, strictatime, nodiratime, sync, dirsync, dev, suid, noexec, nosymfollow, root-squash, " +
	"op-timeout=TIME, read-ahead=SIZE, notify=FOLDER, and the labels of SELinux"

// Check reports what is wrong with the options.
func (s Spec) Check() error {
	_, _, err := s.configs()
	return err
}

// OnlyReads reports whether the mount is read-only by its own wish.
func (s Spec) OnlyReads() bool {
	_, f, _ := s.configs() // Check reports wrong options
	return f.ReadOnly
}

// configs returns what the options say to the client and to the kernel.
func (s Spec) configs() (c client.Config, f fuse.Config, err error) {
	c.Mountpoint = s.Mountpoint
	f = fuse.Config{Mountpoint: s.Mountpoint, Source: s.Source, ReadOnly: s.ReadOnly, AllowOther: true, IDMap: true}
	for _, list := range s.Options {
		for _, word := range input.Options(list) {
			if err := apply(&c, &f, strings.TrimSpace(word)); err != nil {
				return c, f, fmt.Errorf("%w with the option %q: %w", ErrSpec, word, err)
			}
		}
	}
	if err := f.CheckReplay(); err != nil {
		return c, f, fmt.Errorf("%w: %w", ErrSpec, err)
	}
	if f.ReadOnly {
		c.Restrict |= dfs.ReadOnly
	}
	f.Restrict = c.Restrict
	return c, f, nil
}

func apply(c *client.Config, f *fuse.Config, word string) (err error) {
	name, value, hasValue := input.Pair(word)
	name = strings.ReplaceAll(strings.ToLower(name), "_", "-")
	if hasValue {
		name += "="
	}
	switch name {
	case "", "rw", "defaults", "-netdev", "nofail", "lazytime", "allow-other":
	case "ro":
		f.ReadOnly = true
	case "root-squash":
		c.Restrict |= dfs.SquashRoot
	case "atime", "relatime":
		c.Atime = client.Relatime
	case "noatime":
		c.Atime = client.NoAtime
	case "strictatime":
		c.Atime = client.StrictAtime
	case "diratime", "nodiratime":
		c.NoDirAtime = name == "nodiratime"
	case "dev", "nodev", "suid", "nosuid", "exec", "noexec", "sync", "async", "dirsync", "symfollow", "nosymfollow":
		f.Options = append(f.Options, name)
	case "context=", "fscontext=", "defcontext=", "rootcontext=":
		if _, err := os.Stat("/sys/fs/selinux/enforce"); err == nil { // else the kernel would refuse it
			f.Options = append(f.Options, name+value)
		}
	case "notify=":
		f.Replay = append(f.Replay, value)
	case "op-timeout=":
		if c.OpTimeout, err = time.ParseDuration(strings.ToLower(value)); err != nil || c.OpTimeout <= 0 {
			return errors.New("want a time, for example 60s")
		}
	case "read-ahead=":
		if f.ReadAhead, err = input.Size(value); err != nil || f.ReadAhead < 4<<10 || f.ReadAhead > 64<<20 {
			return errors.New("want 4K to 64M")
		}
	default:
		return errors.New("want one of " + knownOptions)
	}
	return nil
}

// resolved returns the Spec with its mount point as the table of mounts has it. It does not look at the mount point itself,
// because no process may serve that.
func (s Spec) resolved() (Spec, error) {
	if s.ID == "" || !filepath.IsAbs(s.Mountpoint) {
		return s, fmt.Errorf("%w %q on %q: want an id, and a path that begins with /", ErrSpec, s.ID, s.Mountpoint)
	}
	dir, name := filepath.Split(filepath.Clean(s.Mountpoint))
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return s, fmt.Errorf("mount on %s: %w", s.Mountpoint, err)
	}
	s.Mountpoint = filepath.Join(dir, name)
	if _, err := os.Readlink(s.Mountpoint); err == nil {
		return s, fmt.Errorf("%w on %s: it is a symlink; name the folder itself", ErrSpec, s.Mountpoint)
	}
	return s, s.Check()
}

package diskcache

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"syscall"

	"dfs/internal/disk"
)

const lockFile = "lock"

// folderOf returns the cache's own folder. The cache touches nothing else in Config.Dir.
func folderOf(cfg Config) string { return path.Join(cfg.Dir, "dfs-cache-"+cfg.Cluster.String()) }

// load takes the folder, and lists its files. It reads only those of pins.
func (c *Cache) load() (_ io.Closer, err error) {
	fs, dir := c.cfg.FS, c.files.dir
	if err := fs.MkdirAll(dir); err != nil {
		return nil, err
	}
	if fs == disk.OS() {
		if err := checkPrivate(dir); err != nil {
			return nil, err
		}
	}
	lock, err := fs.Lock(path.Join(dir, lockFile))
	if errors.Is(err, disk.ErrLocked) {
		return nil, errors.New("another mount uses this folder: give each mount its own")
	} else if err != nil {
		return nil, err
	}
	_, free, usageErr := fs.Usage(dir)
	list, err := fs.ReadDir(dir)
	if err = cmp.Or(err, usageErr); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	for i, e := range list {
		if n, ok := parseName(e.Name); ok {
			c.measure(n)
			if i+1 < len(list) && list[i+1].Name == e.Name+pinSuffix {
				c.loadPins(n)
			}
		}
	}
	c.mu.Lock()
	c.stats.Limit = cmp.Or(c.cfg.Bytes, (int64(free)+c.stats.Used)/2)
	c.mu.Unlock()
	c.shrink()
	return lock, nil
}

// forgetIfGone forgets all chunks if a program has emptied the folder, or its disk was replaced.
func (c *Cache) forgetIfGone() (gone bool) {
	_, err := c.cfg.FS.Stat(path.Join(c.files.dir, lockFile))
	if !errors.Is(err, os.ErrNotExist) {
		return false
	}
	c.note(err)
	c.ready.Store(false)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.chunks {
		c.forgetLocked(e)
	}
	return true
}

// checkPrivate refuses a folder in which another user could read pages, or put wrong ones.
func checkPrivate(dir string) error {
	own, ownErr := os.Lstat(dir)
	above, err := os.Stat(path.Dir(dir))
	if err = cmp.Or(ownErr, err); err != nil {
		return err
	}
	owner := func(info os.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Uid) }
	if !own.IsDir() || owner(own) != os.Geteuid() || own.Mode().Perm()&0o077 != 0 {
		return fmt.Errorf("%s is open to other users: remove it", dir)
	}
	if owner(above) != os.Geteuid() && owner(above) != 0 || above.Mode().Perm()&0o022 != 0 && above.Mode()&os.ModeSticky == 0 {
		return fmt.Errorf("other users can change %s: give it to the user of the mount, with mode 0700", path.Dir(dir))
	}
	return nil
}

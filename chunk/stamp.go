package chunk

import (
	"encoding/binary"
	"errors"
	iofs "io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"time"

	"dfs/internal/disk"
)

// A store lists its files only at Open. If a data folder is emptied or rolled back afterwards, as by zfs rollback, the store would
// report fragments that it has lost. So it keeps writing the time into each folder, and checks that the last one is still there.

const (
	stampName  = "stamp"
	stampEvery = 5 * time.Second
	stampBytes = 16 // the time, and its complement
)

// restamp checks the stamp of a folder, and writes the next. Errors of the disk are left to probe.
func (s *Store) restamp(v *volume, replaced func()) {
	name := path.Join(v.dir, stampName)
	b, err := disk.ReadFile(v.fs, name, stampBytes)
	other := errors.Is(err, iofs.ErrNotExist)
	if len(b) == stampBytes {
		found := binary.LittleEndian.Uint64(b)
		other = found != v.stamp && found == ^binary.LittleEndian.Uint64(b[8:])
	}
	if other = v.stamp != 0 && (other || s.lacksFiles(v)); v.replaced.Swap(other) != other && other {
		s.logger.Error("data folder was emptied, unmounted or rolled back while in use", "dir", v.dir)
	}
	if other {
		if replaced != nil && Formatted(v.fs, v.dir) {
			replaced()
		}
		return
	}
	f, err := v.fs.OpenFile(name, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return
	}
	defer f.Close()
	v.stamp = uint64(time.Now().UnixNano())
	if _, err := f.WriteAt(binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, v.stamp), ^v.stamp), 0); err != nil {
		v.stamp = 0
	}
}

// lacksFiles reports whether the folders of the fragments are gone. It also closes the removed files of open chunks, which would
// go on taking appends that no restart finds.
func (s *Store) lacksFiles(v *volume) bool {
	s.mu.RLock()
	held := slices.Collect(maps.Values(s.fragments))
	s.mu.RUnlock()
	gone := func(name string) bool { _, err := v.fs.Stat(name); return isNotExist(err) }
	for _, c := range held {
		c.mu.Lock()
		open := c.volume == v && !c.sealed
		c.mu.Unlock()
		if open && s.files.holds(c) && gone(c.path()) {
			s.files.forget(c)
		}
	}
	return gone(v.shardPath(0))
}

package diskcache

import (
	"path"
	"strconv"

	"dfs"
	"dfs/internal/disk"
)

// purgedFile has the last purge that the cache has followed. So it also follows one that came while no mount ran.
const purgedFile = "purged"

// NoteMap has the cache empty itself if the map tells of a new purge: see dfs.PurgedSetting. Cache and map may be nil.
func (c *Cache) NoteMap(m *dfs.ClusterMap) {
	if c == nil || m == nil {
		return
	}
	last, _ := strconv.ParseUint(m.Settings[dfs.PurgedSetting], 10, 64) // 0: there was none
	c.mu.Lock()
	defer c.mu.Unlock()
	if last > c.purged {
		c.purged = last
		c.purges.Wake()
	}
}

// followPurge empties the cache if there was a purge after the one that is done. It returns the one that is done then.
func (c *Cache) followPurge(done uint64) uint64 {
	c.mu.Lock()
	last, empty := c.purged, len(c.chunks) == 0 && c.queued.Load() == 0
	c.mu.Unlock()
	if last == done {
		return done
	}
	name, text := path.Join(c.files.dir, purgedFile), strconv.FormatUint(last, 10)
	if had, _ := disk.ReadFile(c.cfg.FS, name, 32); string(had) == text { // without the file, the cache may be older
		return last
	}
	if !empty && c.Drop(c.ctx) != nil {
		return done // the next look tries again
	}
	_ = disk.WriteFile(c.cfg.FS, name, []byte(text)) // else the next mount empties the cache once more
	return last
}

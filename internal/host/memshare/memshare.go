// Package memshare says how much memory a cache may take if nobody has given it a size: a share of the machine or of the
// process's cgroup, and less when that runs short.
package memshare

import (
	"io/fs"
	"math"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	cacheShare = 16 // a cache takes this part at most, so that a machine has room for masters and several mounts
	spareShare = 8  // caches shrink while less than this part is available
	readEvery  = time.Second
)

// MetadataLeast is what the metadata cache of a mount may always have, before Fit.
const MetadataLeast = 64 << 20

// smallBelow is the memory for which the default sizes are chosen.
const smallBelow = 1 << 30

// Fit returns a default size, which shrinks in proportion on a machine or in a cgroup with less than 1 GiB.
func Fit(bytes int64) int64 { return fit(os.DirFS("/"), bytes) }

func fit(root fs.FS, bytes int64) int64 {
	return bytes * (min(total(root), smallBelow) >> 20) / (smallBelow >> 20)
}

// Total returns the bytes of the machine, or the limit of the process's cgroup if that is less; math.MaxInt64 if the kernel does not say.
func Total() int64 { return total(os.DirFS("/")) }

func total(root fs.FS) int64 {
	least := int64(math.MaxInt64)
	for _, m := range memories(root) {
		least = min(least, m.total)
	}
	return least
}

// Cache is the bound of one cache. It is safe for concurrent use.
type Cache struct {
	root  fs.FS // has proc and sys
	least int64

	mu    sync.Mutex
	read  time.Time // +checklocks:mu
	bound int64     // +checklocks:mu
}

// New returns the bound of a cache that may always have Fit(least) bytes.
func New(least int64) *Cache { return &Cache{root: os.DirFS("/"), least: Fit(least)} }

// Bound returns how many bytes the cache may have, if it has used bytes now.
func (c *Cache) Bound(used int64) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.read) >= readEvery {
		c.read, c.bound = time.Now(), max(c.least, allowed(c.root, used))
	}
	return c.bound
}

// allowed returns what the machine and each cgroup around the process allow; 0 if the kernel does not say.
func allowed(root fs.FS, used int64) int64 {
	var each []int64
	for _, m := range memories(root) {
		each = append(each, m.allows(used))
	}
	if each == nil {
		return 0
	}
	return slices.Min(each)
}

// memories returns the machine and each cgroup around the process, as far as the kernel says.
func memories(root fs.FS) []memory {
	info, all := readFigures(root, "proc/meminfo"), cgroups(root)
	if total := info["MemTotal:"] << 10; total > 0 {
		all = append(all, memory{total, info["MemAvailable:"] << 10})
	}
	return all
}

// memory is a machine or a cgroup, in bytes. What the kernel can reclaim counts as available.
type memory struct{ total, available int64 }

func (m memory) allows(used int64) int64 {
	return min(m.total/cacheShare, used+m.available-m.total/spareShare)
}

// hierarchy has the file names of a version of cgroups.
type hierarchy struct {
	mount       string
	limits      []string
	usage       string
	reclaimable []string // in memory.stat
}

// hierarchies has them by the controllers that /proc/self/cgroup names.
var hierarchies = map[string]hierarchy{
	"":       {"sys/fs/cgroup", []string{"memory.max", "memory.high"}, "memory.current", []string{"active_file", "inactive_file", "slab_reclaimable"}},
	"memory": {"sys/fs/cgroup/memory", []string{"memory.limit_in_bytes"}, "memory.usage_in_bytes", []string{"total_active_file", "total_inactive_file"}},
}

// cgroups returns the limits of the process's cgroup and of those above it. In a container only the top one may be visible.
func cgroups(root fs.FS) (all []memory) {
	text, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(text)) {
		_, line, _ = strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(line, ":")
		h, known := hierarchies[controllers]
		for group = path.Join("/", group); known; group = path.Dir(group) {
			all, known = append(all, h.limitsOf(root, path.Join(h.mount, group))...), group != "/"
		}
	}
	return all
}

func (h hierarchy) limitsOf(root fs.FS, dir string) (all []memory) {
	for _, name := range h.limits {
		limit := readNumber(root, path.Join(dir, name))
		if limit == 0 {
			continue
		}
		taken, stat := readNumber(root, path.Join(dir, h.usage)), readFigures(root, path.Join(dir, "memory.stat"))
		for _, kind := range h.reclaimable {
			taken -= stat[kind]
		}
		all = append(all, memory{limit, limit - max(taken, 0)})
	}
	return all
}

// readNumber returns 0 for a file that is missing or says "max". So it does for the huge number that stands for no limit in
// version 1 of cgroups.
func readNumber(root fs.FS, name string) int64 {
	text, _ := fs.ReadFile(root, name)
	n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 60)
	if err != nil {
		return 0
	}
	return n
}

// readFigures reads lines that begin with a name and a number.
func readFigures(root fs.FS, name string) map[string]int64 {
	text, _ := fs.ReadFile(root, name)
	figures := map[string]int64{}
	for line := range strings.Lines(string(text)) {
		if words := strings.Fields(line); len(words) > 1 {
			figures[words[0]], _ = strconv.ParseInt(words[1], 10, 64)
		}
	}
	return figures
}

package memshare

import (
	"fmt"
	"testing"
	"testing/fstest"
	"time"

	"dfs/internal/base/virtualtime"
)

const (
	mib = 1 << 20
	gib = 1 << 30
)

func machine(total, available int64, files ...any) fstest.MapFS {
	root := fstest.MapFS{"proc/meminfo": {Data: fmt.Appendf(nil, "MemTotal: %d kB\nMemFree: 1 kB\nMemAvailable: %d kB\n", total>>10, available>>10)}}
	for i := 0; i < len(files); i += 2 {
		root[fmt.Sprint(files[i])] = &fstest.MapFile{Data: fmt.Appendln(nil, files[i+1])}
	}
	return root
}

func TestBoundFollowsTheMachineAndItsCgroups(t *testing.T) {
	const used, self, group = 512 * mib, "proc/self/cgroup", "sys/fs/cgroup/"
	for name, c := range map[string]struct {
		root fstest.MapFS
		want int64
	}{
		"idle machine":   {machine(32*gib, 30*gib), 2 * gib},
		"busy machine":   {machine(32*gib, 4*gib+100*mib), used + 100*mib},
		"short machine":  {machine(32*gib, 4*gib-100*mib), used - 100*mib},
		"full machine":   {machine(32*gib, gib), 64 * mib},
		"small machine":  {machine(512*mib, 400*mib), 64 * mib},
		"no /proc":       {fstest.MapFS{}, 64 * mib},
		"without limits": {machine(32*gib, 30*gib, self, "0::/a/b", group+"a/b/memory.max", "max"), 2 * gib},
		"limit above":    {machine(32*gib, 30*gib, self, "0::/a/b", group+"a/b/memory.max", "max", group+"a/memory.high", 4*gib), 256 * mib},
		"container":      {machine(32*gib, 30*gib, self, "0::/../x", group+"memory.max", 2*gib), 128 * mib},
		"full cgroup":    {machine(32*gib, 30*gib, self, "0::/", group+"memory.max", 16*gib, group+"memory.current", 14*gib+200*mib), used - 200*mib},
		"cgroup full of pages": {
			machine(32*gib, 30*gib, self, "0::/", group+"memory.max", 16*gib, group+"memory.current", 16*gib, group+"memory.stat", fmt.Sprint("anon 5\ninactive_file ", 10*gib)), gib,
		},
		"version 1":                {machine(32*gib, 30*gib, self, "5:cpu:/\n4:memory:/a", group+"memory/a/memory.limit_in_bytes", 8*gib), 512 * mib},
		"version 1 without limits": {machine(32*gib, 30*gib, self, "4:memory:/", group+"memory/memory.limit_in_bytes", "9223372036854771712"), 2 * gib},
	} {
		if got := (&Cache{root: c.root, least: 64 * mib}).Bound(used); got != c.want {
			t.Errorf("%s: %d MiB, want %d", name, got/mib, c.want/mib)
		}
	}
}

func TestDefaultSizesShrinkBelowOneGiB(t *testing.T) {
	for name, c := range map[string]struct {
		root fstest.MapFS
		want int64
	}{
		"large machine": {machine(32*gib, mib), 128 * mib},
		"small machine": {machine(512*mib, 400*mib), 64 * mib},
		"small cgroup":  {machine(32*gib, 30*gib, "proc/self/cgroup", "0::/", "sys/fs/cgroup/memory.max", 256*mib), 32 * mib},
		"no /proc":      {fstest.MapFS{}, 128 * mib},
	} {
		if got := fit(c.root, 128*mib); got != c.want {
			t.Errorf("%s: %d MiB, want %d", name, got/mib, c.want/mib)
		}
	}
}

func TestBoundReturnsWhenTheShortageEnds(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := &Cache{root: machine(32*gib, gib), least: 64 * mib}
		short := c.Bound(gib)
		c.root = machine(32*gib, 30*gib)
		time.Sleep(readEvery)
		if got := c.Bound(short); short != 64*mib || got != 2*gib {
			t.Errorf("%d MiB in a shortage, and %d afterwards", short/mib, got/mib)
		}
	})
}

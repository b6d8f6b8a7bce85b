package folder

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"time"

	"dfs"
	"dfs/mirror/tree"
)

// node is an inode of a tree in memory.
type node struct {
	tree.Inode
	names map[string]*node
	cells cells
}

// cells is a content. Each byte stands for cellBytes of its value less one, and 0 for a hole.
type cells []byte

const cellBytes = 3000

func (c cells) ReadAt(_ context.Context, p []byte, off int64) error {
	time.Sleep(time.Millisecond)
	for i := range p {
		p[i] = max(c[(off+int64(i))/cellBytes], 1) - 1
	}
	return nil
}

func (c cells) ranges(has func(i int) bool) (list []tree.Range) {
	for i := range c {
		if has(i) {
			list = append(list, tree.Range{Off: int64(i) * cellBytes, End: int64(i+1) * cellBytes})
		}
	}
	return list
}

func (n *node) walk(at string, fn func(string, *node)) {
	fn(at, n)
	for _, name := range slices.Sorted(maps.Keys(n.names)) {
		n.names[name].walk(path.Join(at, name), fn)
	}
}

func (n *node) clone(done map[*node]*node) *node {
	if done[n] == nil {
		done[n] = &node{n.Inode, maps.Clone(n.names), slices.Clone(n.cells)}
		for name, child := range n.names {
			done[n].names[name] = child.clone(done)
		}
	}
	return done[n]
}

func line(at, first string, in tree.Inode, data []byte, stored int64) string {
	if in.ID = 0; in.Type() == dfs.TypeDir {
		in.Links = 0
	}
	return fmt.Sprintf("%q = %q %v %x %d\n", at, first, in, crc32.ChecksumIEEE(data), stored)
}

// text counts the links, and describes the tree as target.text does.
func (n *node) text() (s string) {
	first := map[*node]string{}
	n.walk("", func(at string, n *node) {
		if _, seen := first[n]; !seen {
			first[n], n.Links, n.Size = at, 0, int64(len(n.cells))*cellBytes
		}
		n.Links++
	})
	n.walk("", func(at string, n *node) {
		var data []byte
		for _, c := range n.cells {
			data = append(data, bytes.Repeat([]byte{max(c, 1) - 1}, cellBytes)...)
		}
		s += line(at, first[n], n.Inode, data, n.Size-int64(bytes.Count(n.cells, []byte{0}))*cellBytes)
	})
	return s
}

func acl(mode uint32) []byte {
	b := []byte{2, 0, 0, 0}
	for _, e := range [][3]uint32{{1, mode >> 6 & 7, ^uint32(0)}, {2, 7, 77}, {4, 0, ^uint32(0)}, {16, mode >> 3 & 7, ^uint32(0)}, {32, mode & 7, ^uint32(0)}} {
		b = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, e[0]|e[1]<<16), e[2])
	}
	return b
}

func (n *node) shuffle(rng *rand.Rand) {
	n.UID, n.GID, n.Mtime = rng.Uint32N(3), rng.Uint32N(3), dfs.Time{Sec: rng.Int64N(3), Nsec: 5}
	n.Mode, n.Xattrs, n.Protections = n.Type()|rng.Uint32N(0o10000), nil, 0
	maybe := func(may bool, name string, value []byte) {
		if may && rng.IntN(4) == 0 {
			n.Xattrs = append(n.Xattrs, tree.Xattr{Name: name, Value: value})
		}
	}
	isFile, isDir := n.Type() == dfs.TypeFile, n.Type() == dfs.TypeDir
	maybe(isFile, dfs.XattrCapability, []byte("cap"))
	maybe(n.Target == "", dfs.XattrAccessACL, acl(n.Mode))
	maybe(isDir, dfs.XattrDefaultACL, acl(0o777))
	maybe(true, "trusted.x", make([]byte, rng.IntN(2)))
	maybe(isFile, "user.s3.acl", []byte("public"))
	maybe(isFile, "user.s3.digest", fmt.Appendf(nil, "%d %d.000000005 abc", len(n.cells)*cellBytes, n.Mtime.Sec))
	maybe(isFile, "user.s3.tags", []byte("a=b"))
	if n.Target != "" {
		n.Mode = dfs.TypeLink | 0o777
	} else if isFile || isDir {
		n.Protections = []uint32{0, 0, 0, dfs.FlagImmutable, dfs.FlagAppendOnly}[rng.IntN(5)]
	}
}

func (n *node) edit(rng *rand.Rand) {
	if n.Type() != dfs.TypeFile {
		return
	}
	if rng.IntN(2) == 0 {
		n.cells = append(n.cells, make([]byte, 6)...)[:rng.IntN(6)]
	}
	for i := range n.cells {
		if rng.IntN(2) == 0 {
			n.cells[i] = byte(rng.IntN(5))
		}
	}
}

func (n *node) contains(other *node) (is bool) {
	n.walk("", func(_ string, n *node) { is = is || n == other })
	return is
}

var someNames = []string{"a", "b", "c\xff", dfs.SnapshotsName}

// change makes one random change.
func (n *node) change(rng *rand.Rand) {
	var dirs []*node
	n.walk("", func(_ string, n *node) {
		if n.names != nil {
			dirs = append(dirs, n)
		}
	})
	from, name := dirs[rng.IntN(len(dirs))], someNames[rng.IntN(len(someNames))]
	to, newName := dirs[rng.IntN(len(dirs))], someNames[rng.IntN(len(someNames))]
	one, other := from.names[name], to.names[newName]
	switch kind := rng.IntN(12); {
	case one == nil && (len(dirs) < 6 || kind < 4), kind == 0:
		one = []*node{
			{Inode: tree.Inode{Mode: dfs.TypeLink, Target: strings.Repeat("../", 1+rng.IntN(2)) + "outside"}},
			{Inode: tree.Inode{Mode: dfs.TypeChar, Rdev: rng.Uint32N(3)}},
			{Inode: tree.Inode{Mode: dfs.TypeDir}, names: map[string]*node{}},
			{Inode: tree.Inode{Mode: dfs.TypeFile}, cells: cells{2, 3}},
		}[[]int{0, 1, 2, 2, 3, 3, 3}[rng.IntN(7)]]
		one.ID, from.names[name] = rng.Uint64(), one
		one.edit(rng)
		one.shuffle(rng)
	case one == nil:
	case kind == 1:
		delete(from.names, name)
	case kind < 4:
		one.shuffle(rng)
	case kind < 7 && one.names == nil:
		one.edit(rng)
	case kind < 7 && one.names[newName] != nil && one.names[newName].names != nil: // a child becomes the parent
		child := one.names[newName]
		delete(one.names, newName)
		from.names[name], child.names[newName] = child, one
	case kind < 10 && one.names == nil:
		to.names[newName] = one
	case one.contains(to):
	case other != nil && !other.contains(from):
		from.names[name], to.names[newName] = other, one
	default:
		delete(from.names, name)
		to.names[newName] = one
	}
}

// records returns as few records as lead from base, which may be nil, to n.
func (n *node) records(base *node) (list []*tree.Record) {
	n.text()
	paths, olds := map[uint64]string{}, map[uint64]*node{}
	if base != nil {
		base.walk("", func(at string, n *node) { paths[n.ID], olds[n.ID] = at, n })
	}
	var send func(name string, n, was *node)
	send = func(name string, n, was *node) {
		old, start := olds[n.ID], len(list)
		r := &tree.Record{Kind: tree.Put, Name: name, Inode: n.Inode, InBase: old != nil, Base: paths[n.ID], Content: n.cells}
		if old == nil {
			old = &node{}
		}
		changed := func(i int) bool { return i >= len(old.cells) || old.cells[i] != n.cells[i] }
		r.Changed, r.Data = n.cells.ranges(changed), n.cells.ranges(func(i int) bool { return changed(i) && n.cells[i] != 0 })
		list = append(list, r)
		for _, name := range someNames {
			if n.names[name] != nil {
				send(name, n.names[name], old.names[name])
			} else if old.names[name] != nil {
				list = append(list, &tree.Record{Kind: tree.Remove, Name: name})
			}
		}
		before := old.Inode
		before.Links = n.Links
		if was == old && len(list) == start+1 && len(r.Changed) == 0 && fmt.Sprint(before) == fmt.Sprint(n.Inode) {
			list = list[:start]
		} else if n.names != nil {
			r.Kind, list = tree.Enter, append(list, &tree.Record{Kind: tree.Leave})
		}
	}
	send("", n, nil)
	return list
}

func sourceOf(list ...*tree.Record) tree.Source {
	return func(ctx context.Context, sink tree.Sink) (err error) {
		for i := 0; err == nil && i < len(list); i++ {
			err = sink(ctx, list[i])
		}
		return err
	}
}

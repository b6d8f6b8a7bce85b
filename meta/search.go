package meta

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"dfs"
)

// No row leads from a chunk to its files, or from a file to its names. So a search reads all rows of one kind, in parts.
// Each part may read another master's table, at another moment. A file that is renamed between two parts can be missed.

// The searches. Each begins at the place that has only this byte.
const (
	SearchBodies = kindExtent // of chunks, also in snapshots
	SearchFiles  = kindInode  // of bodies that are Shed
	SearchPaths  = kindDentry // of inodes
)

// hitsMax ends a part early, so that its hits fit in a message.
const hitsMax = 16 << 10

// Hit is what a search has found for one of the wanted numbers.
type Hit struct {
	Wanted uint64
	Ino    dfs.Ino // the body, the file, or the folder with the name
	Shed   bool    // the body is not the number of its file
	Path   string
}

// Search reads up to so many rows from a place on. next is the place of the next part; nil at the end.
func (v View) Search(place []byte, wanted []uint64, rows int) (hits []Hit, next []byte, err error) {
	s := &search{wanted: map[uint64]bool{}, hits: map[Hit]bool{}}
	for _, n := range wanted {
		s.wanted[n] = true
	}
	var end []byte
	switch old := oldBound(key0(kindExtent)); {
	case bytes.HasPrefix(place, old):
		end = oldBound(key0(kindExtent + 1))
	case bytes.HasPrefix(place, key0(SearchBodies)):
		end, next = key0(kindExtent+1), old
	case bytes.HasPrefix(place, key0(SearchFiles)), bytes.HasPrefix(place, key0(SearchPaths)):
		end = key0(place[0] + 1)
	default:
		return nil, nil, dfs.EINVAL
	}
	err = v.r.Scan(place, end, func(k, row []byte) (bool, error) {
		if rows--; rows < 0 || len(s.hits) >= hitsMax {
			next = bytes.Clone(k)
			return false, nil
		}
		return true, s.read(bytes.TrimPrefix(k, key0(kindOld)), row)
	})
	if err != nil {
		return nil, nil, err
	}
	hits, err = s.finish(v)
	return hits, next, err
}

// search is one part of a search.
type search struct {
	wanted map[uint64]bool
	hits   map[Hit]bool // Path is only the name
}

func (s *search) offer(h Hit) {
	if s.wanted[h.Wanted] {
		s.hits[h] = true
	}
}

func (s *search) read(k, row []byte) error {
	ino := dfs.Ino(number(k, 0))
	switch k[0] {
	case kindExtent:
		e, err := decodeExtent(0, row)
		s.offer(Hit{Wanted: uint64(e.Chunk), Ino: ino})
		return err
	case kindInode:
		in, err := decodeInode(ino, row)
		s.offer(Hit{Wanted: uint64(in.body), Ino: ino})
		return err
	}
	list, err := decodeDentries(row)
	for _, e := range list {
		s.offer(Hit{Wanted: uint64(e.ino), Ino: ino, Path: e.name})
	}
	return err
}

// finish adds what other rows say of the hits. It leaves out names in folders without a path.
func (s *search) finish(v View) (hits []Hit, err error) {
	dirs := map[dfs.Ino]string{dfs.RootIno: "/"}
	for _, h := range slices.SortedFunc(maps.Keys(s.hits), func(a, b Hit) int {
		return cmp.Or(cmp.Compare(a.Ino, b.Ino), cmp.Compare(a.Wanted, b.Wanted), cmp.Compare(a.Path, b.Path))
	}) {
		if h.Path == "" {
			in, err := v.inode(h.Ino)
			if err != nil {
				return nil, err
			}
			h.Shed = in == nil || in.body != 0
			hits = append(hits, h)
		} else if dir, err := v.dirPath(h.Ino, dirs); err != nil {
			return nil, err
		} else if h.Path = dir + h.Path; dir != "" {
			hits = append(hits, h)
		}
	}
	return hits, nil
}

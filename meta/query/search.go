package query

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"dfs"
	"dfs/meta"
	"dfs/meta/row"
)

// No row leads from a chunk to its files, or from a file to its names. So a search reads all rows of one kind, in parts.
// Each part may read another master's table, at another moment. A file that is renamed between two parts can be missed.

// The searches. Each begins at the place that has only this byte.
const (
	SearchBodies = row.KindExtent // of chunks, also in snapshots
	SearchFiles  = row.KindInode  // of bodies that are Shed
	SearchPaths  = row.KindDentry // of inodes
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
func Search(v meta.View, place []byte, wanted []uint64, rows int) (hits []Hit, next []byte, err error) {
	s := &search{wanted: map[uint64]bool{}, hits: map[Hit]bool{}}
	for _, n := range wanted {
		s.wanted[n] = true
	}
	var end []byte
	switch old := meta.OldBound(row.Key0(row.KindExtent)); {
	case bytes.HasPrefix(place, old):
		end = meta.OldBound(row.Key0(row.KindExtent + 1))
	case bytes.HasPrefix(place, row.Key0(SearchBodies)):
		end, next = row.Key0(row.KindExtent+1), old
	case bytes.HasPrefix(place, row.Key0(SearchFiles)), bytes.HasPrefix(place, row.Key0(SearchPaths)):
		end = row.Key0(place[0] + 1)
	default:
		return nil, nil, dfs.EINVAL
	}
	err = v.Rows.Scan(place, end, func(k, stored []byte) (bool, error) {
		if rows--; rows < 0 || len(s.hits) >= hitsMax {
			next = bytes.Clone(k)
			return false, nil
		}
		return true, s.read(bytes.TrimPrefix(k, row.Key0(row.KindOld)), stored)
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

func (s *search) read(k, stored []byte) error {
	ino := dfs.Ino(row.Number(k, 0))
	switch k[0] {
	case row.KindExtent:
		e, err := row.DecodeExtent(0, stored)
		s.offer(Hit{Wanted: uint64(e.Chunk), Ino: ino})
		return err
	case row.KindInode:
		in, err := row.DecodeInode(ino, stored)
		s.offer(Hit{Wanted: uint64(in.Body), Ino: ino})
		return err
	}
	list, err := row.DecodeDentries(stored)
	for _, e := range list {
		s.offer(Hit{Wanted: uint64(e.Ino), Ino: ino, Path: e.Name})
	}
	return err
}

// finish adds what other rows say of the hits. It leaves out names in folders without a path.
func (s *search) finish(v meta.View) (hits []Hit, err error) {
	dirs := map[dfs.Ino]string{dfs.RootIno: "/"}
	for _, h := range slices.SortedFunc(maps.Keys(s.hits), func(a, b Hit) int {
		return cmp.Or(cmp.Compare(a.Ino, b.Ino), cmp.Compare(a.Wanted, b.Wanted), cmp.Compare(a.Path, b.Path))
	}) {
		if h.Path == "" {
			in, err := v.InodeRow(h.Ino)
			if err != nil {
				return nil, err
			}
			h.Shed = in == nil || in.Body != 0
			hits = append(hits, h)
		} else if dir, err := v.DirPath(h.Ino, dirs); err != nil {
			return nil, err
		} else if h.Path = dir + h.Path; dir != "" {
			hits = append(hits, h)
		}
	}
	return hits, nil
}

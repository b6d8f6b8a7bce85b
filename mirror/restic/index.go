package restic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"sync"

	"golang.org/x/sync/errgroup"
)

// blobType has the values of a pack's header. The same bytes can be a blob of each type.
type blobType uint8

const (
	dataBlob blobType = iota
	treeBlob
	blobTypes
)

func (t blobType) MarshalText() ([]byte, error) { return []byte([]string{"data", "tree"}[t]), nil }

func (t *blobType) UnmarshalText(text []byte) error {
	switch string(text) {
	case "data":
		*t = dataBlob
	case "tree":
		*t = treeBlob
	default:
		return fmt.Errorf("%.20q is no type of a blob", text)
	}
	return nil
}

type indexFile struct {
	Packs []indexedPack `json:"packs"`
}

type indexedPack struct {
	ID    ID            `json:"id"`
	Blobs []indexedBlob `json:"blobs"`
}

type indexedBlob struct {
	ID           ID       `json:"id"`
	Type         blobType `json:"type"`
	Off          uint32   `json:"offset"`
	Len          uint32   `json:"length"`
	Uncompressed uint32   `json:"uncompressed_length,omitempty"`
}

// blob says where a blob is. It has no pointer, so millions of them cost the garbage collector nothing.
type blob struct {
	id           ID
	pack         uint32 // in index.packs
	off, len     uint32
	uncompressed uint32 // 0 if it is not compressed
}

func (b blob) size() int64 { return int64(cmp.Or(b.uncompressed, b.len-sealBytes)) }

func (b blob) end() int64 { return int64(b.off) + int64(b.len) }

// table is a hash table with open addressing. A map would take up to twice the memory.
type table struct {
	seed  maphash.Seed
	blobs []blob
	slots []uint32 // a position in blobs plus one, or 0
}

func (t *table) slot(id ID) *uint32 {
	for i := maphash.Comparable(t.seed, id); ; i++ {
		if s := &t.slots[i%uint64(len(t.slots))]; *s == 0 || t.blobs[*s-1].id == id {
			return s
		}
	}
}

func (t *table) add(b blob) {
	if s := t.slot(b.id); *s == 0 {
		t.blobs = append(t.blobs, b)
		*s = uint32(len(t.blobs))
	}
	if len(t.blobs) > len(t.slots)/3*2 {
		t.slots = make([]uint32, 2*len(t.slots))
		for i := range t.blobs {
			*t.slot(t.blobs[i].id) = uint32(i + 1)
		}
	}
}

type pack struct {
	id     ID
	end    int64 // of its last blob
	header int64 // the bytes that follow
}

// index is the content of some index files. It only grows.
type index struct {
	whole sync.Map // the IDs of tops of which it is known to have all blobs

	mu     sync.RWMutex
	files  map[ID]bool
	packs  []pack
	tables [blobTypes]table
}

func newIndex() *index {
	x := &index{files: map[ID]bool{}}
	for t := range x.tables {
		x.tables[t] = table{seed: maphash.MakeSeed(), slots: make([]uint32, 16)}
	}
	return x
}

var errNotIndexed = errors.New("a blob is missing in the index")

func (x *index) find(t blobType, id ID) (blob, bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if s := *x.tables[t].slot(id); s != 0 {
		return x.tables[t].blobs[s-1], true
	}
	return blob{}, false
}

func (x *index) pack(n uint32) pack {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.packs[n]
}

// add leaves out blobs of impossible lengths, which so count as missing.
func (x *index) add(id ID, f indexFile) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.files[id] = true
	for _, p := range f.Packs {
		end, header := int64(0), int64(sealBytes+4) // see encodePack
		for _, in := range p.Blobs {
			if in.Len >= sealBytes && max(in.Len, in.Uncompressed) <= blobBytesMax+sealBytes {
				b := blob{in.ID, uint32(len(x.packs)), in.Off, in.Len, in.Uncompressed}
				x.tables[in.Type].add(b)
				end = max(end, b.end())
				header += int64(1+4+len(in.ID)) + 4*int64(min(in.Uncompressed, 1))
			}
		}
		x.packs = append(x.packs, pack{p.ID, end, header})
	}
}

func (x *index) loaded() map[ID]bool {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return maps.Clone(x.files)
}

// currentIndex loads the index files that are new. If one is gone, blobs may be gone too, so it loads all anew.
func (r *Repo) currentIndex(ctx context.Context) (*index, error) {
	select {
	case r.loading <- struct{}{}:
		defer func() { <-r.loading }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	loaded := r.index.loaded()
	ids, err := r.list(ctx, indexDir)
	if err != nil {
		return nil, err
	}
	var missing []ID
	for _, id := range ids {
		if !loaded[id] {
			missing = append(missing, id)
		}
		delete(loaded, id)
	}
	if len(loaded) > 0 {
		r.index, missing = newIndex(), ids
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(loadsMax)
	for _, id := range missing {
		group.Go(func() error {
			var f indexFile
			err := r.load(ctx, indexDir, id, &f)
			if err == nil {
				r.index.add(id, f)
			}
			return err
		})
	}
	return r.index, group.Wait()
}

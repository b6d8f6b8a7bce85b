package restic

import (
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	uploadsMax = 4      // each has its pack in memory twice
	blobsMax   = 20_000 // fill a pack, or an index file
	indexEvery = time.Minute

	compressedType = 2 // is added to a blobType in the header of a pack
)

// draft is the blobs of a pack that is not written yet.
type draft struct {
	ids   []ID
	plain [][]byte
	bytes int64
}

type typedID struct {
	blobType
	ID
}

// packer writes the new blobs of one backup. One goroutine calls add and finish.
type packer struct {
	repo    *Repo
	index   *index
	lock    *lock
	uploads *errgroup.Group
	drafts  [blobTypes]draft
	pending sync.Map     // the typedIDs that were added, and are not in the index yet
	bytes   atomic.Int64 // of the written packs

	indexing  sync.Mutex // held while an index file is written
	unindexed []indexedPack
	indexedAt time.Time
	objects   int
}

func (p *packer) has(t blobType, id ID) bool {
	_, ok := p.pending.Load(typedID{t, id})
	if !ok {
		_, ok = p.index.find(t, id)
	}
	return ok
}

// add keeps plain. It waits while all uploads are busy. One that fails ends ctx.
func (p *packer) add(ctx context.Context, t blobType, plain []byte) ID {
	id := hash(plain)
	if p.has(t, id) {
		return id
	}
	p.pending.Store(typedID{t, id}, true)
	d := &p.drafts[t]
	d.ids, d.plain, d.bytes = append(d.ids, id), append(d.plain, plain), d.bytes+int64(len(plain))
	if d.bytes >= p.repo.sizes.pack || len(d.ids) >= blobsMax {
		full := *d
		*d = draft{}
		p.uploads.Go(func() error {
			if err := p.upload(ctx, t, full); err != nil || !p.indexIsDue() {
				return err
			}
			return p.writeIndex(ctx)
		})
	}
	return id
}

// finish begins to upload the rest.
func (p *packer) finish(ctx context.Context) {
	for t, d := range p.drafts {
		if len(d.ids) > 0 {
			p.uploads.Go(func() error { return p.upload(ctx, blobType(t), d) })
		}
	}
}

func (p *packer) upload(ctx context.Context, t blobType, d draft) error {
	data, blobs := p.repo.encodePack(t, d)
	id := hash(data)
	if err := p.repo.store.Put(ctx, packName(id), data); err != nil {
		return err
	}
	p.bytes.Add(int64(len(data)))
	p.indexing.Lock()
	defer p.indexing.Unlock()
	p.unindexed = append(p.unindexed, indexedPack{id, blobs})
	p.objects++
	return nil
}

// indexIsDue bounds what a kill wastes to an eighth of the work, or to indexEvery, without an index file for each pack.
func (p *packer) indexIsDue() bool {
	p.indexing.Lock()
	defer p.indexing.Unlock()
	blobs := 0
	for _, pack := range p.unindexed {
		blobs += len(pack.Blobs)
	}
	return blobs >= blobsMax || len(p.unindexed) > p.objects/8 || time.Since(p.indexedAt) >= indexEvery
}

// writeIndex needs the lock: a prune removes packs that no index has, and later backups would trust an entry for them.
func (p *packer) writeIndex(ctx context.Context) error {
	p.indexing.Lock()
	defer p.indexing.Unlock()
	if len(p.unindexed) == 0 {
		return nil
	}
	if err := p.lock.check(ctx); err != nil {
		return err
	}
	// After an error the file may exist, and `restic check` complains of a pack in two files. So there is no second attempt.
	f := indexFile{p.unindexed}
	p.unindexed, p.indexedAt = nil, time.Now()
	id, err := p.repo.save(ctx, indexDir, f)
	if err != nil {
		return err
	}
	p.objects++
	p.index.add(id, f)
	for _, pack := range f.Packs {
		for _, b := range pack.Blobs {
			p.pending.Delete(typedID{b.Type, b.ID})
		}
	}
	return nil
}

// encodePack returns the sealed blobs, followed by a sealed header that lists them, and by the length of that.
func (r *Repo) encodePack(t blobType, d draft) (data []byte, blobs []indexedBlob) {
	const extraBytes = 256 // enough for the seal, the frame and the header entry of a usual blob
	data = make([]byte, 0, d.bytes+int64(len(d.ids)+1)*extraBytes)
	var header, compressed []byte
	for i, content := range d.plain {
		b, code := indexedBlob{ID: d.ids[i], Type: t, Off: uint32(len(data))}, byte(t)
		if r.config.compresses() {
			compressed = r.encoder.encode(content, compressed[:0])
			b.Uncompressed, code, content = uint32(len(content)), code+compressedType, compressed
		}
		data, d.plain[i] = r.key.seal(data, content), nil
		b.Len = uint32(len(data)) - b.Off
		header = binary.LittleEndian.AppendUint32(append(header, code), b.Len)
		if b.Uncompressed > 0 {
			header = binary.LittleEndian.AppendUint32(header, b.Uncompressed)
		}
		header, blobs = append(header, b.ID[:]...), append(blobs, b)
	}
	return binary.LittleEndian.AppendUint32(r.key.seal(data, header), uint32(len(header)+sealBytes)), blobs
}

func (r *Repo) readPack(ctx context.Context, id ID, off, end int64) ([]byte, error) {
	data := make([]byte, end-off)
	err := r.store.ReadAt(ctx, packName(id), data, off)
	if errors.Is(err, fs.ErrNotExist) {
		err = r.damaged(packName(id), fs.ErrNotExist)
	}
	return data, err
}

// openBlob verifies and returns the bytes of a blob. sealed begins with it.
func (r *Repo) openBlob(pack ID, b blob, sealed []byte) ([]byte, error) {
	plain, err := r.key.unseal(sealed[:b.len])
	if err == nil && b.uncompressed > 0 {
		plain, err = r.decoder.DecodeAll(plain, nil)
	}
	if err == nil && (int64(len(plain)) != b.size() || hash(plain) != b.id) {
		err = errChecksum
	}
	if err != nil {
		r.unmarked.Store(pack, true)
		return nil, r.damaged("a blob in "+packName(pack), err)
	}
	return plain, nil
}

// zeroID returns the id of so many zeros. It remembers the lengths in which dfs and restic cut holes, which are powers of two.
func (r *Repo) zeroID(size int64) ID {
	if id, ok := r.zeroIDs.Load(size); ok {
		return id.(ID)
	}
	id := hash(make([]byte, size))
	if size&(size-1) == 0 {
		r.zeroIDs.Store(size, id)
	}
	return id
}

// isZero hashes nothing for a blob that has not shrunk as zeros do.
func (r *Repo) isZero(b blob) bool {
	return (b.uncompressed == 0 || b.len < 128+b.uncompressed/256) && b.size() <= 8<<20 && b.id == r.zeroID(b.size())
}

package meta

import (
	"bytes"
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"

	"dfs"
)

// Purge removes a file from all snapshots and from the trash at once. Sweep then frees its old bytes. The file of today
// stays, and later snapshots have it.
type Purge struct{ Ino dfs.Ino }

func (o *Purge) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	in, err := tx.inode(o.Ino)
	if err != nil {
		return Reply{}, err
	}
	versions, k := []*inode{in}, key1(kindInode, uint64(o.Ino))
	err = eachOld(tx.t, k, after(kindInode, uint64(o.Ino)), func(_ []byte, _, _ uint64, row []byte) (bool, error) {
		old, err := decodeInode(o.Ino, row)
		versions = append(versions, old)
		return true, err
	})
	if err != nil {
		return Reply{}, err
	}
	versions = slices.DeleteFunc(versions, func(in *inode) bool { return in == nil })
	if slices.ContainsFunc(versions, (*inode).IsDir) {
		return Reply{}, dfs.EISDIR
	}
	for from := k; from != nil; {
		if from, _, err = tx.purgeRows(k, from, tx.memo.lastSnapshot); err != nil {
			return Reply{}, err
		}
	}
	for _, v := range versions {
		prefixes := v.prefixes()
		for _, p := range prefixes[1:] {
			err = cmp.Or(err, tx.t.Set(append(key0(kindPurge), p[:]...), (&purging{tx.memo.lastSnapshot, p[:]}).encode(nil)))
		}
	}
	if err == nil && in != nil && in.trashed != 0 {
		err = tx.freeTrashed(in)
	}
	return Reply{}, err
}

const purgeSeeks = 4 // what a file costs a sweep beside its rows

// purging is the row of extents or xattrs that are being removed from snapshots.
type purging struct {
	upTo uint64 // later snapshots keep them
	from []byte // the key at which that continues
}

func (p *purging) encode(b []byte) []byte { return append(encodeNumber(b, p.upTo), p.from...) }

func decodePurging(b []byte) (*purging, error) {
	d := decode("purge", b)
	p := &purging{upTo: d.uvarint(), from: d.rest()}
	return p, d.done()
}

// sweepPurged continues a purge, and reports whether there was one. From TrustLevel on, it takes many small files at once.
func (tx *tx) sweepPurged() (swept bool, err error) {
	for hi, work := key0(kindPurge+1), 0; err == nil && (!swept || work < sweepMax && tx.memo.level >= TrustLevel); swept = true {
		k, b, failure := tx.t.Last(key0(kindPurge), hi)
		if failure != nil || k == nil {
			return swept, failure
		}
		p, failure := decodePurging(b)
		if hi = bytes.Clone(k); failure != nil {
			return true, failure
		}
		var rows int
		if p.from, rows, err = tx.purgeRows(hi[1:], p.from, p.upTo); err == nil && p.from != nil {
			return true, tx.t.Set(hi, p.encode(nil))
		}
		work, err = work+rows+purgeSeeks, cmp.Or(err, tx.t.Delete(hi))
	}
	return true, err
}

// purgeRows takes some rows whose keys begin with prefix out of the snapshots up to a number. It returns the key at which
// it continues; nil: it is done. rows is about how many it has read.
func (tx *tx) purgeRows(prefix, from []byte, upTo uint64) (next []byte, rows int, err error) {
	type version struct {
		keyed
		last uint64 // math.MaxUint64: the present row
	}
	var found []version
	hi, seen := after(prefix[0], number(prefix, 0)), 0
	note := func(k []byte, born, last uint64, row []byte) (bool, error) {
		if seen++; seen > sweepMax && !bytes.Equal(k, from) {
			next = bytes.Clone(k)
			hi = next
			return false, nil
		}
		if born < upTo {
			found = append(found, version{keyed{bytes.Clone(k), bytes.Clone(row)}, last})
		}
		return true, nil
	}
	err = eachOld(tx.t, from, hi, note)
	seen = 0
	err = cmp.Or(err, tx.t.Scan(from, hi, func(k, row []byte) (bool, error) {
		born, _ := cutBorn(row)
		return note(k, born, math.MaxUint64, row)
	}))
	for _, v := range found {
		_, plain := cutBorn(v.row)
		holder, holderErr := tx.memo.holder(tx.v, oldArea(v.row), v.last)
		switch err = cmp.Or(err, holderErr); {
		case err != nil:
		case v.last == math.MaxUint64:
			err = tx.plain().Set(v.k, withBorn(nil, upTo, plain))
		case holder > upTo:
			err = cmp.Or(tx.dropOld(v.k, v.last), tx.putOld(v.k, v.last, reborn(v.row, upTo)))
		default:
			err = tx.dropOld(v.k, v.last)
		}
	}
	return next, len(found) + seen, err
}

// plain returns the table without the keeper.
func (tx *tx) plain() Table {
	if tx.keeper != nil {
		return tx.keeper.Table
	}
	return tx.t
}

// purged reports whether a snapshot lacks the inode of one of its names. The next read reports a broken store.
func (v View) purged(ino dfs.Ino) bool {
	if v.scope != nil {
		in, err := v.inode(ino)
		return err == nil && in == nil
	}
	row, err := v.r.Get(key1(kindInode, uint64(ino)))
	return err == nil && row == nil
}

// Copies is where old versions of a path are.
type Copies struct {
	Inodes    []dfs.Ino
	Snapshots map[uint64]bool  // that have a file at the path, or a part of an upload to it
	Trashed   int              // files in the trash
	Folders   bool             // the path was a folder too
	Present   map[dfs.Ino]bool // the folders that are at or below it today, also in the trash
}

// CopiesOf finds the files that were at a target. Each folder counts that was ever on the way there, in all snapshots and
// with its trash. With below it adds the files below the folders at the target, until stop fails.
func (v View) CopiesOf(p Target, below bool, stop func() error) (c Copies, err error) {
	snapshots, err := v.SnapshotsFor(p)
	if err != nil {
		return c, err
	}
	type start struct {
		folder dfs.Ino
		path   string
	}
	tops := []start{{p.Folder, p.Below}}
	if p.Top != "" {
		tops = append(tops, start{dfs.RootIno, p.Top + "/" + p.Below})
	}
	inodes, ways, folders := map[dfs.Ino]bool{}, map[start]bool{}, false
	follow := func(v View, top start) (a dfs.Attr, err error) {
		names := namesOf(top.path)
		for a, err = v.GetAttr(top.folder); err == nil && len(names) > 0; names = names[1:] {
			ways[start{a.Ino, strings.Join(names, "/")}] = true
			a, err = v.Lookup(dfs.Cred{}, a.Ino, names[0])
		}
		if isVerdict(err) {
			return dfs.Attr{}, nil
		}
		return a, err
	}
	for _, top := range tops {
		ways[top] = len(namesOf(top.path)) > 0
	}
	for _, s := range snapshots {
		starts := tops
		if s.Area != 0 {
			starts = tops[:1:1]
			for _, rest := range v.belowArea(&s, p) {
				starts = append(starts, start{s.Area, rest})
			}
		}
		for _, top := range starts {
			a, err := follow(v.At(s.Number), top)
			if folders = folders || a.IsDir(); err != nil {
				return c, err
			}
		}
	}
	for way, named := range maps.Clone(ways) {
		for _, path := range withAside(way.path) {
			ways[start{way.folder, path}] = named
		}
	}
	starts := slices.Collect(maps.Keys(ways))
	having := map[uint64]bool{}
	uploads := uploadSearch{below: below, ids: map[string]bool{}, inodes: inodes, having: having}
	bins := map[dfs.Ino]bool{} // the folders at the target and below it, whose trash goes
	for _, s := range snapshots {
		then, walked := v.At(s.Number), map[dfs.Ino]bool{}
		for _, top := range starts {
			a, err := follow(then, top)
			if folders = folders || a.IsDir(); err == nil && a.Ino != 0 && !a.IsDir() {
				inodes[a.Ino], having[s.Number], err = true, true, uploads.noteObject(then, a.Ino)
			}
			if below && err == nil && a.IsDir() && !walked[a.Ino] {
				walked[a.Ino], err = true, then.Tree(a.Ino, func(ino dfs.Ino, dir bool) error {
					if dir {
						bins[ino] = true
					} else if !then.purged(ino) {
						inodes[ino], having[s.Number] = true, true
						return uploads.noteObject(then, ino)
					}
					return stop()
				})
			}
			if err = cmp.Or(err, uploads.noteBucket(then, top.folder, top.path)); err != nil && !isVerdict(err) {
				return c, err
			}
		}
	}
	trashed, present := map[dfs.Ino]bool{}, map[dfs.Ino]bool{}
	for way, named := range ways {
		if !named {
			continue
		}
		list, err := v.trashedAt(way.folder, namesOf(way.path))
		if err != nil {
			return c, err
		}
		for _, t := range list {
			if folders = folders || t.Mode == dfs.TypeDir; t.Mode != dfs.TypeDir {
				inodes[t.Ino], trashed[t.Ino] = true, true
			} else {
				present[t.Ino] = true
			}
		}
	}
	if below {
		err = cmp.Or(v.trashBelow(p, present, trashed), v.trashBelow(p, bins, trashed))
		maps.Copy(inodes, trashed)
	}
	for ino := range trashed {
		err = cmp.Or(err, uploads.noteObject(v, ino))
	}
	if err = cmp.Or(err, uploads.findParts()); err != nil {
		return c, err
	}
	return Copies{slices.Sorted(maps.Keys(inodes)), having, len(trashed), folders, present}, nil
}

// trashBelow adds the files in the trash of some folders and of today's tree at a target, with those of removed folders there.
func (v View) trashBelow(p Target, folders, files map[dfs.Ino]bool) error {
	top, err := v.Walk(p.Folder, p.Below)
	if isVerdict(err) {
		err = nil
	} else if err == nil {
		err = v.Tree(top.Ino, func(ino dfs.Ino, dir bool) error {
			if dir {
				folders[ino] = true
			}
			return nil
		})
	}
	for todo := slices.Collect(maps.Keys(folders)); len(todo) > 0 && err == nil; todo = todo[1:] {
		err = v.r.Scan(key1(kindTrash, uint64(todo[0])), after(kindTrash, uint64(todo[0])), func(k, b []byte) (bool, error) {
			t, err := decodeTrashed(todo[0], dfs.Ino(number(k, 1)), b)
			if t.Mode != dfs.TypeDir {
				files[t.Ino] = true
			} else if !folders[t.Ino] {
				folders[t.Ino], todo = true, append(todo, t.Ino)
			}
			return true, err
		})
	}
	return err
}

// trashedAt lists the entries of the trash that were at a path below a folder.
func (v View) trashedAt(folder dfs.Ino, names []string) (found []Trashed, err error) {
	err = v.eachTrashedAs(folder, names[0], func(t Trashed) bool { found = append(found, t); return true })
	if err != nil || len(names) == 1 {
		return found, err
	}
	if a, err := v.Lookup(dfs.Cred{}, folder, names[0]); err == nil {
		found = append(found, Trashed{Ino: a.Ino})
	}
	var below []Trashed
	for _, t := range found {
		list, err := v.trashedAt(t.Ino, names[1:])
		if err != nil {
			return nil, err
		}
		below = append(below, list...)
	}
	return below, nil
}

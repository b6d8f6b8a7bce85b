package delta

import (
	"cmp"
	"errors"
	"maps"
	"math"
	"slices"

	"dfs"
	"dfs/meta"
	"dfs/meta/query"
	"dfs/meta/row"
)

// hintsMax bounds the backlinks that a Pair keeps in memory, at about 50 bytes each.
const hintsMax = 1 << 21

// inodesAtOnce is how many changed inodes a scout reads together.
const inodesAtOnce = 1024

// errUnguided says that the walk must look at every name.
var errUnguided = errors.New("delta: the hints do not cover the change")

// guide has, by folder, the sorted hashes of the names that may differ or lead to a difference.
type guide map[dfs.Ino][]uint64

// scout makes a guide.
type scout struct {
	*Pair
	now, from, to, older, newer meta.View

	crossings bool // see query.MayHaveCrossings
	mayCross  bool // likewise, and a snapshot may lack such a file
	marked    map[row.Backlink]bool
	reached   map[dfs.Ino]bool // folders to which the marks lead
	gained    map[dfs.Ino]int  // names, less the lost ones, in the rows of a folder that the older snapshot has
}

// newGuide returns nil if there can be none. to is the view of p.To.
func (p *Pair) newGuide(now, to meta.View) (guide, error) {
	s := &scout{Pair: p, now: now, from: now.At(p.From).Cached(), to: to.Cached(), marked: map[row.Backlink]bool{}, reached: map[dfs.Ino]bool{p.Top: true}, gained: map[dfs.Ino]int{}}
	if s.older, s.newer = s.from, s.to; p.From > to.SnapshotNumber {
		s.older, s.newer = s.to, s.from
	}
	if err := s.run(); errors.Is(err, errUnguided) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	g := guide{}
	for _, at := range slices.SortedFunc(maps.Keys(s.marked), func(a, b row.Backlink) int { return cmp.Compare(a.Hash, b.Hash) }) {
		g[at.Folder] = append(g[at.Folder], at.Hash)
	}
	return g, nil
}

func (s *scout) run() (err error) {
	if s.crossings, err = query.MayHaveCrossings(s.now); err != nil {
		return err
	}
	s.mayCross = s.crossings && (s.from.Scope != nil || s.to.Scope != nil)
	sameScope := s.from.Scope != nil && s.to.Scope != nil && s.from.Scope.Area == s.to.Scope.Area
	if s.mayCross && !sameScope {
		return errUnguided // one may lack a hard link that has not changed
	}
	lists, err := s.indexes()
	if err == nil {
		err = s.eachOldRow(lists, row.KindDentry, s.oldNames)
	}
	if err == nil {
		err = s.oldInodes(lists)
	}
	if err == nil && s.To == 0 {
		err = s.ownSchedules()
	}
	if err != nil {
		return err
	}
	return s.leftOut()
}

// eachOldRow calls fn with the keys of the older snapshot's rows of a kind that some indexes list.
func (s *scout) eachOldRow(lists [][]byte, kind byte, fn func(k []byte) error) error {
	for _, list := range lists {
		err := s.now.Rows.Scan(slices.Concat(list, row.Key0(kind)), slices.Concat(list, row.Key0(kind+1)), func(k, b []byte) (bool, error) {
			born, err := row.DecodeNumber("old index", b)
			if err == nil && born < s.older.SnapshotNumber {
				err = fn(k[len(list):])
			}
			return true, cmp.Or(err, s.stop())
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// oldInodes follows the changed inodes, a page at a time.
func (s *scout) oldInodes(lists [][]byte) error {
	var page []dfs.Ino
	follow := func() error {
		err := cmp.Or(s.from.ReadInodesAhead(page), s.to.ReadInodesAhead(page))
		for i := 0; err == nil && i < len(page); i++ {
			err = s.oldInode(page[i])
		}
		page = page[:0]
		return err
	}
	err := s.eachOldRow(lists, row.KindInode, func(k []byte) error {
		if page = append(page, dfs.Ino(row.Number(k, 0))); len(page) < inodesAtOnce {
			return nil
		}
		return follow()
	})
	if err != nil {
		return err
	}
	return follow()
}

// indexes returns the first bytes of the keys of those old rows that were replaced between the snapshots. It passes over the
// snapshots of unrelated subvolumes.
func (s *scout) indexes() (lists [][]byte, err error) {
	top, err := s.newer.ExistingInode(s.Top)
	for _, kind := range []byte{row.KindOldIndex, row.KindSubvolumeIndex} {
		for last, end := s.older.SnapshotNumber, s.newer.SnapshotNumber; err == nil && last < end; last++ {
			from := row.Key1(kind, last)
			last = end
			err = s.now.Rows.Scan(from, row.Key1(kind, end), func(k, _ []byte) (bool, error) {
				last = row.Number(k, 0)
				return false, nil
			})
			related := false
			if err == nil && last < end {
				related, err = s.concerns(last, top)
			}
			if related {
				lists = append(lists, row.Key1(kind, last))
			}
		}
	}
	return lists, err
}

// concerns reports whether a snapshot may have some of the tree.
func (s *scout) concerns(snapshot uint64, top *row.Inode) (bool, error) {
	other, err := s.now.SubvolumeSnapshot(snapshot)
	if err != nil {
		return true, err
	}
	if other.Area == 0 || top.Area == 0 || other.Area == top.Area || s.crossings {
		return true, nil
	}
	for _, subvolume := range []dfs.Ino{other.Area, top.Area} {
		if a, err := s.now.SubvolumeRow(subvolume); err != nil || a == nil || a.Gone { // it is not known any more where it was
			return true, err
		}
	}
	above, aboveErr := s.now.Inside(other.Area, &top.Attr)
	below, err := s.now.Inside(top.Area, &dfs.Attr{Area: other.Area})
	return above || below, cmp.Or(err, aboveErr)
}

// oldNames follows a row of names that was changed or removed. The folder's inode has changed with it.
func (s *scout) oldNames(k []byte) error {
	at := row.Backlink{Folder: dfs.Ino(row.Number(k, 0)), Hash: row.Number(k, 1)}
	if dir, err := s.newer.InodeRow(at.Folder); dir == nil {
		return err
	}
	before, beforeErr := namesAt(s.older, at)
	after, err := namesAt(s.newer, at)
	if err := cmp.Or(err, beforeErr); err != nil {
		return err
	}
	s.gained[at.Folder] += len(after) - len(before)
	return s.mark(at)
}

// oldInode follows a changed inode. One that only a single snapshot has is found by its folder.
func (s *scout) oldInode(ino dfs.Ino) error {
	in, err := s.to.InodeRow(ino)
	was, wasErr := s.from.InodeRow(ino)
	if err = cmp.Or(err, wasErr); err != nil || in == nil && was == nil {
		return err
	} else if in == nil || was == nil {
		return s.crossed(cmp.Or(in, was))
	}
	if in.IsDir() {
		gain := int(in.Size) - int(was.Size)
		if s.From > s.to.SnapshotNumber {
			gain = -gain
		}
		if err := s.newNames(in, gain-s.gained[ino]); err != nil {
			return err
		}
		return s.reach(ino)
	}
	if parts, err := differences(s.from, s.to, was, in); err != nil || parts == 0 && !s.anyChange {
		return err
	}
	names, err := backlinksOf(s.to, in)
	if err == nil && len(names) < int(in.Nlink) {
		s.Unhinted, err = s.Unhinted || in.Nlink <= row.BacklinksMax, errUnguided
	}
	if err != nil {
		return err
	}
	return s.markAndReach(names...)
}

// crossed follows a file that only one snapshot has, although its name may have stayed: it has joined or left another subvolume
// by a hard link.
func (s *scout) crossed(in *row.Inode) error {
	if in.IsDir() || !s.mayCross {
		return nil
	}
	names, err := backlinksOf(s.to, in)
	if len(in.Backlinks) < int(in.Nlink) && in.Nlink > 1 {
		return errUnguided
	}
	if err != nil {
		return err
	}
	return s.markAndReach(names...)
}

// newNames marks the rows that only the newer snapshot has of a folder. Its sizes have told how many names these have.
func (s *scout) newNames(dir *row.Inode, missing int) error {
	found := map[uint64]bool{}
	scan := func(from, to uint64) error {
		return s.newer.Rows.Scan(row.Key2(row.KindDentry, uint64(dir.Ino), from), row.Key2(row.KindDentry, uint64(dir.Ino), to), func(k, b []byte) (bool, error) {
			at := row.Backlink{Folder: dir.Ino, Hash: row.Number(k, 1)}
			if born, _ := row.CutBorn(b); born < s.older.SnapshotNumber || found[at.Hash] {
				return true, nil
			}
			if before, err := namesAt(s.older, at); err != nil || len(before) > 0 {
				return true, err
			}
			list, err := row.DecodeDentries(b)
			if err != nil {
				return false, err
			}
			found[at.Hash], missing = true, missing-len(list)
			return missing > 0, s.mark(at)
		})
	}
	var err error
	if first := row.SpanMark(row.Backlink{Folder: dir.Ino}); missing > 0 && dir.Size >= row.LargeFolder {
		err = s.now.EachEntry(meta.NewNamesTable, first, func(e meta.Entry) (_ bool, err error) {
			span := e.Key - first
			if span < row.Spans && e.Revision >= s.older.SnapshotNumber {
				err = scan(span*row.SpanHashes, (span+1)*row.SpanHashes)
			}
			return span < row.Spans && missing > 0, err
		})
	}
	if err == nil && missing > 0 {
		err = scan(0, math.MaxUint64)
	}
	if err == nil && missing != 0 {
		err = errUnguided
	}
	return err
}

// leftOut marks the subvolumes that a scheduled snapshot lacks, so that the walk names them.
func (s *scout) leftOut() error {
	if !slices.ContainsFunc([]meta.View{s.from, s.to}, func(v meta.View) bool { return v.Scope != nil && v.Scope.Partial }) {
		return nil
	}
	list, err := s.now.Schedules(0, math.MaxInt)
	for i := 0; err == nil && i < len(list); i++ {
		subvolume := &dfs.Attr{Area: list[i].Area}
		then, thenErr := s.from.LeavesOut(subvolume)
		later, laterErr := s.to.LeavesOut(subvolume)
		if err = cmp.Or(thenErr, laterErr); err == nil && (then || later) {
			if a, _ := s.now.SubvolumeRow(subvolume.Area); a != nil && !a.Whole { // hard links may give it names anywhere
				return errUnguided
			}
			err = s.reachSubvolume(subvolume.Area)
		}
	}
	return err
}

// ownSchedules marks the subvolumes that have a schedule of their own. The plan of a restore names them, changed or not.
func (s *scout) ownSchedules() error {
	list, err := s.now.Schedules(0, math.MaxInt)
	for i := 0; err == nil && i < len(list); i++ {
		if list[i].Own {
			err = s.reachSubvolume(list[i].Area)
		}
	}
	return err
}

// reachSubvolume is reach for a folder whose inode the snapshot may lack. It expects the folder where either snapshot has it, or where it was last.
func (s *scout) reachSubvolume(subvolume dfs.Ino) error {
	last, err := s.now.Latest(subvolume)
	for _, v := range []meta.View{s.from, s.to} {
		if in, failure := inode(v, subvolume); in != nil || failure != nil {
			last.Inode, err = in, failure
		}
	}
	if last.Inode == nil {
		return err
	}
	at, err := s.nameOfFolder(s.to, last.Inode)
	if at.name == "" {
		return err
	}
	return s.markAndReach(at)
}

// markAndReach marks some names, and those on the way to them.
func (s *scout) markAndReach(names ...named) error {
	for _, n := range names {
		if err := s.mark(n.Backlink); err != nil {
			return err
		}
		if err := s.reach(n.Folder); err != nil {
			return err
		}
	}
	return nil
}

// reach marks the names on the way to a folder.
func (s *scout) reach(folder dfs.Ino) error {
	for !s.reached[folder] {
		s.reached[folder] = true
		in, err := s.to.InodeRow(folder)
		if in == nil {
			return err
		}
		at, err := s.nameOfFolder(s.to, in)
		if at.name == "" {
			return err
		}
		if err := s.mark(at.Backlink); err != nil {
			return err
		}
		folder = at.Folder
	}
	return nil
}

func (s *scout) mark(at row.Backlink) error {
	if s.marked[at] = true; len(s.marked) > hintsMax {
		return errUnguided
	}
	return s.stop()
}

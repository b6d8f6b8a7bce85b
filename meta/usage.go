package meta

import (
	"cmp"

	"dfs"
)

// This file sums up a tree for a user.

// UsageLinesMax is how many folders can have a line.
const UsageLinesMax = 1 << 18

// Usage is what a tree takes, as far as a user may list it.
type Usage struct {
	Lines  []UsageLine // the first one is the tree
	Closed uint64      // folders that the user may not list
	Fixed  uint64      // names that the user may not remove

	// AreaHistory is HistoryBytes of an area with the areas in it. It is nil for other trees, and if a folder is closed.
	AreaHistory *uint64
}

// UsageLine is a folder with all that is below it. An inode with several names counts once.
type UsageLine struct {
	Parent  int // an earlier line
	Name    string
	Use     dfs.Use
	History uint64 // bytes that snapshots and the trash have of files that are or were there
}

// summing is a walk for Usage.
type summing struct {
	Usage
	v     View
	cred  *dfs.Cred
	depth uint32
	seen  firstNames
	past  *pastSum // nil: there is no history
	stop  func() error
}

// Usage sums up a tree, until stop fails. The folders down to a depth get lines. It fails with E2BIG if they are too many.
func (v View) Usage(cred dfs.Cred, top dfs.Ino, depth uint32, stop func() error) (*Usage, error) {
	if top.IsHidden() && !top.InSnapshot() {
		return nil, dfs.EINVAL
	}
	rows, in, err := v.behind(top)
	if err != nil {
		return nil, err
	}
	s := &summing{v: rows, cred: &cred, depth: depth, seen: firstNames{}, stop: stop}
	s.Lines = []UsageLine{{}}
	if rules, err := v.Rules(); err != nil {
		return nil, err
	} else if rules&(dfs.RuleSnapshots|dfs.RuleTrash) != 0 && !top.IsHidden() {
		s.past = &pastSum{summing: s, gone: map[dfs.Ino]bool{}}
	}
	dir, err := s.visit(nil, "", in)
	switch {
	case s.Closed > 0:
		err = dfs.EACCES
	case err == nil && dir != nil:
		err = rows.walk(dir, s.visit)
	}
	if err == nil && s.past != nil {
		err = s.past.sum()
	}
	if err == nil && in.Area == top && s.Closed == 0 {
		s.AreaHistory, err = v.nestedHistory(top)
	}
	for i := len(s.Lines) - 1; i > 0; i-- {
		line, above := &s.Lines[i], &s.Lines[s.Lines[i].Parent]
		above.Use, above.History = above.Use.Plus(line.Use), above.History+line.History
	}
	return &s.Usage, err
}

// nestedHistory sums up the history of an area and of those in it. It returns nil while that is not counted.
func (v View) nestedHistory(area dfs.Ino) (*uint64, error) {
	if counted, err := v.HistoryCounted(); !counted {
		return nil, err
	}
	all, err := v.Histories()
	sum := uint64(0)
	for inner, n := range all {
		inside, failure := v.Inside(area, &dfs.Attr{Area: inner})
		if err = cmp.Or(err, failure); inside {
			sum += n
		}
	}
	return &sum, err
}

// visit counts an inode. dir is nil for the top.
func (s *summing) visit(dir *walked, name string, in *inode) (*walked, error) {
	line, depth := 0, uint32(0)
	if dir != nil {
		line, depth = dir.line, dir.depth+1
		if !dir.writable || dir.Mode&modeSticky != 0 && !in.owns(s.cred) && !dir.owns(s.cred) {
			s.Fixed++
		}
	}
	if err := s.v.visible(in); err != nil || !s.seen.first(in) {
		return nil, failureOf(err)
	}
	if in.IsDir() && dir != nil && depth <= s.depth {
		if line = len(s.Lines); line == UsageLinesMax {
			return nil, dfs.E2BIG
		}
		s.Lines = append(s.Lines, UsageLine{Parent: dir.line, Name: name})
	}
	s.Lines[line].Use = s.Lines[line].Use.Plus(dfs.Use{Bytes: int64(in.Alloc), Files: 1})
	if !in.IsDir() {
		return nil, s.past.add(in, line)
	}
	if err := s.v.may(in, s.cred, mayRead|mayExec); err != nil {
		s.Closed++
		return nil, failureOf(err)
	}
	denied := s.v.may(in, s.cred, mayWrite)
	return &walked{inode: in, line: line, depth: depth, writable: denied == nil}, cmp.Or(failureOf(denied), s.past.add(in, line), s.stop())
}

// failureOf returns an error unless it is a verdict.
func failureOf(err error) error {
	if err == nil || isVerdict(err) {
		return nil
	}
	return err
}

// pastAtOnce is how many inodes a pastSum collects. The walk brings them in order, so more would save no search.
const pastAtOnce = 1 << 12

// pastSum adds the history to the lines of a Usage.
type pastSum struct {
	*summing
	files, folders []counted // whose history is not added yet
	bodies         []counted
	gone           map[dfs.Ino]bool // removed inodes that have been found
}

// counted is an inode or a body, with the line that it counts for.
type counted struct {
	number uint64
	line   int
}

func (c counted) numberOf() uint64 { return c.number }

// add notes an inode of today. p may be nil.
func (p *pastSum) add(in *inode, line int) error {
	switch {
	case p == nil:
		return nil
	case in.IsDir():
		p.folders = append(p.folders, counted{uint64(in.Ino), line})
	case in.IsFile():
		p.files, p.bodies = append(p.files, counted{uint64(in.Ino), line}), append(p.bodies, counted{in.bodyOf(), line})
	}
	if len(p.files)+len(p.folders) < pastAtOnce {
		return nil
	}
	return p.sum()
}

// scanOld is a scanner of old rows.
func (p *pastSum) scanOld(lo, hi []byte, fn func(k, row []byte) (bool, error)) error {
	return eachOld(p.v.r, lo, hi, func(k []byte, _, _ uint64, row []byte) (bool, error) { return fn(k, row) })
}

// sum adds the history of what is noted.
func (p *pastSum) sum() (err error) {
	for len(p.folders) > 0 && err == nil {
		err = cmp.Or(p.findRemoved(), p.stop())
	}
	bodies := p.bodies
	err = cmp.Or(err, eachOf(p.scanOld, kindInode, p.files, counted.numberOf, func(file []counted, k, row []byte) (bool, error) {
		in, err := decodeInode(dfs.Ino(number(k, 0)), row)
		if err == nil {
			bodies = append(bodies, counted{in.bodyOf(), file[0].line})
		}
		return true, err
	}))
	p.files, p.bodies = p.files[:0], p.bodies[:0]
	return cmp.Or(err, eachOf(p.scanOld, kindExtent, bodies, counted.numberOf, func(body []counted, k, row []byte) (bool, error) {
		e, err := decodeExtent(number(k, 1), row)
		p.Lines[body[0].line].History += uint64(e.Len)
		return true, err
	}))
}

// findRemoved notes what was removed from the noted folders, and adds their trash. A file that lives on counts where it is.
func (p *pastSum) findRemoved() error {
	folders := p.folders
	p.folders = nil
	err := eachOf(p.v.r.Scan, kindTrash, folders, counted.numberOf, func(dir []counted, k, row []byte) (bool, error) {
		t, err := decodeTrashed(dfs.Ino(number(k, 0)), dfs.Ino(number(k, 1)), row)
		if err != nil {
			return false, err
		}
		in, err := p.v.inode(t.Ino)
		if err != nil || in == nil || !t.Shows(p.cred, in.UID) {
			return true, failureOf(err)
		}
		p.Lines[dir[0].line].History += in.Alloc
		return true, p.removed(t.Ino, t.Mode, dir[0].line)
	})
	return cmp.Or(err, eachOf(p.scanOld, kindDentry, folders, counted.numberOf, func(dir []counted, _, row []byte) (bool, error) {
		list, err := decodeDentries(row)
		for _, e := range list {
			err = cmp.Or(err, p.removed(e.ino, e.mode, dir[0].line))
		}
		return true, err
	}))
}

// removed notes an inode if it has no name today. Of a folder the last permissions count.
func (p *pastSum) removed(ino dfs.Ino, mode uint32, line int) error {
	if p.gone[ino] || mode != dfs.TypeDir && mode != dfs.TypeFile {
		return nil
	}
	if in, err := p.v.inode(ino); err != nil || in != nil && in.Nlink > 0 {
		return failureOf(err)
	}
	if p.gone[ino] = true; mode == dfs.TypeFile {
		p.files = append(p.files, counted{uint64(ino), line})
		return nil
	}
	last, err := p.v.latest(ino)
	if err != nil || last.inode == nil {
		return failureOf(err)
	}
	if err := last.may(p.cred, mayRead|mayExec); err != nil {
		return failureOf(err)
	}
	p.folders = append(p.folders, counted{uint64(ino), line})
	return nil
}

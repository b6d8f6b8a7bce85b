package delta

import (
	"cmp"
	"errors"
	"slices"

	"dfs"
	"dfs/meta"
	"dfs/meta/row"
	"dfs/proto/mirrorpb"
)

// Key names a delta.
type Key struct {
	Top      dfs.Ino
	From, To uint64 // snapshots. From may be 0, or the newer one. For Hints, To may be 0: the present
}

// Pair has what the pages of one delta share. It only saves work, so another Pair can go on at the same cursor. One goroutine at a
// time may use it.
type Pair struct {
	Key
	Unhinted bool // some inode lacks a backlink that meta.AddBacklinks would give it

	stop       func() error
	anyChange  bool // see Hints
	scouted    bool
	indexed    uint64 // Key.indexedFrom at that time
	guide      guide  // nil: none
	subfolders map[version]map[dfs.Ino]named
	listed     int                            // names in subfolders
	unhinted   map[uint64]map[dfs.Ino][]named // by snapshot
}

// New returns a Pair. Long reads call stop often, and end when it fails.
func New(k Key, stop func() error) *Pair {
	return &Pair{Key: k, stop: stop, subfolders: map[version]map[dfs.Ino]named{}, unhinted: map[uint64]map[dfs.Ino][]named{}}
}

// Guided reports whether the last page has cost only as much as the change.
func (p *Pair) Guided() bool { return p.guide != nil }

// Caller is who asks.
type Caller struct {
	Within dfs.Ino  // the subvolume of its certificate
	Cred   dfs.Cred // it sees the folders that it could list in the snapshots
}

// Limits end a page.
type Limits struct {
	Bytes   int // of the reply, which its last change may pass
	Names   int // to look at
	Extents int // of a file, for one change
	Path    int // bytes of a cursor up to a folder. A deeper one is unknown. 0: any
}

// Page returns the changes after a request's cursor. It fails with ESTALE if a snapshot is gone, with ENOENT if To lacks the top, and
// with meta.ErrLeftOut if a snapshot has left the top out. If From lacks the top, all is new.
func (p *Pair) Page(now meta.View, who Caller, req *mirrorpb.DeltaRequest, limits Limits) (*mirrorpb.DeltaReply, error) {
	w := &walker{Pair: p, now: now, cred: who.Cred, req: req, limits: limits, paths: map[version]string{}, formers: map[version]former{}, out: &mirrorpb.DeltaReply{}}
	top := &folder{}
	var err, fromErr error
	var shown dfs.Ino
	if w.to, top.in, shown, err = p.open(now, who, p.To); p.From != 0 {
		w.from, top.was, _, fromErr = p.open(now, who, p.From)
	}
	indexed, indexErr := p.indexedFrom(now)
	if err = cmp.Or(err, fromErr, indexErr); err != nil {
		return nil, err
	} else if top.in == nil {
		return nil, dfs.ENOENT
	}
	if w.based = top.was != nil; !p.scouted || p.indexed != indexed {
		if p.guide = nil; w.based && indexed != 0 && min(p.From, p.To) >= indexed {
			if p.guide, err = p.newGuide(now, now.At(p.To)); err != nil {
				return nil, err
			}
		}
		p.scouted, p.indexed = true, indexed
	}
	w.out.Purges, w.out.Shown = indexed, uint64(shown)
	if firstPageForUser := !req.Content && req.After == nil; firstPageForUser && p.From != 0 {
		w.out.Replaced = p.replaced(now.At(p.From), now.At(p.To), top.in)
	}
	if err = w.top(top); err != nil && !errors.Is(err, errFull) {
		return nil, err
	}
	return w.out, nil
}

// replaced reports whether another inode had the path of a folder, as far up as both snapshots reach.
func (p *Pair) replaced(from, to meta.View, top *row.Inode) bool {
	var names []string
	start, depth := top.Ino, 0
	for in := top; in != nil && in.Ino != dfs.RootIno && len(names) < dfs.PathMax; {
		at, _ := p.nameOfFolder(to, in) // the walk meets a true failure too
		if at.name == "" {
			break
		}
		names = append(names, at.name)
		if was, _ := from.InodeRow(at.Folder); was != nil {
			start, depth = at.Folder, len(names)
		}
		in, _ = to.InodeRow(at.Folder)
	}
	for _, name := range slices.Backward(names[:depth]) {
		a, err := from.Lookup(dfs.Cred{}, start, name)
		if start = a.Ino; err != nil {
			return false
		}
	}
	return start != top.Ino
}

// open returns the view that a caller has of a snapshot. The top is nil if it did not exist then.
func (p *Pair) open(now meta.View, who Caller, number uint64) (v meta.View, top *row.Inode, shown dfs.Ino, err error) {
	s, err := now.Snapshot(number)
	if err != nil {
		return v, nil, 0, err
	}
	if top, err = now.Of(&s).InodeRow(p.Top); top == nil {
		last, lastErr := now.Latest(p.Top)
		if err = cmp.Or(err, lastErr); err == nil && last.Inode != nil {
			var covers bool
			if covers, err = now.Covers(&s, last.Area); err == nil && !covers {
				err = meta.ErrLeftOut
			}
		}
		return v, nil, 0, err
	}
	shown = p.Top.In(s.Slot())
	if v, top, err = now.Within(who.Within).Behind(shown); err != nil {
		return v, nil, 0, err
	} else if !top.IsDir() {
		return v, nil, 0, dfs.ENOTDIR
	} else if v.SnapshotNumber != number {
		return v, nil, 0, dfs.ESTALE
	}
	return v, top, shown, v.May(top, &who.Cred, meta.MayRead|meta.MayExec)
}

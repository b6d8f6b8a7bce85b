package feed

import (
	"maps"
	"slices"

	"dfs"
	"dfs/meta"
	"dfs/meta/row"
)

// This file finds where an event has happened, as things were then. It starts from today's rows, and undoes the later events of
// the log. The result is the same for all readers and at all times, so the batch keeps it.

// Bounds of the search for a place.
const (
	depthMax   = dfs.PathMax / 2 // no path reaches deeper
	foldersMax = 4096            // that a placer remembers
	scannedMax = 16 << 10        // entries of a folder, in a search for a subfolder that has no backlink
)

// Rows is the state of a master at one moment. It is not limited to a subvolume.
type Rows struct {
	meta.View
	Index uint64 // of the last entry that it has
	Nanos int64  // the latest time of its commands
}

// place is a name in a folder.
type place struct {
	folder *folder // nil: the inode had no name, or is the root
	name   string  // empty: it is not known
}

// folder is a folder as it was at the time of some events.
type folder struct {
	ino dfs.Ino
	place
	*meta.Permissions
	depth int
}

// places is where an event has happened.
type places struct {
	place
	from *folder // of a move
	lost bool    // it is not known
}

// placed is the places of a batch.
type placed struct {
	events  []places
	touched []dfs.Ino // sorted: the folders that events are about, in, or below
	lost    bool      // some event may concern any folder
}

func (p *placed) concerns(folder dfs.Ino) bool {
	_, found := slices.BinarySearch(p.touched, folder)
	return found || p.lost
}

// placer finds the places of one batch after another. It remembers folders until an event changes one of them.
type placer struct {
	log     *Log
	rows    Rows
	last    uint64 // the number of the batch after which folders were as it remembers them; 0: none
	folders map[dfs.Ino]*folder
	bytes   int // that the present batch has added
}

// errTooDeep ends the search for a place.
var errTooDeep error = dfs.ENAMETOOLONG

// places returns the places of a batch; nil if the log has dropped it meanwhile.
func (p *placer) places(b *batch) (*placed, error) {
	if done := b.placed.Load(); done != nil {
		return done, nil
	}
	if p.last == 0 || p.last+1 != b.number || len(p.folders) > foldersMax {
		p.folders = map[dfs.Ino]*folder{}
	}
	p.last, p.bytes = 0, 0
	out, touched, seen := &placed{events: make([]places, len(b.records))}, map[dfs.Ino]bool{}, map[*folder]bool{}
	for i, e := range b.events() {
		at := &out.events[i]
		changesFolder := e.Before != nil || e.Type == dfs.TypeDir && (e.Kind == meta.EventMoved || e.Flags&meta.MovedIn != 0)
		if changesFolder && (p.folders[e.Ino] != nil || p.folders[e.Replaced] != nil) {
			clear(p.folders)
		}
		var err error
		if *at, err = p.placesOf(e); err == errTooDeep {
			*at = places{lost: true}
		} else if err != nil {
			return nil, err
		}
		if out.lost = out.lost || at.lost; e.Type == dfs.TypeDir {
			touched[e.Ino], touched[e.Replaced] = true, true
		}
		for _, f := range [...]*folder{at.folder, at.from} {
			for ; f != nil && !seen[f]; f = f.folder {
				seen[f], touched[f.ino] = true, true
			}
		}
	}
	out.touched = slices.Sorted(maps.Keys(touched))
	if !p.log.keep(b, out, p.bytes+8*len(out.touched)) {
		return nil, nil
	}
	p.last = b.number
	return out, nil
}

func (p *placer) placesOf(e *meta.Event) (at places, err error) {
	switch {
	case e.Flags&meta.Unplaced != 0:
		return places{lost: true}, nil
	case e.Folder == 0:
		own, err := p.folder(e.Ino, e, 0)
		if err != nil {
			return at, err
		}
		return places{place: own.place}, nil
	case e.Name == "" && e.Flags&meta.OnlyKey == 0:
		at.name, err = p.nameOfFile(e)
	default:
		at.name = e.Name
	}
	if err == nil {
		at.folder, err = p.folder(e.Folder, e, 0)
	}
	if err == nil && e.Kind == meta.EventMoved {
		at.from, err = p.folder(e.From.Parent, e, 0)
	}
	return at, err
}

// nameBefore returns the name that an event has taken from an inode; none if it has only given one.
func nameBefore(turn *meta.Event, ino dfs.Ino) meta.Name {
	if turn.Ino != ino || turn.Kind == meta.EventRemoved {
		return meta.Name{Parent: turn.Folder, Name: turn.Name}
	}
	return turn.From
}

// nameOfFile returns the name that the backlink of an event stood for.
func (p *placer) nameOfFile(e *meta.Event) (string, error) {
	turn, _ := p.log.firstTurn(p.log.renames, e.Ino, e, p.rows.Index, func(turn *meta.Event) bool {
		was := nameBefore(turn, e.Ino)
		return was.Parent == e.Folder && p.rows.Hash(was.Name) == e.Hash
	})
	if turn != nil {
		return nameBefore(turn, e.Ino).Name, nil
	}
	return p.nameToday(e.Ino, row.Key2(row.KindDentry, uint64(e.Folder), e.Hash))
}

// nameToday returns the name of an inode in one row of entries, or nothing.
func (p *placer) nameToday(ino dfs.Ino, key []byte) (string, error) {
	stored, err := p.rows.Rows.Get(key)
	if stored == nil {
		return "", err
	}
	return p.nameIn(ino, stored)
}

func (p *placer) nameIn(ino dfs.Ino, stored []byte) (string, error) {
	list, err := row.DecodeDentries(stored)
	if i := slices.IndexFunc(list, func(d row.Dentry) bool { return d.Ino == ino }); i >= 0 {
		p.bytes += len(list[i].Name)
		return list[i].Name, err
	}
	return "", err
}

// folder returns a folder as it was right after an event. below counts the folders that have led here.
func (p *placer) folder(ino dfs.Ino, e *meta.Event, below int) (*folder, error) {
	if f := p.folders[ino]; f != nil {
		return f, nil
	} else if below > depthMax {
		return nil, errTooDeep
	}
	in, err := p.rows.InodeRow(ino)
	if err != nil {
		return nil, err
	}
	f := &folder{ino: ino, Permissions: &meta.Permissions{}} // which lets only root in
	if turn, _ := p.log.firstTurn(p.log.rights, ino, e, p.rows.Index, nil); turn != nil {
		f.Permissions = turn.Before
	} else if in != nil {
		if f.Permissions, err = p.rows.Permissions(in); err != nil {
			return nil, err
		}
	}
	var name meta.Name
	switch turn, _ := p.log.firstTurn(p.log.renames, ino, e, p.rows.Index, nil); {
	case turn != nil:
		name = nameBefore(turn, ino)
	case in == nil || in.Nlink == 0 || ino == dfs.RootIno:
	case p.log.isDetached(ino, p.rows.Index):
	default:
		name, err = p.nameOfFolder(in)
	}
	if f.name = name.Name; err == nil && name.Parent != 0 {
		if f.folder, err = p.folder(name.Parent, e, below+1); err == nil {
			f.depth = f.folder.depth + 1
		}
	}
	if err != nil {
		return nil, err
	} else if f.depth > depthMax {
		return nil, errTooDeep
	}
	p.folders[ino], p.bytes = f, p.bytes+folderBytes+len(f.ACL)+len(f.Long)
	return f, nil
}

// nameOfFolder returns today's place of a folder. It has no Parent if the folder has no name, and no Name if that is too hard to find.
func (p *placer) nameOfFolder(in *row.Inode) (at meta.Name, err error) {
	for _, link := range in.Backlinks {
		if at.Name, err = p.nameToday(in.Ino, row.Key2(row.KindDentry, uint64(link.Folder), link.Hash)); at.Name != "" || err != nil {
			return meta.Name{Parent: link.Folder, Name: at.Name}, err
		}
	}
	left := scannedMax
	err = p.rows.Rows.Scan(row.Key1(row.KindDentry, uint64(in.Parent)), row.After(row.KindDentry, uint64(in.Parent)), func(_, stored []byte) (_ bool, err error) {
		at.Name, err = p.nameIn(in.Ino, stored)
		left--
		return at.Name == "" && left > 0, err
	})
	if at.Name != "" || left == 0 {
		at.Parent = in.Parent
	}
	return at, err
}

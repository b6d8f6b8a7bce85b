package feed

import (
	"cmp"
	"context"
	"strings"

	"dfs"
	"dfs/internal/protocol/access"
	"dfs/meta"
	"dfs/meta/row"
	"dfs/object"
	"dfs/proto/metapb"
)

// A page fits in an extended attribute, which is how a mount passes it on. It ends with the event that fills it.
const (
	pageBytes  = dfs.XattrMax - 3*dfs.PathMax
	eventBytes = 160 // at most, without paths and ETag
)

// Query says who reads, and what.
type Query struct {
	Folder dfs.Ino
	Cred   dfs.Cred
	Within dfs.Ino       // the subvolume to which the caller is limited; 0: none
	Keys   bool          // the folder is a bucket, and the events get keys
	Kinds  uint32        // see metapb.ReadFeedRequest
	Except dfs.SessionID // whose changes are left out; 0: none
}

// Page is the result of a read.
type Page struct {
	Events []*metapb.FeedEvent
	Next   Cursor
	Nanos  int64 // the time of Next

	LacksBacklinks bool // a rescan stands for the change of a file from below format.Backlinks
}

// reader is one call of Read.
type reader struct {
	Query
	Page
	rows   Rows
	top    *row.Inode // the folder today; nil: it is gone
	isRoot bool
	bytes  int

	sights    map[*folder]sight
	lists     map[dfs.Ino]bool // see listsToday
	above     map[dfs.Ino]bool // see isAbove
	rescanned map[dfs.Ino]bool // in this page
	failure   error
}

// Read returns the next events behind a cursor, as far as the rows have them. Without a cursor it returns only that of the rows.
// A page without events has reached that one.
//
// It fails with EACCES unless the user may list the folder, and with ENOENT if that is gone and has no further events.
func (l *Log) Read(ctx context.Context, rows Rows, h History, q Query, from *Cursor) (Page, error) {
	q.Cred.Checked = false
	r := &reader{Query: q, rows: rows, isRoot: access.IsRoot(&q.Cred), sights: map[*folder]sight{}, lists: map[dfs.Ino]bool{}, rescanned: map[dfs.Ino]bool{}}
	r.Next, r.Nanos = Cursor{h.eraOf(h.Starts.Last()), afterEntry(rows.Index)}, rows.Nanos
	if err := r.open(l); err != nil {
		return Page{}, err
	}
	if from != nil {
		whole := h.has(*from) && from.compare(r.Next.point) <= 0 && r.scan(ctx, l, from.point)
		if !whole && r.top != nil {
			r.Events = []*metapb.FeedEvent{{
				Kind: metapb.FeedEvent_RESCAN, Gap: true, Cursor: r.Next.String(), TimeNanos: r.Nanos, Ino: uint64(r.Folder), Type: dfs.TypeDir, Name: &metapb.FeedName{},
			}}
		}
	}
	if r.failure == nil && r.top == nil && len(r.Events) == 0 {
		return Page{}, dfs.ENOENT
	}
	return r.Page, r.failure
}

func (r *reader) open(l *Log) error {
	if r.Folder.IsHidden() {
		return dfs.EROFS
	} else if r.Folder == 0 {
		return dfs.ENOENT
	}
	if r.top = r.today(r.Folder); r.top == nil || l.isDetached(r.Folder, r.rows.Index) {
		r.top = nil
		return r.failure
	}
	if err := r.rows.Within(r.Within).Visible(r.top); err != nil {
		return err
	} else if !r.top.IsDir() {
		return dfs.ENOTDIR
	}
	return r.rows.May(r.top, &r.Cred, mayList)
}

// scan fills the page. It reports false if the first events that it needs are gone.
func (r *reader) scan(ctx context.Context, l *Log, at point) (whole bool) {
	p := placer{log: l, rows: r.rows}
	for r.check(ctx.Err()) && r.failure == nil {
		b, whole := l.next(at)
		if whole && (b == nil || b.firstIndex() > r.rows.Index) {
			break
		}
		var found *placed
		if whole {
			found, r.failure = p.places(b)
		}
		if found == nil {
			if len(r.Events) > 0 { // the next read reports the gap
				r.endAtLastEvent()
			}
			return len(r.Events) > 0
		}
		if found.concerns(r.Folder) && !r.showBatch(b, found, at) {
			r.endAtLastEvent()
			break
		}
		at = b.end()
	}
	return true
}

// showBatch reports false if the page is full.
func (r *reader) showBatch(b *batch, found *placed, from point) bool {
	for i, e := range b.events() {
		if before(&e.EventFacts).compare(from) >= 0 {
			if r.show(e, &found.events[i]); r.bytes >= pageBytes {
				return false
			}
		}
	}
	return true
}

func (r *reader) endAtLastEvent() {
	last := r.Events[len(r.Events)-1]
	r.Next, _ = ParseCursor(last.Cursor) // add has written it
	r.Nanos = last.TimeNanos
}

// show adds what the reader sees of an event: one event at most.
func (r *reader) show(e *meta.Event, at *places) {
	switch {
	case e.Kind == meta.EventRights:
		r.showRights(e, at)
	case r.Keys && e.Flags&meta.NoKey != 0, !r.Keys && e.Flags&meta.OnlyKey != 0:
	case e.Ino == r.Folder || e.Replaced == r.Folder:
		r.showOwn(e, at)
	case r.Except != 0 && e.Session == r.Except:
	case at.lost:
		if r.mayBeBelow(e) && r.wants(e.Kind, e.Flags&meta.MovedIn != 0) {
			r.rescan(e, sight{ino: r.Folder})
			r.LacksBacklinks = r.LacksBacklinks || e.Flags&meta.LacksBacklinks != 0
		}
	case r.sightOf(at.folder).grade == unseen && r.sightOf(at.from).grade == unseen:
	case e.Flags&meta.OnlyKey != 0:
		s := r.sightOf(at.folder)
		if s.grade == seen {
			s.path += e.Name
		}
		r.showAt(e, e.Kind, false, s, at.folder)
	case e.Kind == meta.EventMoved:
		r.showMove(e, at)
	default:
		r.showAt(e, e.Kind, e.Flags&meta.MovedIn != 0, r.sightAt(at.place, e.Type, e.Long), at.folder)
	}
}

// mayBeBelow reports whether an event without a place may concern the reader. A file lies in its subvolume.
func (r *reader) mayBeBelow(e *meta.Event) bool {
	if r.top == nil || e.Flags&meta.Unplaced == 0 {
		return r.top != nil
	}
	inside, err := r.rows.Inside(r.top.Area, &dfs.Attr{Area: e.Folder})
	return r.check(err) && inside
}

// showRights has the reader list a folder that has opened or closed for it.
func (r *reader) showRights(e *meta.Event, at *places) {
	if e.Before.Lets(&r.Cred, mayList) == e.After.Lets(&r.Cred, mayList) {
		return
	}
	s := r.sightAt(at.place, dfs.TypeDir, e.Long)
	switch {
	case e.Ino == r.Folder:
		r.rescan(e, sight{ino: e.Ino})
	case s.grade == seen:
		r.rescan(e, sight{path: s.path, ino: e.Ino})
	case s.grade == vague:
		r.rescan(e, s)
	}
}

// showOwn shows an event about the reader's folder itself.
func (r *reader) showOwn(e *meta.Event, at *places) {
	own := sight{grade: seen, ino: r.Folder}
	switch {
	case r.top == nil && (!r.reached(at.folder) || e.Before != nil && !e.Before.Lets(&r.Cred, mayList)):
	case e.Kind == meta.EventRemoved, e.Replaced == r.Folder && e.Flags&meta.Exchanged == 0:
		gone := *e
		gone.Ino, gone.EventDetails = r.Folder, meta.NoDetails
		r.showAt(&gone, meta.EventRemoved, false, own, nil)
	case e.Kind&(meta.EventCreated|meta.EventMoved) != 0: // the reader may have known another folder under this path
		r.rescan(e, own)
	case r.Except == 0 || e.Session != r.Except:
		r.showAt(e, e.Kind, false, own, nil)
	}
}

// showMove shows a move of which the reader sees one end only as a creation or a removal.
func (r *reader) showMove(e *meta.Event, at *places) {
	from, to := r.sightAt(place{at.from, e.From.Name}, e.Type, e.Long), r.sightAt(at.place, e.Type, e.Long)
	switch {
	case e.Flags&meta.Exchanged != 0 || from.grade == unseen: // the other half of an exchange replaces the old name
		r.showAt(e, meta.EventCreated, true, to, at.folder)
	case to.grade == unseen:
		r.showAt(e, meta.EventRemoved, false, from, at.from)
	case from.grade == vague || to.grade == vague:
		r.rescan(e, sight{ino: r.Folder})
	case from.path == to.path: // an object has made way for a folder, and keeps its key
	default:
		if out := r.showAt(e, meta.EventMoved, false, to, at.folder); out != nil {
			out.From = r.name(from, at.from)
		}
	}
}

func (r *reader) wants(kind meta.EventKind, movedIn bool) bool {
	return r.Kinds == 0 || r.Kinds&uint32(kind) != 0 || movedIn && r.Kinds&uint32(meta.EventMoved) != 0
}

// showAt adds an event as one of some kind, and returns it; nil if the reader does not get it.
func (r *reader) showAt(e *meta.Event, kind meta.EventKind, movedIn bool, s sight, in *folder) *metapb.FeedEvent {
	if s.grade == unseen || !r.wants(kind, movedIn) {
		return nil
	} else if s.grade == vague {
		r.rescan(e, s)
		return nil
	}
	out := r.add(e, metapb.FeedEvent_Kind(kind), r.name(s, in))
	out.Uid, out.Session, out.Ino, out.Type, out.Size, out.MovedIn = e.UID, uint64(e.Session), uint64(e.Ino), e.Type, e.Size, movedIn
	if kind != meta.EventRemoved {
		out.Replaced = uint64(e.Replaced)
	}
	if r.Keys {
		out.Object = r.object(e)
		r.bytes += len(out.Object.Etag)
	}
	return out
}

// object describes the object of an event. As in a listing, only a user who may read it gets its digest.
func (r *reader) object(e *meta.Event) *metapb.FeedObject {
	o := &metapb.FeedObject{Version: uint64(e.Version), Marker: e.Flags&meta.Marker != 0, Old: e.Flags&meta.ForGood != 0, Put: e.Flags&meta.ByGateway != 0, Origin: uint32(e.Origin)}
	if e.Readers == nil || e.Readers.Lets(&r.Cred, meta.MayRead) {
		o.Etag = e.ETag
	}
	if e.Type == dfs.TypeFile && e.Ino != 0 {
		o.Etag = object.ETagOf(&dfs.Attr{Ino: e.Ino, Mode: e.Type, Size: e.Size, Written: e.Written}, object.Digest{ETag: o.Etag})
	}
	return o
}

// rescan has the reader list a folder again. Once is enough for a page, because the reader lists it after the whole page has happened.
// Below a folder that is gone there is nothing to list, and nobody has checked that the user could.
func (r *reader) rescan(e *meta.Event, s sight) {
	if r.top != nil && !r.rescanned[s.ino] {
		r.rescanned[s.ino] = true
		out := r.add(e, metapb.FeedEvent_RESCAN, r.name(s, nil))
		out.Ino, out.Type = uint64(s.ino), dfs.TypeDir
	}
}

func (r *reader) add(e *meta.Event, kind metapb.FeedEvent_Kind, name *metapb.FeedName) *metapb.FeedEvent {
	out := &metapb.FeedEvent{Kind: kind, Cursor: Cursor{r.Next.era, after(&e.EventFacts)}.String(), TimeNanos: e.Nanos, Name: name}
	r.Events, r.bytes = append(r.Events, out), r.bytes+eventBytes
	return out
}

func (r *reader) name(s sight, in *folder) *metapb.FeedName {
	if r.bytes += len(s.path); !r.Keys {
		s.path = strings.TrimSuffix(s.path, "/")
	}
	return &metapb.FeedName{Path: []byte(s.path), Folder: uint64(cmp.Or(in, &folder{}).ino)}
}

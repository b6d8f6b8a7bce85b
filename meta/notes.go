package meta

import (
	"slices"
	"strings"

	"dfs"
	"dfs/meta/row"
	"dfs/meta/versions"
	"dfs/object"
)

// This file makes the events of a command. It only reads, and adds no inode to those of the command. So a master that notes
// events writes the same rows as one that does not.

// Notes collects the events of commands. The zero value is ready.
type Notes struct {
	Events   []Event // of the commands that have succeeded. The owner calls EndEntry and Clear
	numbered int     // so many have their place in the log

	// Of the command under way:
	names   []nameChange
	guards  bool                     // it may change the rights of folders
	folders map[dfs.Ino]*Permissions // those that it has read, as they were before
	marker  object.VersionID         // the delete marker that it has added
}

// nameChange is an entry of a folder that led to one inode, and now leads to another. Either may be 0.
type nameChange struct {
	Name
	was, is dfs.Ino
}

// EndEntry numbers the events since the last call as those of an entry of the log.
func (n *Notes) EndEntry(index uint64) {
	for i := range n.Events[n.numbered:] {
		e := &n.Events[n.numbered+i]
		e.Index, e.Position = index, uint32(i)
	}
	n.numbered = len(n.Events)
}

// Clear forgets the events. It keeps their memory, unless a rare large commit has needed that.
func (n *Notes) Clear() {
	const keptMax = 8 << 10
	if clear(n.Events); cap(n.Events) > keptMax {
		n.Events = nil
	}
	n.Events, n.numbered = n.Events[:0], 0
}

func (n *Notes) begin(op Op) {
	clear(n.names)
	n.names, n.folders, n.marker = n.names[:0], nil, 0
	switch op.(type) {
	case *Recover, *PutSubvolume:
		n.guards = true
	case *SetAttr, *SetXattr, *RemoveXattr:
		n.guards = TraitsOf(op).Guards
	default:
		n.guards = false
	}
}

func (tx *tx) noteName(b *bucket, name string, was, is dfs.Ino) {
	if n := tx.notes; n != nil {
		n.names = append(n.names, nameChange{Name{b.backlink().Folder, name}, was, is})
	}
}

// noteFolder follows the first read of an inode. Later would be too late, because an operation writes an ACL at once.
func (tx *tx) noteFolder(in *row.Inode) (err error) {
	if n := tx.notes; n != nil && n.guards && in.IsDir() {
		if n.folders == nil {
			n.folders = map[dfs.Ino]*Permissions{}
		}
		n.folders[in.Ino], err = tx.v.Permissions(in)
	}
	return err
}

func (tx *tx) noteMarker(id object.VersionID) {
	if tx.notes != nil {
		tx.notes.marker = id
	}
}

// noteEvents follows the flush of a command that has succeeded.
func (tx *tx) noteEvents(rep Reply) error {
	if tx.notes == nil {
		return nil
	}
	switch op := tx.c.Op.(type) {
	case *BeginClone, *ContinueClone: // the tree has no name until it is whole
		return nil
	case *Closed:
		return tx.noteClosed(op)
	case *Purge:
		tx.notes.Events = append(tx.notes.Events, Event{EventFacts: EventFacts{Kind: EventPurged}, EventDetails: NoDetails})
		return nil
	case *Publish:
		return tx.notePublish(op, rep)
	case *DeleteObject:
		return tx.noteDelete(op, rep)
	}
	return tx.noteChanges()
}

func (tx *tx) noteChanges() error {
	for i := range tx.notes.names {
		if err := tx.noteNameChange(i); err != nil {
			return err
		}
	}
	for _, in := range tx.inodes {
		if err := tx.noteInodeChange(in); err != nil {
			return err
		}
	}
	return nil
}

// noteNameChange makes one event of the changes that belong together: both ends of a move, or the removal and the return of a name.
func (tx *tx) noteNameChange(i int) error {
	list := tx.notes.names
	c := list[i]
	find := func(fits func(nameChange) bool) int { return slices.IndexFunc(list, fits) }
	staysNamed := func(ino dfs.Ino) bool { return find(func(o nameChange) bool { return o.is == ino }) >= 0 }
	if c.is == 0 {
		if staysNamed(c.was) || find(func(o nameChange) bool { return o.is != 0 && o.Name == c.Name }) > i {
			return nil
		}
		e, err := tx.nameEvent(EventRemoved, c.Name, c.was)
		if err != nil {
			return err
		}
		if id := tx.notes.marker; id != 0 && e.Type == dfs.TypeFile {
			e.Flags, e.details().Version = e.Flags|Marker, id
		}
		return tx.noteNameless(e, c.was)
	}
	e, err := tx.nameEvent(EventCreated, c.Name, c.is)
	if err != nil {
		return err
	}
	if from := find(func(o nameChange) bool { return o.was == c.is }); from >= 0 {
		e.Kind, e.details().From = EventMoved, list[from].Name
	} else if tx.bringsContents(c.is) {
		e.Flags |= MovedIn
	}
	if op, is := tx.c.Op.(*Rename); is && op.Flags&dfs.RenameExchange != 0 {
		e.Flags, e.details().Replaced = e.Flags|Exchanged, c.was
	} else if was := list[find(func(o nameChange) bool { return o.Name == c.Name })].was; was != 0 && !staysNamed(was) {
		e.details().Replaced = was
		return tx.noteNameless(e, was)
	}
	return nil
}

// bringsContents reports whether an inode that has got a name may have bytes or entries for which there are no events.
func (tx *tx) bringsContents(ino dfs.Ino) bool {
	switch op := tx.c.Op.(type) {
	case *Create, *Publish:
		return false
	case *Rename:
		return ino != op.Whiteout // else it comes from the trash
	case *EndTreeJob, *Untrash: // also if it is empty: a reader must learn that it has had no name in between
		return true
	}
	in := tx.loaded(ino)
	return in == nil || !in.IsDir() || in.Size > 0
}

// noteNameless gives an event the permissions of a folder that has lost its name. Its rows will soon be gone.
func (tx *tx) noteNameless(e *Event, ino dfs.Ino) (err error) {
	if in := tx.loaded(ino); in != nil && in.IsDir() {
		e.details().Before, err = tx.v.Permissions(in)
	}
	return err
}

func (tx *tx) nameEvent(kind EventKind, at Name, ino dfs.Ino) (*Event, error) {
	in := tx.loaded(ino)
	if in == nil { // no operation changes a name without its inode
		in = &row.Inode{Attr: dfs.Attr{Ino: ino}}
	}
	e, err := tx.event(kind, in)
	e.Folder, e.Name = at.Parent, at.Name
	return e, err
}

// noteInodeChange makes the events of an inode whose names have stayed as they were.
func (tx *tx) noteInodeChange(in *row.Inode) error {
	if !in.Dirty || in.Nlink == 0 {
		return nil
	}
	named := func(c nameChange) bool { return c.was == in.Ino || c.is == in.Ino }
	if in.Touched && !slices.ContainsFunc(tx.notes.names, named) {
		kind := EventAttributes
		if in.Wrote && in.IsFile() {
			kind = EventWritten
		}
		// The owner stands for the user: one commit has the writes of many, and a kernel need not say who sets attributes.
		if err := tx.noteAtEachName(kind, in, in.UID); err != nil {
			return err
		}
	}
	before := tx.notes.folders[in.Ino]
	if before == nil {
		return nil
	}
	after, err := tx.v.Permissions(in)
	if err != nil || after.sameRights(before) {
		return err
	}
	e, err := tx.event(EventRights, in)
	e.details().Before, e.details().After = before, after
	return err
}

// noteAtEachName adds an event for each name of an inode.
func (tx *tx) noteAtEachName(kind EventKind, in *row.Inode, uid uint32) error {
	first, err := tx.event(kind, in)
	if first.UID = uid; in.IsDir() {
		return err
	}
	e, events := *first, tx.notes.Events[:len(tx.notes.Events)-1]
	for _, p := range in.Backlinks {
		e.Folder, e.Hash = p.Folder, p.Hash
		events = append(events, e)
	}
	if int(in.Nlink) > len(in.Backlinks) {
		e.Flags, e.Folder, e.Hash = e.Flags|Unplaced, in.Area, 0
		if in.Nlink <= row.BacklinksMax {
			e.Flags |= LacksBacklinks
		}
		events = append(events, e)
	}
	tx.notes.Events = events
	return err
}

// event adds an event without a place. The result is valid until the next one is added.
func (tx *tx) event(kind EventKind, in *row.Inode) (_ *Event, err error) {
	n, c := tx.notes, tx.c
	n.Events = append(n.Events, Event{EventDetails: NoDetails, EventFacts: EventFacts{
		Kind: kind, Type: in.Type(), UID: c.Cred.UID, Nanos: c.Time.Time().UnixNano(), Session: c.Session,
		Ino: in.Ino, Size: in.Size, Written: in.Written,
	}})
	e, digest := &n.Events[len(n.Events)-1], in.S3.Digest
	if in.S3.DigestRow {
		digest, err = (&KeyReader{V: tx.v}).Digest(in)
	}
	if digest.ETag != "" || in.S3.Long != "" {
		e.details().ETag, e.details().Long = digest.ETag, in.S3.Long
	}
	if digest.ETag != "" && in.IsFile() && err == nil {
		e.Readers, err = tx.v.Permissions(in)
	}
	if in.S3.Versioned {
		e.details().Version = versions.IDOf(&row.VersionRule{}, in)
	}
	if in.S3.Outdone { // another file has its key
		e.Flags |= NoKey
	}
	return e, FailureOf(err)
}

func (tx *tx) noteClosed(op *Closed) error {
	v, each := tx.v.Within(tx.tally.Area), tx.blankInode()
	for _, f := range op.Files {
		in, err := v.inodeIn(func() *row.Inode { return each }, f.Ino)
		if err == nil && in != nil && in.IsFile() && in.Nlink > 0 {
			err = tx.noteAtEachName(EventClosed, in, tx.tally.Restrict.Squash(dfs.Cred{UID: f.UID}).UID)
		}
		if err = FailureOf(err); err != nil {
			return err
		}
	}
	return nil
}

// notePublish ends with an EventClosed, because an object is whole at once.
func (tx *tx) notePublish(op *Publish, rep Reply) error {
	if op.Uploads {
		return nil
	}
	first := len(tx.notes.Events)
	err := tx.noteChanges()
	if err == nil {
		err = tx.noteAtEachName(EventClosed, tx.loaded(rep.Attr.Ino), tx.c.Cred.UID)
	}
	for i := first; i < len(tx.notes.Events); i++ {
		e := &tx.notes.Events[i]
		if e.Name = strings.Clone(e.Name); e.Ino == rep.Attr.Ino { // the clone lets go of the whole key
			e.Flags, e.details().Origin = e.Flags|ByGateway, op.Origin
		} else if e.Kind == EventRemoved { // the key had its other name
			e.Flags |= NoKey
		}
	}
	return err
}

// noteDelete gives the readers of buckets one event for the key. What happens to names does not tell them that: a delete marker
// or an old version has no name, and the removal of a version can bring another file back.
func (tx *tx) noteDelete(op *DeleteObject, rep Reply) error {
	if op.Uploads {
		return nil
	}
	in := &row.Inode{Attr: dfs.Attr{Mode: dfs.TypeFile}}
	if op.Key == "" || object.IsFolder(op.Key) {
		in.Mode = dfs.TypeDir
	}
	e, err := tx.event(EventRemoved, in)
	if err != nil {
		return err
	}
	e.Folder, e.Name, e.Flags = op.Folder, op.Key, OnlyKey|ByGateway
	if id := object.VersionID(rep.Copied); id != 0 {
		if e.details().Version = id &^ object.MarkerBit; op.Pick.Version != 0 {
			e.Flags |= ForGood
		} else {
			e.Flags |= Marker
		}
	}
	first := len(tx.notes.Events)
	err = tx.noteChanges()
	for i := first; i < len(tx.notes.Events); i++ {
		tx.notes.Events[i].Flags |= NoKey
	}
	return err
}

package meta

import (
	"bytes"

	"dfs"
	"dfs/internal/protocol/access"
	"dfs/meta/row"
	"dfs/object"
)

// EventKind says what a command has done to an inode.
type EventKind uint8

// The kinds. The first six have the numbers of metapb.FeedEvent_Kind.
const (
	EventCreated EventKind = 1 << iota
	EventWritten
	EventClosed
	EventAttributes
	EventMoved
	EventRemoved
	EventRights // a folder has other permissions, or has become a subvolume
	EventPurged // earlier events may have the names of a purged file
)

// EventFlags qualify an event.
type EventFlags uint16

// The flags.
const (
	MovedIn        EventFlags = 1 << iota // the new name leads to something that has contents already
	Exchanged                             // the move is one half of an exchange, so the replaced inode has the other name
	Unplaced                              // the file does not know all its names. Folder is its subvolume
	LacksBacklinks                        // and AddBacklinks would mend that
	ByGateway                             // it is the result of a PUT or a DELETE
	OnlyKey                               // it is for the readers of buckets only. Name is the rest of a key
	NoKey                                 // it is for all other readers
	Marker                                // the key has got a delete marker
	ForGood                               // a version has gone for good
)

// Event is a change as the command knows it: by inodes, without paths. No row has it. Package feed keeps events for a while.
type Event struct {
	EventFacts
	Name          string // see EventFacts.Folder
	*EventDetails        // never nil; most events share NoDetails
}

// EventFacts is the part of an event that has no pointers.
type EventFacts struct {
	Kind     EventKind
	Flags    EventFlags
	Type     uint32
	UID      uint32
	Position uint32 // among the events of its entry in the log
	Index    uint64 // of that entry
	Nanos    int64  // the time of the command
	Session  dfs.SessionID

	Ino           dfs.Ino
	Size, Written uint64

	// A change of a name has Folder and Name. A change of a file has one of its backlinks as Folder and Hash, which saves the
	// command a read. A change of a folder has neither.
	Folder dfs.Ino
	Hash   uint64
}

// EventDetails is what few events have.
type EventDetails struct {
	From     Name    // of a move
	Replaced dfs.Ino // which the name has led to

	// Before is a folder that has got other rights or lost its name, since no row has that afterwards. After is set with EventRights.
	Before, After *Permissions

	ETag, Long string // see row.Inode.S3
	Version    object.VersionID
	Origin     object.Origin
	Readers    *Permissions // of a file with an ETag, which tells something of its bytes
}

// NoDetails must not be changed.
var NoDetails = &EventDetails{}

// details returns details that belong to this event alone.
func (e *Event) details() *EventDetails {
	if e.EventDetails == NoDetails {
		e.EventDetails = &EventDetails{}
	}
	return e.EventDetails
}

// Permissions is what decides who sees the names in a folder, and under which keys; or who may read a file.
type Permissions struct {
	Mode, UID, GID uint32
	Subvolume      bool
	ACL            []byte
	Long           string // see row.Inode.S3
}

// Permissions reads those of an inode.
func (v View) Permissions(in *row.Inode) (*Permissions, error) {
	acl, err := v.ACLBytes(in, dfs.XattrAccessACL)
	return &Permissions{Mode: in.Mode, UID: in.UID, GID: in.GID, Subvolume: in.Area == in.Ino, ACL: bytes.Clone(acl), Long: in.S3.Long}, err
}

// Lets reports whether a user has all rights of mask.
func (s *Permissions) Lets(cred *dfs.Cred, mask uint32) bool {
	attr, acl := dfs.Attr{Mode: s.Mode, UID: s.UID, GID: s.GID, Flags: dfs.FlagAccessACL}, s.ACL
	if !access.NeedsACL(&attr, cred) {
		acl = nil
	}
	return access.May(&attr, acl, cred, mask) == nil
}

func (s *Permissions) sameRights(o *Permissions) bool {
	return s.Mode == o.Mode && s.UID == o.UID && s.GID == o.GID && s.Subvolume == o.Subvolume && bytes.Equal(s.ACL, o.ACL)
}

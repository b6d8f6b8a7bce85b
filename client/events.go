package client

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"path"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/client/internal/session"
	"dfs/internal/protocol/format"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// EventKind says what has happened. Each kind is a bit, so a sum of kinds is a filter.
type EventKind uint32

// The kinds of events.
const (
	Created    = EventKind(metapb.FeedEvent_CREATED)    // a name is new, or leads to another file
	Written    = EventKind(metapb.FeedEvent_WRITTEN)    // the bytes or the size of a file have changed
	Closed     = EventKind(metapb.FeedEvent_CLOSED)     // the last writer on a mount has closed the file, and all its bytes are stored
	Attributes = EventKind(metapb.FeedEvent_ATTRIBUTES) // mode, owner, times or extended attributes have changed
	Moved      = EventKind(metapb.FeedEvent_MOVED)      // a file or a folder has got another name
	Removed    = EventKind(metapb.FeedEvent_REMOVED)    // a name is gone, with all below it
	Rescan     = EventKind(metapb.FeedEvent_RESCAN)     // events are missing: list this folder again, with all below it
)

// String returns the name of a kind, such as "created". It joins several with commas.
func (k EventKind) String() string {
	var names []string
	for ; k != 0; k &= k - 1 {
		names = append(names, strings.ToLower(metapb.FeedEvent_Kind(1<<bits.TrailingZeros32(uint32(k))).String()))
	}
	return strings.Join(names, ",")
}

// Cursor is a place in the history of a cluster's changes. It is short text, which a program can store. It stays valid
// through elections and restarts, for any folder and any client.
type Cursor string

// EventName is a name as it was at the time of an event.
type EventName struct {
	Path   string  // from the watched folder, such as "a/b"; "." is that folder
	Folder dfs.Ino // which has the name; 0 for ".", and in a Rescan
}

// Name returns the last part of the path.
func (n EventName) Name() string { return path.Base(n.Path) }

// Event is one change. A file with several names gets a Written, Closed or Attributes for each.
type Event struct {
	Kind EventKind
	EventName
	From EventName // of a Moved

	Ino      dfs.Ino
	Type     uint32  // such as dfs.TypeDir
	Size     uint64  // after the change: the bytes of a file, or the entries of a folder
	Replaced dfs.Ino // Created, Moved: the name has led to this inode, which gets no Removed
	// MovedIn marks a Created that has come with its contents: from a place that the reader does not see, or as a hard link, a clone
	// or a restored file. No events follow for what it has already, so list such a folder.
	MovedIn bool
	Gap     bool // Rescan: the masters no longer have the events behind the cursor

	Time    time.Time     // of the change
	UID     uint32        // of the user; with Written and Attributes, of the file's owner
	Session dfs.SessionID // that has made the change; 0: the masters, as in a restore
	Cursor  Cursor        // to go on after this event
}

// EventQuery selects events.
type EventQuery struct {
	After Cursor // empty: the call returns at once, with only the cursor of the present
	// Kinds is a sum of kinds; 0: all. Rescan always comes. Moved includes each Created with MovedIn.
	Kinds  EventKind
	Others bool // leaves out the changes of this client
	NoWait bool
}

// EventPage is some events, in the order in which they took effect.
type EventPage struct {
	Events []Event
	Cursor Cursor // for the next query. It advances even without events
}

// ErrNoFeed is the answer of masters that have no change feed, or whose format level is too low for it.
var ErrNoFeed = fmt.Errorf("the change feed needs format level %d: upgrade all masters, and run 'dfs config set format-level %[1]d': %w", format.Feed, dfs.EOPNOTSUPP)

// Events returns the changes below a folder that the user may see. If there are none it waits up to 20 seconds for one, and may then
// return an empty page. A reader that passes on each page's cursor gets every change, or a Rescan in its place.
//
// It takes no lease, so it slows no writer. It fails with EINVAL for text that is no cursor, with EACCES if the user may not
// list the folder, and with ENOENT once the folder is removed and its last events are delivered.
func (fs *FS) Events(ctx context.Context, cred dfs.Cred, folder dfs.Ino, q EventQuery) (EventPage, error) {
	reply, err := fs.Gateway().ReadFeed(ctx, &metapb.ReadFeedRequest{
		Cred: rpc.CredToProto(cred), Folder: uint64(folder), After: string(q.After), Kinds: uint32(q.Kinds), Others: q.Others, NoWait: q.NoWait,
	})
	if err != nil {
		return EventPage{}, err
	}
	page := EventPage{Cursor: Cursor(reply.Cursor)}
	for _, e := range reply.Events {
		page.Events = append(page.Events, Event{
			Kind: EventKind(e.Kind), EventName: eventName(e.Name), From: eventName(e.From),
			Ino: dfs.Ino(e.Ino), Type: e.Type, Size: e.Size, Replaced: dfs.Ino(e.Replaced), MovedIn: e.MovedIn, Gap: e.Gap,
			Time: time.Unix(0, e.TimeNanos), UID: e.Uid, Session: dfs.SessionID(e.Session), Cursor: Cursor(e.Cursor),
		})
	}
	return page, nil
}

func eventName(n *metapb.FeedName) EventName {
	if n == nil {
		return EventName{}
	}
	return EventName{Path: path.Clean(string(n.Path)), Folder: dfs.Ino(n.Folder)}
}

// AskEvents is Events for the dfs command, which asks through a mount. Question and answer are encoded messages of the masters'
// feed. The answer has the verdict, so that the command can tell it from that of the mount.
func (fs *FS) AskEvents(ctx context.Context, cred dfs.Cred, folder dfs.Ino, question []byte) ([]byte, error) {
	asked := &metapb.ReadFeedRequest{}
	if err := proto.Unmarshal(question, asked); err != nil {
		return nil, dfs.EINVAL
	}
	reply, err := fs.Gateway().ReadFeed(ctx, &metapb.ReadFeedRequest{
		Cred: rpc.CredToProto(cred), Folder: uint64(folder), After: asked.After, Kinds: asked.Kinds, NoWait: asked.NoWait,
	})
	if errno, is := errors.AsType[dfs.Errno](err); is {
		reply = &metapb.ReadFeedReply{Errno: uint32(errno)}
	} else if err != nil {
		return nil, err
	}
	return proto.Marshal(reply)
}

// Bounds of the reads of the feed.
const (
	pollMax     = 30 * time.Second // the leader answers sooner, even without events
	watchersMax = 2048             // calls at once. They take half of what a connection carries, and leave the rest to programs
)

// ReadFeed is FS.Events in the form of the wire. It fills in the session.
func (g Gateway) ReadFeed(ctx context.Context, req *metapb.ReadFeedRequest) (reply *metapb.ReadFeedReply, err error) {
	fs, limit := g.fs, g.fs.cfg.OpTimeout
	defer fs.link.Polls.Add(-1)
	if fs.link.Polls.Add(1) > watchersMax {
		return nil, fmt.Errorf("this client has %d watchers already: %w", watchersMax, dfs.EAGAIN)
	}
	if req.After == "" { // the folder may be new, and the reader expects no events of what it has done before
		if err := fs.changes.FlushInTime(ctx); err != nil {
			return nil, err
		}
	} else if !req.NoWait {
		limit += pollMax
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := fs.link.Rest.Enter(ctx); err != nil {
		return nil, err
	}
	defer fs.link.Rest.Leave()
	// A poll takes no place in the throttle of reads, and its silence casts no doubt on the leader: heartbeats watch that.
	err = fs.link.Masters.CallStream(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		if fs.link.IsOfOtherHistory() { // the number of the folder may be that of another one now
			return session.ErrOtherHistory
		}
		req.Session = uint64(g.Session())
		reply, err = metapb.NewFeedClient(conn).ReadFeed(ctx, req)
		return err
	})
	if status.Code(err) == codes.Unimplemented || err == nil && dfs.Errno(reply.Errno) == dfs.EOPNOTSUPP {
		return nil, ErrNoFeed
	} else if err != nil {
		return nil, err
	}
	return reply, rpc.Errno(reply.Errno)
}

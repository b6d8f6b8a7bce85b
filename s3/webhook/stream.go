package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"dfs"
	"dfs/client"
	"dfs/client/objects"
	"dfs/internal/wait"
	"dfs/object"
	"dfs/proto/metapb"
)

// rescanSlack is how much older than the cursor an object may be that a rescan announces. A mount dates a write before it
// sends it, by its own clock, and closes the file later still.
const rescanSlack = time.Minute

// event is one post.
type event struct {
	stream *stream
	after  position // a gateway that takes over begins here, as long as this event is not acknowledged
	queued time.Time

	name, rule string
	nanos      int64
	sequence   int64
	uid        uint32

	key, etag string
	ino, size uint64
	version   object.VersionID
	source    source
}

// source says how a new object has come.
type source uint8

const (
	published source = iota + 1 // by a gateway, or found by a listing
	closed                      // by a writer on a mount
	renamed                     // on a mount, or linked, cloned or restored
)

// stream turns the feed of one bucket into events. Only its goroutine uses the fields from at on.
type stream struct {
	delivery *delivery
	progress *progress       // under the lock of the delivery
	ctx      context.Context // ends with the subscription
	bucket   string

	at       position
	sequence int64 // of the last event
	rules    rules
	objects  objects.Bucket
}

func (s *stream) run() {
	for s.ctx.Err() == nil {
		err := s.readPage()
		if errors.Is(err, dfs.EACCES) {
			err = errors.New("its owner may not list its folder, or does not own that any more")
		} else if errors.Is(err, dfs.ENXIO) || errors.Is(err, dfs.ENOENT) {
			err = errors.New("it has no folder")
		}
		if err != nil {
			err = fmt.Errorf("cannot read the changes of the bucket %s: %w", s.bucket, err)
		}
		if s.ctx.Err() == nil && s.delivery.noteReading(s.progress, err) {
			s.delivery.cfg.Logger.Warn("a webhook gets no events for now", "webhook", s.delivery.name, "err", err)
		}
		if err != nil {
			wait.For(s.ctx, reportEvery)
		}
	}
}

// ownersView returns a bucket as its owner sees it, so that no event names what the owner could not list. The entry may be nil.
func ownersView(store *objects.Store, entry *metapb.Bucket) objects.Bucket {
	return store.Bucket(&metapb.Scope{Actor: entry.GetOwner(), Path: entry.GetPath(), Folder: entry.GetFolder(), Guest: true})
}

// readRules gets the bucket from the gateway's cache.
func (s *stream) readRules() error {
	store := s.delivery.cfg.Store
	entry, err := store.Named(s.ctx, s.bucket)
	if err != nil || entry == nil {
		return cmp.Or(err, error(dfs.ENXIO))
	}
	s.rules, s.objects = object.RulesFor(entry.Settings, s.delivery.name), ownersView(store, entry)
	return nil
}

// readPage queues the next events. After an error, the next call begins with the change that it has failed at.
func (s *stream) readPage() error {
	if err := s.readRules(); err != nil {
		return err
	}
	page, err := s.objects.Events(s.ctx, client.EventQuery{After: client.Cursor(s.at.cursor), Kinds: client.Closed | client.Moved | client.Removed})
	if err == nil && len(page.Events) > 0 {
		err = s.readRules() // a client may have set a rule during the wait, and then written an object
	}
	if err != nil {
		return err
	}
	for _, change := range page.Events {
		if err := s.translate(change); err != nil {
			return err
		}
		s.advance(position{change.Cursor, change.TimeNanos})
	}
	s.advance(position{page.Cursor, page.TimeNanos})
	return nil
}

func (s *stream) advance(to position) {
	s.at = to
	s.delivery.advance(s.progress, to)
}

// translate queues the events of one change.
func (s *stream) translate(c *metapb.FeedEvent) error {
	key, from, o := string(c.Name.GetPath()), string(c.From.GetPath()), c.Object
	e := event{nanos: c.TimeNanos, uid: c.Uid, key: key, version: object.VersionID(o.GetVersion())}
	made := e
	made.ino, made.etag, made.source = c.Ino, o.GetEtag(), renamed
	folder := c.Type == dfs.TypeDir
	if !folder {
		made.size = c.Size
	}
	switch c.Kind {
	case metapb.FeedEvent_RESCAN:
		if key != "" { // the owner may now list this folder, as at the end of root's cp -a. So its objects are new, whatever their age
			return s.listArrived(c)
		}
		return s.rescan(c)
	case metapb.FeedEvent_CLOSED:
		if made.source = closed; o.GetPut() {
			made.source = published
		}
		return s.offer(createdBy[min(int(o.GetOrigin()), len(createdBy)-1)], made)
	case metapb.FeedEvent_REMOVED:
		if folder && c.Size > 0 { // it has gone with its contents, which nobody can list any more
			s.noteGap(key, c.TimeNanos, c.TimeNanos)
		}
		switch {
		case o.GetMarker() && !o.GetOld():
			return s.offer(markerCreated, e)
		case folder && !o.GetPut() && o.GetEtag() == "": // only a folder that a client has put is an object for receivers
			return nil
		}
		return s.offer(deleted, e)
	}
	if folder {
		return s.listArrived(c)
	}
	if c.Kind == metapb.FeedEvent_MOVED {
		e.key, e.version = from, 0
		if err := s.offer(deleted, e); err != nil {
			return err
		}
	}
	return s.offer(createdBy[object.ByPut], made)
}

// offer queues an event if a rule wants it.
func (s *stream) offer(name string, e event) error {
	if e.rule, e.name = s.rules.match(name, e.key); e.name == "" {
		return nil
	}
	s.sequence = max(s.sequence+1, e.nanos) // many changes share one time
	e.stream, e.after, e.sequence = s, s.at, s.sequence
	return s.delivery.enqueue(&e)
}

// listArrived announces the objects of a folder that has come with its contents, and after a move the end of their former keys.
func (s *stream) listArrived(c *metapb.FeedEvent) error {
	to, from := string(c.Name.GetPath()), string(c.From.GetPath())
	vacates := c.Kind == metapb.FeedEvent_MOVED && s.rules.mayWant(removed, from)
	if !vacates && !s.rules.mayWant(created, to) {
		return nil
	}
	return s.list(to, func(e event, _ int64) error {
		if e.nanos = c.TimeNanos; vacates {
			if err := s.offer(deleted, event{nanos: e.nanos, uid: c.Uid, key: from + strings.TrimPrefix(e.key, to)}); err != nil {
				return err
			}
		}
		return s.offer(createdBy[object.ByPut], e)
	})
}

// rescan makes up for events that the feed does not have: it announces the objects that are younger than the cursor.
// Their age is that of lifecycle rules, which no program can set back.
func (s *stream) rescan(c *metapb.FeedEvent) error {
	oldest := time.Unix(0, s.at.nanos).Add(-rescanSlack).Unix()
	if c.Gap { // the other reasons, such as a write to a file that does not know its names, hide no removal
		s.noteGap("", s.at.nanos, c.TimeNanos)
	}
	if !s.rules.mayWant(created, "") {
		return nil
	}
	return s.list("", func(e event, since int64) error {
		if e.nanos = time.Unix(since, 0).UnixNano(); since < oldest {
			return nil
		}
		s.sequence = max(s.sequence, c.TimeNanos) // the listing shows the state of now, whatever the object's age is
		return s.offer(created, e)
	})
}

// list calls fn for the objects below a folder, each with the second from which its age counts.
func (s *stream) list(folder string, fn func(e event, since int64) error) error {
	err := s.objects.Pages(s.ctx, objects.Query{Prefix: folder, Ages: true}, func(keys []*metapb.ListedKey) error {
		for _, k := range keys {
			if k.Since == 0 { // an empty folder from a mount
				continue
			}
			if err := fn(event{uid: k.Uid, key: k.Key, etag: k.Etag, ino: k.Ino, size: k.Size, source: published}, k.Since); err != nil {
				return err
			}
		}
		return nil
	})
	if folder != "" && errors.Is(err, dfs.EACCES) { // a listing of the bucket passes over such a folder too
		return nil
	}
	return err
}

// noteGap tells the admin of removals below a folder that cannot be announced, if a rule wants them.
func (s *stream) noteGap(folder string, fromNanos, toNanos int64) {
	if s.rules.mayWant(removed, folder) {
		s.delivery.noteGap(&metapb.WebhookGap{Bucket: s.bucket, FromNanos: fromNanos, ToNanos: toNanos})
	}
}

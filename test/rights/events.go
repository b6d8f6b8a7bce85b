package rights

import (
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"strings"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/proto/metapb"
)

// feed is what the model knows of the change feed of a round.
type feed struct {
	first, last string             // cursors: of the round's beginning, and of the last check
	recent      listers            // who could list what at some moment since that check
	then        map[string]listers // recent, for each event, by idOf
}

// idOf is the cursor of an event without its era. The era changes when a master leads that has run for only some seconds.
func idOf(e *metapb.FeedEvent) string {
	_, place, _ := strings.Cut(e.Cursor, "-")
	return place
}

// listers has the folders that users can list, with each folder above them.
type listers map[lister]bool

type lister struct {
	user   uint32
	folder uint64
}

func (n *node) listable(u User) bool {
	return n == nil || n.grants(u, read|pass) && n.parent.listable(u)
}

func (w *world) noteListable() {
	for _, n := range w.tree.folders() {
		for _, u := range users {
			if n.listable(u) {
				w.feed.recent[lister{u.ID, n.ino}] = true
			}
		}
	}
}

func (w *world) beginEvents() (err error) {
	w.mount, w.feed = w.Mounts[0], feed{recent: listers{}, then: map[string]listers{}}
	w.tree.ino = w.inode("/")
	w.noteListable()
	_, w.feed.first, err = w.events(root, "")
	w.feed.last = w.feed.first
	return err
}

// checkEvents has each user read all events of the round. An event may show a name only if the user could list its folder then, and
// can today. So an old cursor must not help a user after a folder has opened or closed.
func (w *world) checkEvents() error {
	f := &w.feed
	for _, mount := range w.Mounts {
		if _, err := unix.Getxattr(mount, dfs.XattrWriteBack, nil); err != nil {
			return fmt.Errorf("write back: %w", err)
		}
	}
	fresh, last, err := w.events(root, f.last)
	if err != nil {
		return err
	}
	for _, e := range fresh {
		f.then[idOf(e)] = f.recent
	}
	today := map[uint64]*node{}
	for _, n := range w.tree.folders() {
		today[n.ino] = n
	}
	for _, u := range users {
		events, _, err := w.events(u, f.first)
		if errors.Is(err, unix.EACCES) && !w.tree.listable(u) {
			continue
		} else if err != nil {
			return fmt.Errorf("events for user %d: %w", u.ID, err)
		}
		hidden := maps.Clone(f.then)
		for _, e := range events {
			delete(hidden, idOf(e))
			for _, name := range []*metapb.FeedName{e.Name, e.From} {
				if folder := name.GetFolder(); folder != 0 && u.ID != 0 {
					if w.count("events shown"); !f.then[idOf(e)][lister{u.ID, folder}] || !today[folder].listable(u) {
						return fmt.Errorf("user %d gets a forbidden name: %v", u.ID, e)
					}
				}
			}
		}
		if len(hidden) > 0 && u.ID != 0 {
			w.count("events hidden")
		}
	}
	f.last, f.recent = last, listers{}
	w.noteListable()
	return nil
}

// events reads the feed of a whole mount as a user, the way that dfs watch does.
func (w *world) events(u User, after string) (all []*metapb.FeedEvent, cursor string, err error) {
	cursor = after
	err = u.do(func() error {
		for answer := make([]byte, dfs.XattrMax); ; {
			question, _ := proto.Marshal(&metapb.ReadFeedRequest{After: cursor, NoWait: true}) // it has only a text and a flag
			n, err := unix.Getxattr(w.mount, dfs.XattrEvents+base64.RawURLEncoding.EncodeToString(question), answer)
			reply := &metapb.ReadFeedReply{}
			if err == unix.EINTR {
				continue
			} else if err == nil {
				err = proto.Unmarshal(answer[:n], reply)
			}
			if err == nil && reply.Errno != 0 {
				err = unix.Errno(reply.Errno)
			}
			if all, cursor = append(all, reply.Events...), reply.Cursor; err != nil || len(reply.Events) == 0 {
				return err
			}
		}
	})
	return all, cursor, err
}

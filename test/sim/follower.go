package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"strings"
	"time"

	"dfs"
	"dfs/client"
)

// follower builds a tree from the change feed, while the faults happen. It lists a folder only when an event tells it to.
type follower struct {
	*run
	fs     *client.FS
	cred   dfs.Cred
	pause  time.Duration // after each page
	cursor client.Cursor
	stop   context.CancelFunc
	done   chan struct{}

	picture
	unlisted []dfs.Ino
	exact    bool // no listing is ahead of the cursor, so the picture is that of the next event's time

	events, gaps int
}

// picture is a tree by inodes. So it stays right when a listing is newer than the events that follow it.
type picture struct {
	folders map[dfs.Ino]map[string]dfs.Ino
	sizes   map[dfs.Ino]uint64 // of files
}

func newPicture() picture {
	return picture{map[dfs.Ino]map[string]dfs.Ino{}, map[dfs.Ino]uint64{}}
}

// beginFollowers starts a reader that keeps up. With a shuffler there are also a slow one, and two of an ordinary user.
func (r *run) beginFollowers() {
	if r.switches { // a client without a token could not go on
		return
	}
	user := dfs.Cred{UID: 1000, GID: 1000}
	all := []*follower{{cred: root, pause: time.Second / 4}}
	if r.shuffles {
		all = append(all, &follower{cred: root, pause: 3 * time.Second}, &follower{cred: user}, &follower{cred: user, pause: time.Second})
	}
	for i, f := range all {
		var err error
		if f.fs, err = r.cluster.dial(fmt.Sprint("follower-", i), func() {}); err != nil {
			r.failf("follower: %v", err)
			return
		}
		ctx, stop := context.WithCancel(context.Background())
		f.run, f.stop, f.done, f.picture, f.unlisted = r, stop, make(chan struct{}), newPicture(), []dfs.Ino{dfs.RootIno}
		r.followers = append(r.followers, f)
		go func() {
			defer close(f.done)
			for ctx.Err() == nil {
				if _, err := f.step(ctx, !f.exact); err != nil {
					time.Sleep(pollInterval)
				}
				time.Sleep(f.pause)
			}
		}()
	}
}

// step takes one page, and makes the listings that are due. It reports whether there was nothing to do.
func (f *follower) step(ctx context.Context, noWait bool) (idle bool, err error) {
	page, err := f.fs.Events(ctx, f.cred, dfs.RootIno, client.EventQuery{After: f.cursor, NoWait: noWait})
	if errno, is := errors.AsType[dfs.Errno](err); is {
		f.failf("follower: %v", errno)
	}
	if err != nil {
		return false, err
	}
	idle = len(page.Events)+len(f.unlisted) == 0
	f.cursor, f.exact = page.Cursor, f.exact || idle
	for _, e := range page.Events {
		f.apply(e)
	}
	for ; len(f.unlisted) > 0; f.unlisted = f.unlisted[1:] {
		if err := f.list(ctx, f.picture, f.unlisted[0]); err != nil {
			return false, err
		}
	}
	return idle, nil
}

func (f *follower) apply(e client.Event) {
	if f.events++; f.exact && f.cred.UID == 0 { // a user may lack the events of a folder that has closed since, until its rescan
		f.checkPaths(e)
	}
	switch e.Kind {
	case client.Moved:
		delete(f.folders[e.From.Folder], e.From.Name())
		fallthrough
	case client.Created:
		if names := f.folders[e.Folder]; names != nil {
			names[e.Name()] = e.Ino
		}
	case client.Removed:
		delete(f.folders[e.Folder], e.Name())
	}
	switch {
	case e.Type == dfs.TypeFile:
		f.sizes[e.Ino] = e.Size
	case e.Type != dfs.TypeDir:
	case e.Kind == client.Rescan, e.MovedIn, e.Kind == client.Moved && f.folders[e.Ino] == nil: // the last has dodged a listing
		if f.forget(e.Ino); e.Gap {
			f.picture, f.gaps = newPicture(), f.gaps+1
		}
		f.unlisted, f.exact = append(f.unlisted, e.Ino), false
	case e.Kind == client.Created && (f.exact || f.folders[e.Ino] == nil):
		f.folders[e.Ino] = map[string]dfs.Ino{}
	}
}

func (p picture) forget(folder dfs.Ino) {
	names := p.folders[folder]
	delete(p.folders, folder)
	for _, ino := range names {
		p.forget(ino)
	}
}

// checkPaths fails the run unless the paths of an event lead to its inodes.
func (f *follower) checkPaths(e client.Event) {
	want := map[string]dfs.Ino{e.Path: e.Ino}
	if e.Kind&(client.Created|client.Moved) != 0 {
		want = map[string]dfs.Ino{e.Path: e.Replaced, path.Dir(e.Path): e.Folder}
	}
	if e.Kind == client.Moved {
		want[e.From.Path] = e.Ino
	}
	for at, ino := range want {
		found := dfs.RootIno
		for name := range strings.SplitSeq(at, "/") {
			if name != "." {
				found = f.folders[found][name]
			}
		}
		if found != ino {
			f.failf("follower: %s was inode %d at the time of %+v", at, found, e)
		}
	}
}

// list puts a folder into a picture, with all below it that the user may list.
func (f *follower) list(ctx context.Context, p picture, folder dfs.Ino) error {
	names := map[string]dfs.Ino{}
	var below []dfs.Ino
	for cookie, end := uint64(0), false; !end; {
		part, err := f.fs.ReadDir(ctx, f.cred, folder, cookie, 256, true)
		if errors.Is(err, dfs.EACCES) || errors.Is(err, dfs.ENOENT) || errors.Is(err, dfs.ESTALE) {
			break // an event follows, or has come
		} else if err != nil {
			return err
		}
		for _, e := range part.Entries {
			if names[e.Name], cookie = e.Ino, e.Cookie; e.Type == dfs.TypeDir {
				below = append(below, e.Ino)
			} else if e.Type == dfs.TypeFile {
				attr, err := f.fs.GetAttr(ctx, e.Ino)
				if err != nil {
					return err
				}
				p.sizes[e.Ino] = attr.Size
			}
		}
		end = part.End
	}
	p.folders[folder] = names
	for _, ino := range below {
		if err := f.list(ctx, p, ino); err != nil {
			return err
		}
	}
	return nil
}

// describe has a text for each path below a folder.
func (p picture) describe(all map[string]string, at string, folder dfs.Ino) map[string]string {
	for name, ino := range p.folders[folder] {
		if all[at+"/"+name] = fmt.Sprint("inode ", ino, " of ", p.sizes[ino], " bytes"); len(at) < dfs.PathMax {
			p.describe(all, at+"/"+name, ino)
		}
	}
	return all
}

// checkFollowers compares each picture with the real tree, and ends the followers.
func (r *run) checkFollowers() {
	ctx := context.Background()
	for _, f := range r.followers {
		f.stop()
		<-f.done
		real := newPicture()
		if r.failed() || !r.cluster.until("listing between two events", healTimeout, pollInterval, func() error {
			_, err := f.step(ctx, true)
			if real = newPicture(); err == nil {
				err = f.list(ctx, real, dfs.RootIno)
			}
			if idle, stepErr := f.step(ctx, true); !idle {
				return errors.Join(err, stepErr, errors.New("the tree still changes"))
			}
			return err
		}) {
			break
		}
		got, want := f.describe(map[string]string{}, "", dfs.RootIno), real.describe(map[string]string{}, "", dfs.RootIno)
		paths := maps.Clone(got)
		maps.Copy(paths, want)
		for at := range paths {
			if got[at] != want[at] {
				r.failf("by the events of user %d, %s is %q, and not %q", f.cred.UID, at, got[at], want[at])
			}
		}
	}
	r.endFollowers()
}

func (r *run) endFollowers() {
	for _, f := range r.followers {
		f.stop()
		<-f.done
		_ = f.fs.Close() // it has written nothing
	}
}

package replay

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"dfs"
	"dfs/client"
	"dfs/internal/wait"
)

const (
	retryFirst = 20 * time.Millisecond
	retryMax   = 5 * time.Second
	idleMax    = 30 * time.Second      // then the child ends, because a node of Kubernetes may have a hundred mounts
	watchMax   = 20 * time.Millisecond // for a program to watch a new folder
)

// top is the deepest existing folder that has all the folders of Config in it. One reader of the feed follows it, so those
// folders may come and go.
type top struct {
	ino  dfs.Ino
	path string // from the root
}

// Prepare comes before a new mount serves, so that no later change is missed. It returns the folders that do not exist yet.
func (r *Replayer) Prepare(ctx context.Context) (missing []string, err error) {
	if err := check(); err != nil {
		return nil, err
	}
	for _, folder := range r.cfg.Folders {
		if t, err := r.find(ctx, folder); err != nil {
			return nil, err
		} else if t.path != folder {
			missing = append(missing, folder)
		}
	}
	t, err := r.find(ctx, common(r.cfg.Folders))
	if err != nil {
		return nil, err
	}
	page, err := r.cfg.FS.Events(ctx, r.cfg.Cred, t.ino, client.EventQuery{})
	r.cfg.State.SetCursor(page.Cursor)
	return missing, err
}

// common returns the deepest path that has all folders in it.
func common(folders []string) string {
	above := folders[0]
	for slices.ContainsFunc(folders, func(f string) bool { return !within(f, above) }) {
		above = path.Dir(above)
	}
	return above
}

func within(name, folder string) bool {
	return folder == "." || name == folder || strings.HasPrefix(name, folder+"/")
}

// find returns the deepest folder that exists on a path.
func (r *Replayer) find(ctx context.Context, folder string) (top, error) {
	t := top{ino: r.cfg.Root, path: "."}
	if folder == "." {
		return t, nil
	}
	for name := range strings.SplitSeq(folder, "/") {
		attr, err := r.cfg.FS.Lookup(ctx, r.cfg.Cred, t.ino, name)
		if isGone(err) || err == nil && !attr.IsDir() {
			break
		} else if err != nil {
			return t, fmt.Errorf("folder %q: %w", "/"+folder, err)
		}
		t.ino, t.path = attr.Ino, path.Join(t.path, name)
	}
	return t, nil
}

// follow replays the feed until ctx ends.
func (r *Replayer) follow(ctx context.Context) {
	defer r.endChild()
	var t top
	used := time.Now()
	for pause := retryFirst; ctx.Err() == nil; {
		events, next, err := r.read(ctx, &t)
		if err == nil && len(events) > 0 {
			err, used = r.replayAll(ctx, events), time.Now()
		}
		if err == nil {
			r.cfg.State.SetCursor(next)
			if pause = retryFirst; time.Since(used) > idleMax {
				r.endChild()
			}
		} else if ctx.Err() == nil {
			if pause > 8*retryFirst { // the first attempts also fail during an unmount
				r.cfg.Mount.Complain(err)
			}
			wait.For(ctx, pause)
			t, pause = top{}, min(2*pause, retryMax)
		}
	}
}

// read waits for events, and returns those that may concern a program here.
func (r *Replayer) read(ctx context.Context, t *top) (events []client.Event, next client.Cursor, err error) {
	after := r.cfg.State.Cursor()
	if t.ino == 0 {
		if *t, err = r.find(ctx, common(r.cfg.Folders)); err != nil {
			return nil, "", err
		}
	}
	read := *t
	page, err := r.cfg.FS.Events(ctx, r.cfg.Cred, read.ino, client.EventQuery{After: after, Others: true})
	if errors.Is(err, dfs.EINVAL) && after != "" {
		return nil, "", nil
	} else if err != nil && !isGone(err) {
		return nil, "", err
	}
	now, findErr := r.find(ctx, common(r.cfg.Folders))
	if findErr != nil {
		return nil, "", findErr
	}
	switch *t = now; {
	case now.ino != read.ino && within(read.path, now.path): // the folder is gone or replaced, so the page lacks what has happened at its path
		return nil, after, nil
	case err != nil:
		return nil, "", err
	case after == "":
		return []client.Event{{Kind: client.Rescan, Ino: read.ino}}, page.Cursor, nil
	}
	wanted := func(name client.EventName) bool {
		return name.Path != "" && slices.ContainsFunc(r.cfg.Folders, func(f string) bool { return within(path.Join(read.path, name.Path), f) })
	}
	for _, e := range page.Events {
		switch {
		case e.Kind == client.Rescan && !wanted(e.EventName): // it may be about a folder above the wanted ones
			for _, folder := range r.cfg.Folders {
				if below, err := r.find(ctx, folder); err == nil && within(folder, path.Join(read.path, e.Path)) {
					events = append(events, client.Event{Kind: client.Rescan, Ino: below.ino, Cursor: e.Cursor})
				}
			}
		case (wanted(e.EventName) || wanted(e.From)) && !slices.Contains(r.cfg.Earlier, e.Session):
			if e.Path == "." {
				e.Ino = read.ino
			}
			events = append(events, e)
		}
	}
	return events, page.Cursor, nil
}

// replayAll replays events in order. After a failure, the cursor is before the first one that is not done.
func (r *Replayer) replayAll(ctx context.Context, events []client.Event) error {
	for len(events) > 0 {
		if rest := r.setInside(true); rest > 0 {
			if err := wait.Pause(ctx, rest); err != nil {
				return err
			}
			continue
		}
		var err error
		if err = r.enter(ctx); err == nil {
			events, err = r.replayUntilPause(ctx, events)
		}
		if r.folder = 0; r.run(ctx, &script{order: order{Call: leave}}) != nil {
			r.endChild()
		}
		if r.setInside(false); err != nil {
			return err
		}
	}
	return nil
}

// enter takes the child into the mount. It gets no other order unless the mount has seen it there: on another file system
// its calls would be real.
func (r *Replayer) enter(ctx context.Context) error {
	if err := r.startChild(ctx); err != nil {
		return err
	}
	s := &script{order: order{Call: enter, Name: r.cfg.Mountpoint}}
	if err := r.run(ctx, s); err != nil {
		return fmt.Errorf("cannot enter the mount: %w", err)
	}
	if !s.answered.Load() {
		return errors.New("the mount was moved or covered, or it is from another pid namespace: mount it again")
	}
	return nil
}

func (r *Replayer) replayUntilPause(ctx context.Context, events []client.Event) (rest []client.Event, err error) {
	for ; len(events) > 0 && r.setInside(true) == 0; events = events[1:] {
		e := &events[0]
		err := r.replay(ctx, e)
		if _, verdict := errors.AsType[dfs.Errno](err); verdict || isErrno(err) { // it would fail again, and hold up all later events
			r.cfg.Mount.Complain(fmt.Errorf("%q was %v: %w", e.Path, e.Kind, err))
			_ = r.callByHandle(ctx, e.Folder, attrib)
		} else if err != nil {
			return events, err
		}
		r.cfg.State.SetCursor(e.Cursor)
		if len(events) > 1 && e.Kind == client.Created && events[1].Folder == e.Ino && r.folder == e.Folder {
			r.awaitWatch(ctx, e.Ino)
		}
	}
	return events, nil
}

// awaitWatch gives a program that watches a tree the time to add a new folder. On the other mount the next change may have
// come much later.
func (r *Replayer) awaitWatch(ctx context.Context, folder dfs.Ino) {
	const step = time.Millisecond // also from the lookup to the watch
	for end, known := time.Now().Add(watchMax), false; !known && time.Now().Before(end); {
		known = r.cfg.Knows(folder)
		wait.For(ctx, step)
	}
}

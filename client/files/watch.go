package files

import (
	"dfs"
	"dfs/client"
)

// Watcher reads the changes below one folder, from all clients. It follows the folder when that moves. It holds nothing between
// two calls, so it needs no Close. It is for one goroutine.
type Watcher struct {
	fs     *FS
	name   string
	folder dfs.Ino
	query  client.EventQuery // After is behind the events that wait
	cursor client.Cursor
	events []client.Event
}

// Watch begins to watch a folder, with all below it that the user may list. Without q.After it begins now: list the folder
// afterwards, and no change is missed.
func (f *FS) Watch(name string, q client.EventQuery) (*Watcher, error) {
	folder, err := f.Within(name)
	if err != nil {
		return nil, err
	}
	w := &Watcher{fs: f, name: name, folder: folder.root, query: q, cursor: q.After}
	w.query.NoWait = true
	if err := w.fill(); err != nil {
		return nil, err
	}
	w.query.NoWait = q.NoWait
	return w, nil
}

// Next waits for the next event, until the context of the FS ends. Its paths begin at the watched folder. With EventQuery.NoWait
// it fails with EAGAIN if there is none.
//
// After the last event of a removed folder it fails with fs.ErrNotExist. After a timeout, call it again: no event is lost.
func (w *Watcher) Next() (client.Event, error) {
	for len(w.events) == 0 {
		if err := w.fill(); err != nil {
			return client.Event{}, err
		} else if len(w.events) == 0 && w.query.NoWait {
			return client.Event{}, failed("watch", w.name, dfs.EAGAIN)
		}
	}
	e := w.events[0]
	if w.events, w.cursor = w.events[1:], e.Cursor; len(w.events) == 0 {
		w.cursor = w.query.After
	}
	return e, nil
}

// Cursor returns the place behind the events that Next has returned. A later Watch goes on from there.
func (w *Watcher) Cursor() client.Cursor { return w.cursor }

func (w *Watcher) fill() error {
	page, err := w.fs.client.Events(w.fs.ctx, w.fs.cred, w.folder, w.query)
	if err != nil {
		return failed("watch", w.name, err)
	}
	if w.events, w.query.After = page.Events, page.Cursor; len(w.events) == 0 {
		w.cursor = page.Cursor
	}
	return nil
}

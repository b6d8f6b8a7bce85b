package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/meta"
	"dfs/proto/adminpb"
)

// Bounds of restoring from a snapshot.
const (
	recoverPage   = 256 // names in one proposal
	recoverReport = time.Second
)

// unchecked is for the leader's own reads and changes.
var unchecked = dfs.Cred{Checked: true}

// recovery makes a tree of today as it was in a snapshot, in place. It leaves what is unchanged, so quotas, open folders and
// mounts stay. It keeps no state in the cluster: another recovery continues where one was interrupted.
type recovery struct {
	l        *leadership
	ctx      context.Context
	snapshot meta.Snapshot
	links    map[dfs.Ino]dfs.Ino // the files of today for old ones with several names
	packed   map[dfs.Ino]bool    // areas that have got extents from before they were areas
	progress *adminpb.RestoreReply
	report   func(*adminpb.RestoreReply) error
	reported time.Time
}

// namePair is a name in a folder of the snapshot and in one of today. Ino 0: that folder lacks it.
type namePair struct {
	name     string
	old, now dfs.Attr
	same     bool // meta.Unchanged
}

// Restore makes a path as it was in a snapshot.
func (s *Server) Restore(req *adminpb.RestoreRequest, out adminpb.Admin_RestoreServer) error {
	ctx := out.Context()
	l, err := s.serving(ctx)
	if err != nil {
		return err
	}
	l.snapshots.restoring.Add(1)
	defer l.snapshots.restoring.Add(-1)
	r := &recovery{l: l, ctx: ctx, links: map[dfs.Ino]dfs.Ino{}, packed: map[dfs.Ino]bool{}, progress: &adminpb.RestoreReply{}, report: out.Send, reported: time.Now()}
	err = r.run(req)
	for area := range r.packed {
		err = cmp.Or(err, s.failure(l.unpackArea(area)))
	}
	return cmp.Or(refusedFor(err), out.Send(r.progress))
}

// refusedFor gives a verdict the form of a refusal that no caller repeats.
func refusedFor(err error) error {
	if errno, _ := verdict(err); errno == uint32(dfs.ESTALE) {
		return status.Error(codes.FailedPrecondition, "the snapshot or the folder was removed meanwhile")
	} else if errno != 0 {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	return err
}

// placeOf returns the folder of a target, and the clean path below it.
func placeOf(t *adminpb.Target) (dfs.Ino, string) {
	return dfs.Ino(cmp.Or(t.GetFolder(), uint64(dfs.RootIno))), path.Clean("/" + string(t.GetPath()))[1:]
}

// run makes the folders above the target that are missing, then the target.
func (r *recovery) run(req *adminpb.RestoreRequest) error {
	folder, below := placeOf(req.Target)
	names := strings.FieldsFunc(below, func(c rune) bool { return c == '/' })
	olds := make([]dfs.Attr, len(names)+1)
	var top dfs.Attr
	err := r.l.s.read(r.ctx, func(v meta.View) (err error) {
		if r.snapshot, err = v.Snapshot(req.From); err != nil {
			return err
		}
		for i := min(len(names), 1); i < len(olds); i++ {
			if olds[i], err = v.Then(req.From, folder, path.Join(names[:i]...)); err != nil {
				return fmt.Errorf("snapshot %s: %w", r.snapshot.Name, orAbsent(err))
			}
		}
		top, err = v.GetAttr(folder)
		return err
	})
	at := namePair{old: olds[0], now: top}
	for i := 0; err == nil && i < len(names); i++ {
		parent, page := at.now, []namePair{{name: names[i], old: olds[i+1]}}
		if err = r.find(parent.Ino, page); err == nil {
			err = r.replace(&parent, page)
		}
		at = page[0]
	}
	if err != nil || !at.old.IsDir() {
		return err
	}
	if !at.now.IsDir() {
		return dfs.ENOTDIR
	}
	return r.folder(&at)
}

// orAbsent says ENOENT for an inode that a snapshot lacks.
func orAbsent(err error) error {
	if errors.Is(err, dfs.ESTALE) {
		return dfs.ENOENT
	}
	return err
}

// find looks names up in a folder of today, and compares them with the old ones.
func (r *recovery) find(folder dfs.Ino, page []namePair) error {
	return r.l.s.read(r.ctx, func(v meta.View) (err error) {
		for i := range page {
			p := &page[i]
			if p.now, err = v.Lookup(unchecked, folder, p.name); err != nil && !errors.Is(err, dfs.ENOENT) {
				return err
			}
			if p.same, err = meta.Unchanged(v.At(r.snapshot.Number), v, &p.old, &p.now); err != nil {
				return err
			}
		}
		return nil
	})
}

// pages calls fn for pages of names: first those that only the folder of today has, then those of the old folder.
func (r *recovery) pages(dir *namePair, fn func([]namePair) error) error {
	for _, today := range []bool{true, false} {
		for cookie, end := uint64(0), !today && !dir.old.IsDir(); !end; {
			var page []namePair
			from := cookie
			err := r.l.s.read(r.ctx, func(v meta.View) (err error) {
				page, cookie, end, err = r.page(v, dir, today, from)
				return err
			})
			if err == nil && !today {
				err = r.find(dir.now.Ino, page)
			}
			if err == nil {
				err = fn(page)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *recovery) page(v meta.View, dir *namePair, today bool, cookie uint64) (page []namePair, next uint64, end bool, err error) {
	if _, err := v.Snapshot(r.snapshot.Number); err != nil {
		return nil, 0, false, err // its rows may be gone, and names of today would seem new
	}
	old := v.At(r.snapshot.Number)
	listed, folder := old, dir.old.Ino
	if today {
		listed, folder = v, dir.now.Ino
	}
	list, err := listed.ReadDir(unchecked, folder, cookie, recoverPage, true)
	for _, e := range list.Entries {
		if next = e.Cookie; !today {
			page = append(page, namePair{name: e.Name, old: e.Attr})
		} else if _, err := old.Lookup(unchecked, dir.old.Ino, e.Name); err != nil {
			if _, failure := verdict(err); failure != nil {
				return nil, 0, false, failure
			}
			page = append(page, namePair{name: e.Name, now: e.Attr})
		}
	}
	return page, next, list.End, err
}

// folder makes all below a folder of today as it was, and then the folder's own attributes.
func (r *recovery) folder(dir *namePair) error {
	err := r.pages(dir, func(page []namePair) error {
		err := r.replace(&dir.now, page)
		for i := range page {
			if err == nil && page[i].old.IsDir() {
				err = r.folder(&page[i])
			}
		}
		return err
	})
	if err != nil || !dir.old.IsDir() {
		return err
	}
	err = r.l.s.read(r.ctx, func(v meta.View) (err error) {
		dir.now, err = v.GetAttr(dir.now.Ino)
		return err
	})
	if err == nil && (dir.now.Ino != dir.old.Ino || dir.now.Change != dir.old.Change) {
		_, err = r.change(&meta.Recover{From: dir.old.Ino.In(r.snapshot.Slot()), Into: dir.now.Ino})
	}
	return err
}

// replace removes the names of a page that differ, and copies the old ones. Folders come back empty.
func (r *recovery) replace(dir *dfs.Attr, page []namePair) error {
	var remove []meta.Op
	var missing []*namePair
	for i := range page {
		p := &page[i]
		if p.old.IsDir() && p.now.IsDir() || p.same {
			if r.progress.Unchanged++; !p.old.IsDir() && p.old.Nlink > 1 {
				r.links[p.old.Ino] = p.now.Ino
			}
			continue
		}
		if p.old.Ino != 0 {
			missing = append(missing, p)
		} else {
			r.progress.Removed++
		}
		if p.now.IsDir() {
			if err := r.folder(&namePair{now: p.now}); err != nil {
				return err
			}
			remove = append(remove, &meta.Rmdir{Parent: dir.Ino, Name: p.name})
		} else if p.now.Ino != 0 {
			remove = append(remove, &meta.Unlink{Parent: dir.Ino, Name: p.name})
		}
	}
	_, err := r.change(remove...)
	for err == nil && len(missing) > 0 {
		missing, err = r.copy(dir, missing)
	}
	return err
}

// copy copies old inodes into a folder. It leaves further names of the same file for the next call.
func (r *recovery) copy(dir *dfs.Attr, missing []*namePair) (later []*namePair, err error) {
	var ops []meta.Op
	var now []*namePair
	first := map[dfs.Ino]bool{}
	for _, p := range missing {
		if first[p.old.Ino] {
			later = append(later, p)
			continue
		}
		var op meta.Op = &meta.Recover{From: p.old.Ino.In(r.snapshot.Slot()), Folder: dir.Ino, Name: p.name}
		if file := r.links[p.old.Ino]; file != 0 {
			op = &meta.Link{Ino: file, Parent: dir.Ino, Name: p.name}
		}
		first[p.old.Ino] = r.links[p.old.Ino] == 0
		ops, now = append(ops, op), append(now, p)
	}
	replies, err := r.l.change(r.ctx, unchecked, ops)
	for i := 0; err == nil && i < len(replies); i++ {
		p, reply := now[i], replies[i]
		if _, link := ops[i].(*meta.Link); link && reply.Errno != dfs.OK { // the other name is in another area by now
			delete(r.links, p.old.Ino)
			later = append(later, p)
			continue
		}
		err = r.finish(p, reply)
	}
	return later, cmp.Or(err, r.sendProgress())
}

// finish takes over a copy, and adds the extents that did not fit in its command.
func (r *recovery) finish(p *namePair, reply meta.Reply) error {
	if reply.Errno != dfs.OK {
		return fmt.Errorf("%q: %w", p.name, reply.Errno)
	}
	p.now = *reply.Attr
	r.progress.Restored++
	if !p.old.IsDir() && p.old.Nlink > 1 {
		r.links[p.old.Ino] = p.now.Ino
	}
	if p.now.Area != p.old.Area && p.now.Area != 0 && p.old.Alloc > 0 {
		r.packed[p.now.Area] = true
	}
	for reply.More {
		replies, err := r.change(&meta.Recover{From: p.old.Ino.In(r.snapshot.Slot()), Into: p.now.Ino})
		if err != nil {
			return fmt.Errorf("%q: %w", p.name, err)
		}
		reply = replies[0]
	}
	return nil
}

// change fails if the state refuses one of the changes. A name that is gone already is no error.
func (r *recovery) change(ops ...meta.Op) ([]meta.Reply, error) {
	if len(ops) == 0 {
		return nil, r.sendProgress()
	}
	replies, err := r.l.change(r.ctx, unchecked, ops)
	for _, reply := range replies {
		if reply.Errno != dfs.ENOENT {
			err = cmp.Or(err, reply.Errno.Err())
		}
	}
	return replies, cmp.Or(err, r.sendProgress())
}

func (r *recovery) sendProgress() error {
	if time.Since(r.reported) < recoverReport {
		return r.ctx.Err()
	}
	r.reported = time.Now()
	return r.report(r.progress)
}

package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/internal/protocol/access"
	"dfs/internal/transfer/omission"
	"dfs/internal/transfer/staging"
	"dfs/meta"
	"dfs/meta/clients/lease"
	"dfs/meta/history/delta"
	"dfs/meta/leader"
	"dfs/meta/query"
	"dfs/object"
	"dfs/proto/adminpb"
)

// Bounds of restoring from a snapshot.
const (
	recoverPage   = 256      // names in one proposal
	recoverBrief  = 16 << 20 // bytes of files whose extents it reads while changes wait
	recoverReport = time.Second
)

// unchecked is for the leader's own reads and changes.
var unchecked = dfs.Cred{Checked: true}

// snapshotRestore makes a tree of today as it was in a snapshot, in place. It leaves what is unchanged, so quotas, open folders and
// mounts stay. Another recovery continues where one was interrupted.
type snapshotRestore struct {
	protected omission.Report // what stays as it is; the rest is restored all the same

	k        *Keeper
	ctx      context.Context
	snapshot meta.Snapshot
	links    map[dfs.Ino]dfs.Ino // the files of today for old ones with several names
	pairs    query.Pairs
	guide    query.Guide      // of the plan
	packed   map[dfs.Ino]bool // subvolumes that have got extents from before they were subvolumes
	spared   int              // names that stay, because the snapshot leaves them out
	kept     int              // those that exist today
	progress *adminpb.RestoreReply
	report   func(*adminpb.RestoreReply)
	place    meta.Target
	heirs    map[dfs.Ino]dfs.Ino // the new subvolumes for old ones
	reported time.Time
	at       position
	resumed  bool // an earlier attempt has changed a part
}

// position is the folder that a recovery works in, and the path at which it has found it.
type position struct {
	folder dfs.Ino // 0: none yet
	path   string
}

// namePair is a name in a folder of the snapshot and in one of today. Ino 0: that folder lacks it.
type namePair struct {
	name     string
	old, now dfs.Attr
	same     bool       // meta.Unchanged; without old: the snapshot leaves it out
	taken    bool       // a file of today has the name, so the copy gets another one first
	layout   dfs.Layout // query.WeakestLayout of the old file
	hides    string     // see hiddenBy
}

func (p *namePair) areFolders() bool { return p.old.IsDir() && p.now.IsDir() }

// spare is the name of the copy until it is whole. A second restore finds what an interrupted one has left by it.
// The slash keeps it apart from that of an import.
func (p *namePair) spare(folder dfs.Ino) string { return staging.Staged(folder, "/"+p.name) }

// restore is one attempt of a job.
func (k *Keeper) restore(ctx context.Context, j *restoreJob, report func(*adminpb.RestoreReply)) error {
	r := &snapshotRestore{
		k: k, ctx: ctx, links: map[dfs.Ino]dfs.Ino{}, heirs: map[dfs.Ino]dfs.Ino{}, packed: map[dfs.Ino]bool{},
		progress: &adminpb.RestoreReply{}, report: report, reported: time.Now(),
	}
	defer report(r.progress)
	defer k.Reschedule() // folders come back with their schedules
	req, began, purges := j.req, k.group.Now(), k.purges.Load()
	begun, err := k.restoreEntry(ctx, j.key)
	if err != nil {
		return err
	}
	flushed := k.term.FlushBriefly(ctx) // the plan must know the bytes that it replaces
	r.resumed = begun.Revision != 0
	plan, done, err := k.planRestore(ctx, req.From, req.Target, r.resumed)
	if err != nil {
		return leader.RefusedFor(err)
	}
	defer done()
	if err := plan.refuseReaders(req); err != nil && !r.resumed {
		return err
	}
	if flushed { // else the recall brings changes that the plan has not seen
		r.guide = plan.Guide
	}
	if err = k.noteRestore(ctx, j.key, req); err == nil && !flushed {
		err = k.recallWrites(ctx, req.Target)
	}
	if err == nil {
		if err = r.run(req); err == nil || errors.Is(err, meta.ErrLeftOut) {
			err = cmp.Or(r.protected.Refusal(), err)
		}
	}
	if err == nil {
		err = k.group.ReadLong(ctx, func(v meta.View) error {
			return query.CheckRestore(v, req.From, r.place, began, delta.Hints(v, req.From, 0), ctx.Err)
		})
	}
	if err == nil && k.purges.Load() != purges {
		err = k.checkNoPurge(ctx, req.From, r.place, plan.Purged)
	}
	for subvolume := range r.packed {
		err = cmp.Or(err, k.group.Failure(k.cfg.Subvolumes.Unpack(subvolume)))
	}
	return leader.RefusedFor(cmp.Or(err, plan.gone))
}

// run makes the folders above the target that are missing, then the target.
func (r *snapshotRestore) run(req *adminpb.RestoreRequest) error {
	var names []string
	var olds []meta.Step
	var top dfs.Attr
	err := r.k.group.Read(r.ctx, func(v meta.View) (err error) {
		if r.snapshot, err = v.Snapshot(req.From); err != nil {
			return err
		}
		place, err := PlaceOf(v, req.Target)
		if err != nil {
			return err
		}
		r.place, names = place, place.Names()
		if olds, err = v.Way(req.From, place); err != nil {
			return fmt.Errorf("snapshot %s: %w", r.snapshot.Name, orAbsent(err))
		}
		if top, err = v.GetAttr(place.Folder); err == nil && !olds[0].IsDir() { // a file had the name of today's folder
			names, olds = []string{path.Base(place.Top)}, []meta.Step{{}, olds[0]}
			top, err = v.Lookup(unchecked, place.Folder, "..")
		}
		return err
	})
	if err != nil {
		return err
	}
	at := namePair{old: olds[0].Attr, now: top}
	for i := 0; err == nil && i < len(names); i++ {
		if olds[i+1].Outside {
			at.now, err = r.outside(at.now.Ino, names[i], &olds[i+1])
			continue
		}
		parent, page := at.now, []namePair{{name: names[i], old: olds[i+1].Attr}}
		if !page[0].old.IsDir() {
			_, err = r.change(&meta.Unlink{Parent: parent.Ino, Name: page[0].spare(parent.Ino)})
		}
		if err == nil {
			err = r.find(parent.Ino, page)
		}
		if err == nil {
			err = r.replace(&parent, page)
		}
		if at = page[0]; err == nil && at.old.Ino == 0 {
			err = meta.ErrLeftOut
		}
	}
	if err != nil || !at.old.IsDir() {
		return err
	}
	if !at.now.IsDir() {
		return dfs.ENOTDIR
	}
	return r.folder(&at)
}

// outside returns a folder above the subvolume of the snapshot. If it is gone, it comes back with its old permissions.
func (r *snapshotRestore) outside(parent dfs.Ino, name string, step *meta.Step) (dfs.Attr, error) {
	if step.Above == 0 {
		return step.Attr, nil
	}
	replies, err := r.propose([]meta.Op{&meta.Recover{From: r.snapshot.Area.In(r.snapshot.Slot()), Above: step.Above, Folder: parent, Name: name}})
	if err != nil {
		return dfs.Attr{}, err
	}
	if errno := replies[0].Errno; errno != dfs.OK {
		return dfs.Attr{}, fmt.Errorf("%q: %w", name, errno)
	}
	r.progress.Restored++
	return *replies[0].Attr, nil
}

// orAbsent says ENOENT for an inode that a snapshot lacks.
func orAbsent(err error) error {
	if errors.Is(err, dfs.ESTALE) {
		return dfs.ENOENT
	}
	return err
}

// find looks names up in a folder of today, and compares them with the old ones.
func (r *snapshotRestore) find(folder dfs.Ino, page []namePair) error {
	read, bytes, olds := r.k.group.Read, uint64(0), make([]dfs.Ino, len(page))
	for i := range page {
		olds[i] = page[i].old.Ino
		if bytes += page[i].old.Alloc; bytes > recoverBrief {
			read = r.k.group.ReadLong
		}
	}
	return read(r.ctx, func(v meta.View) (err error) {
		v = v.Cached()
		then := v.At(r.snapshot.Number).Cached()
		if err := then.ReadInodesAhead(olds); err != nil {
			return err
		}
		for i := range page {
			p := &page[i]
			if p.now, err = v.Lookup(unchecked, folder, p.name); err != nil && !errors.Is(err, dfs.ENOENT) {
				return err
			}
			if err = r.compare(then, v, p); err != nil {
				return err
			}
			if p.hides, err = hiddenBy(v, folder, p); err != nil {
				return err
			}
		}
		return nil
	})
}

// hiddenBy returns the escaped name of an S3 object that chattr protects, if the old file would take its key.
func hiddenBy(v meta.View, folder dfs.Ino, p *namePair) (string, error) {
	if !p.old.IsFile() || p.now.IsFile() || object.IsEscaped(p.name) {
		return "", nil
	}
	dir, err := v.GetAttr(folder)
	if err != nil || dir.Flags&dfs.FlagAside == 0 {
		return "", meta.FailureOf(err)
	}
	name := object.Escaped(p.name)
	aside, err := v.Lookup(unchecked, folder, name)
	if !aside.IsFile() || aside.Flags&dfs.FlagAside != 0 || cmp.Or(access.MayChange(&aside, access.Alters), access.MayChange(&dir, access.Alters)) == nil {
		return "", meta.FailureOf(err)
	}
	return name, nil
}

// compare finds out whether a name differs, and what its copy needs.
func (r *snapshotRestore) compare(then, v meta.View, p *namePair) (err error) {
	if leftOut, err := then.LeavesOut(&p.now); err != nil || leftOut {
		p.old, p.same = dfs.Attr{}, true
		return err
	}
	if p.same, err = query.Unchanged(then, v, &p.old, &p.now); err == nil && p.same && r.links[p.old.Ino] != p.now.Ino {
		p.same, err = r.pairs.Match(then, v, &p.old, &p.now)
	}
	if err != nil || p.same || p.old.IsDir() {
		return err
	}
	if p.old.Nlink > 1 && r.links[p.old.Ino] == 0 {
		if there, err := query.StillThere(v, then, p.old.Ino); err != nil {
			return err
		} else if there {
			r.links[p.old.Ino] = p.old.Ino
		}
	}
	p.layout, err = query.WeakestLayout(then, p.old.Ino)
	return err
}

// pages calls fn for pages of names: first those that only the folder of today has, then those of the old folder. It
// leaves out the names that the guide passes over, and counts them as unchanged.
func (r *snapshotRestore) pages(dir *namePair, fn func([]namePair) error) error {
	var names, folders uint64 // of the old folder
	for _, today := range []bool{true, false} {
		for cookie, end := uint64(0), !today && !dir.old.IsDir(); !end; {
			var page []namePair
			from := cookie
			err := r.k.group.Read(r.ctx, func(v meta.View) (err error) {
				page, cookie, end, err = r.page(v, dir, today, from)
				return err
			})
			if err == nil && !today {
				names, folders = names+uint64(len(page)), folders+foldersIn(page)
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
	if !r.guide.Knows(&dir.old, &dir.now) {
		return nil
	}
	return r.k.group.ReadLong(r.ctx, func(v meta.View) error {
		skipped, err := r.guide.Skips(v.At(r.snapshot.Number), &dir.old, names, folders, r.ctx.Err)
		r.progress.Unchanged += skipped
		return err
	})
}

func foldersIn(page []namePair) (n uint64) {
	for i := range page {
		if page[i].old.IsDir() {
			n++
		}
	}
	return n
}

func (r *snapshotRestore) page(v meta.View, dir *namePair, today bool, cookie uint64) (page []namePair, next uint64, end bool, err error) {
	if _, err := v.Snapshot(r.snapshot.Number); err != nil {
		return nil, 0, false, err // its rows may be gone, and names of today would seem new
	}
	v = v.Cached()
	old := v.At(r.snapshot.Number).Cached()
	listed, folder := old, dir.old.Ino
	if today {
		listed, folder = v, dir.now.Ino
	}
	var list meta.Listing
	if r.guide.Knows(&dir.old, &dir.now) {
		if _, err = listed.ExistingInode(folder); err == nil { // a program may have removed it
			list, err = r.guide.ReadDir(listed, folder, cookie, recoverPage)
		}
	} else if err = listed.ReadDirAhead(folder, cookie, recoverPage); err == nil {
		list, err = listed.ReadDir(unchecked, folder, cookie, recoverPage, true)
	}
	for _, e := range list.Entries {
		if next = e.Cookie; !today {
			page = append(page, namePair{name: e.Name, old: e.Attr})
		} else if _, err := old.Lookup(unchecked, dir.old.Ino, e.Name); err != nil {
			leftOut, leftErr := old.LeavesOut(&e.Attr)
			had, hadErr := query.HadName(old, dir.old.Ino, e.Name) // then it is purged, or left out
			if _, failure := leader.Verdict(err); cmp.Or(failure, leftErr, hadErr) != nil {
				return nil, 0, false, cmp.Or(failure, leftErr, hadErr)
			}
			page = append(page, namePair{name: e.Name, now: e.Attr, same: leftOut || had})
		}
	}
	return page, next, list.End, err
}

// folder makes all below a folder of today as it was, and then the folder's own attributes.
func (r *snapshotRestore) folder(dir *namePair) error {
	above := r.at
	defer func() { r.at = above }()
	if r.at = (position{dir.now.Ino, path.Join(above.path, dir.name)}); above.folder == 0 {
		r.at.path = r.place.Path()
	}
	op, widens, err := r.narrowing(dir)
	if op != nil && access.MayChange(&dir.now, access.Alters) != nil {
		r.kept++
		r.protected.AddRefused(r.nameOf(dir), "stays as it is with all below, because it is immutable or append-only, and had stricter permissions (see lsattr)")
		return nil
	} else if op != nil {
		_, err = r.change(op)
	}
	if err != nil {
		return err
	}
	if guide := r.guide; widens { // the guide lacks files that have come since the plan, and they must not get new readers
		r.guide = nil
		defer func() { r.guide = guide }()
	}
	kept := r.kept
	err = r.pages(dir, func(page []namePair) error {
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
	if widens && r.kept > kept {
		r.protected.AddRefused(r.nameOf(dir), "does not get its old permissions, which would open files of today that stay below it: check these, and use chmod or chown")
		return nil
	}
	if widens {
		if opens, err := r.opensVersions(dir); opens || err != nil {
			return err
		}
	}
	done := false
	err = r.k.group.Read(r.ctx, func(v meta.View) (err error) {
		if dir.now, err = v.GetAttr(dir.now.Ino); err == nil {
			done, err = query.IsRestored(v.At(r.snapshot.Number), v, dir.old.Ino, dir.now.Ino)
		}
		return err
	})
	if err == nil && !done && access.MayChange(&dir.now, access.Alters) == nil {
		_, err = r.change(&meta.Recover{From: dir.old.Ino.In(r.snapshot.Slot()), Into: dir.now.Ino})
	}
	return err
}

// opensVersions reports whether the old permissions of a folder could give S3 versions new readers.
func (r *snapshotRestore) opensVersions(dir *namePair) (bool, error) {
	var below string
	err := r.k.group.ReadLong(r.ctx, func(v meta.View) (err error) {
		below, err = query.GuardedVersion(v, &r.snapshot, dir.old.Ino, &dir.now, r.ctx.Err)
		return err
	})
	if below != "" {
		r.protected.AddRefused(r.nameOf(dir), fmt.Sprintf("does not get its old permissions, which would open S3 versions that the snapshot lacks, such as one of %q: check these, and use chmod or chown", path.Join(r.at.path, below)))
	}
	return below != "", err
}

func (r *snapshotRestore) nameOf(dir *namePair) string { return cmp.Or(dir.name, r.place.Path()) }

// narrowing returns the change that leaves a folder only the permissions that it has both today and in the snapshot, or nil.
// It holds files of both times until its restore ends. widens says that the old permissions may admit further users.
func (r *snapshotRestore) narrowing(dir *namePair) (op *meta.SetAttr, widens bool, err error) {
	const permissions, ofOthers = 0o777, 0o077
	old, now := &dir.old, &dir.now
	if !old.IsDir() {
		return nil, false, nil
	}
	mode := now.Mode &^ dfs.TypeMask &^ (permissions &^ old.Mode)
	alike := old.UID == now.UID && old.GID == now.GID
	if alike && (old.Flags|now.Flags)&dfs.FlagAccessACL != 0 {
		err = r.k.group.Read(r.ctx, func(v meta.View) (err error) {
			alike, err = query.Unchanged(v.At(r.snapshot.Number), v, old, now)
			return err
		})
	}
	if !alike {
		mode &^= ofOthers // that masks an ACL too
	}
	switch widens = old.UID != now.UID || old.Mode&^mode&ofOthers != 0; {
	case err != nil:
	case old.UID != now.UID:
		op = &meta.SetAttr{Ino: now.Ino, Mode: &mode, UID: new(uint32)}
	case mode != now.Mode&^dfs.TypeMask:
		op = &meta.SetAttr{Ino: now.Ino, Mode: &mode}
	}
	return op, widens, err
}

// replace makes the names of a page as they were. Folders come back empty. One rename replaces each file, so that no
// failure leaves its name without one.
func (r *snapshotRestore) replace(dir *dfs.Attr, page []namePair) error {
	var remove []meta.Op
	var missing []*namePair
	for i := range page {
		p := &page[i]
		linked := r.links[p.old.Ino]
		if err := r.spareBucket(p); err != nil {
			return err
		}
		if r.spareProtected(dir, p); p.same && p.old.Ino == 0 {
			if r.spared++; p.now.Ino != 0 {
				r.kept++
			}
			continue
		}
		if p.now.IsDir() && !p.old.IsDir() {
			spared := r.spared
			if err := r.folder(&namePair{name: p.name, now: p.now}); err != nil {
				return err
			}
			if r.spared > spared { // the folder has to stay for what it contains
				continue
			}
		}
		rightLink := linked == 0 || linked == p.now.Ino
		if p.areFolders() || p.same && rightLink {
			if r.resumed && !p.old.IsDir() && p.now.Ino != p.old.Ino {
				r.noteSubvolume(p)
			}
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
		switch {
		case p.now.IsDir():
			remove = append(remove, &meta.Rmdir{Parent: dir.Ino, Name: p.name})
		case p.now.Ino == 0:
		case p.old.Ino == 0 || p.old.IsDir():
			remove = append(remove, &meta.Unlink{Parent: dir.Ino, Name: p.name})
		default:
			p.taken = true
		}
	}
	_, err := r.change(remove...)
	for err == nil && len(missing) > 0 {
		missing, err = r.copy(dir, missing)
	}
	return err
}

// spareProtected leaves a name out if the state would refuse its change. A copy that cannot take its place would stay behind.
func (r *snapshotRestore) spareProtected(dir *dfs.Attr, p *namePair) {
	if p.same {
		return
	}
	folders := p.areFolders()
	parentAllows := folders || access.MayChange(dir, p.now.Ino == 0) == nil
	if p.hides == "" && access.MayChange(&p.now, access.Alters) == nil && parentAllows {
		return
	}
	r.protected.AddRefused(path.Join(r.at.path, cmp.Or(p.hides, p.name)), "stays as it is, because it or its folder is immutable or append-only (see lsattr)")
	if !folders {
		p.old, p.same = dfs.Attr{}, true
	}
}

// spareBucket leaves out a bucket with versions that the snapshot lacks. Its folder could be emptied, but not removed.
func (r *snapshotRestore) spareBucket(p *namePair) error {
	isNewFolder := p.now.IsDir() && !p.old.IsDir()
	if p.same || !isNewFolder || p.now.Flags&dfs.FlagAside == 0 {
		return nil
	}
	return r.k.group.Read(r.ctx, func(v meta.View) error {
		in, err := v.InodeRow(p.now.Ino)
		if in != nil && in.S3.Versions.Rule != nil {
			p.old, p.same = dfs.Attr{}, true
			r.protected.AddRefused(path.Join(r.at.path, p.name), "stays as it is, because it is a bucket with versions: move it, or remove it by S3")
		}
		return err
	})
}

// copy copies old inodes into a folder. It leaves further names of the same file for the next call.
func (r *snapshotRestore) copy(dir *dfs.Attr, missing []*namePair) (later []*namePair, err error) {
	var ops, last []meta.Op
	var now []*namePair
	first := map[dfs.Ino]bool{}
	for _, p := range missing {
		if first[p.old.Ino] {
			later = append(later, p)
			continue
		}
		name := p.name
		if p.taken {
			name = p.spare(dir.Ino)
		}
		var op meta.Op = &meta.Recover{From: p.old.Ino.In(r.snapshot.Slot()), Folder: dir.Ino, Name: name}
		if file := r.links[p.old.Ino]; file != 0 {
			op = &meta.Link{Ino: file, Parent: dir.Ino, Name: name}
		}
		first[p.old.Ino] = r.links[p.old.Ino] == 0
		ops, now = append(ops, op), append(now, p)
	}
	replies, err := r.propose(ops)
	for i := 0; err == nil && i < len(replies); i++ {
		p, reply := now[i], replies[i]
		_, link := ops[i].(*meta.Link)
		switch {
		case reply.Errno == dfs.EEXIST && !p.taken && !p.old.IsDir(): // a program has just made the name
			p.taken, later = true, append(later, p)
			continue
		case link && reply.Errno != dfs.OK: // the other name is gone, or in another subvolume
			delete(r.links, p.old.Ino)
			later = append(later, p)
			continue
		}
		if err = r.finish(p, reply); !link && p.layout != 0 && p.layout != p.now.Layout {
			last = append(last, &meta.SetPolicy{Ino: p.now.Ino, Layout: p.layout, KeepTimes: true})
		}
		if p.taken {
			last = append(last, &meta.Rename{Parent: dir.Ino, Name: p.spare(dir.Ino), NewParent: dir.Ino, NewName: p.name})
		}
	}
	if err != nil {
		return nil, err
	}
	replies, err = r.propose(last)
	for i, reply := range replies {
		err = cmp.Or(err, refusalOf(last[i], reply.Errno))
	}
	return later, cmp.Or(err, r.sendProgress())
}

// propose carries out changes whatever the quotas say. The plan has reserved what the whole restore adds.
func (r *snapshotRestore) propose(ops []meta.Op) ([]meta.Reply, error) {
	if len(ops) == 0 {
		return nil, nil
	}
	if err := r.checkPosition(); err != nil {
		return nil, err
	}
	return r.k.cfg.Force(r.ctx, unchecked, ops)
}

// checkPosition fails if a program has moved the folder away. It comes after the read of each page of names, so the
// restore removes no name that the folder has got elsewhere.
func (r *snapshotRestore) checkPosition() error {
	if r.at.folder == 0 {
		return nil
	}
	moved := false
	err := r.k.node.LocalRead(func(v meta.View) error {
		now, err := v.Walk(dfs.RootIno, r.at.path)
		moved = now.Ino != r.at.folder
		return meta.FailureOf(err)
	})
	if err == nil && moved {
		return status.Errorf(codes.FailedPrecondition, "%.500q was moved or removed during the restore, which has stopped there: run it again", r.at.path)
	}
	return r.k.group.Failure(err)
}

// finish takes over a copy, and adds the extents that did not fit in its command.
func (r *snapshotRestore) finish(p *namePair, reply meta.Reply) error {
	if reply.Errno != dfs.OK {
		return fmt.Errorf("%q: %w", p.name, reply.Errno)
	}
	p.now = *reply.Attr
	r.progress.Restored++
	if !p.old.IsDir() && p.old.Nlink > 1 {
		r.links[p.old.Ino] = p.now.Ino
	}
	r.noteSubvolume(p)
	for reply.More {
		replies, err := r.change(&meta.Recover{From: p.old.Ino.In(r.snapshot.Slot()), Into: p.now.Ino})
		if err != nil {
			return fmt.Errorf("%q: %w", p.name, err)
		}
		reply = replies[0]
	}
	return nil
}

// noteSubvolume notes a copy that is in another subvolume than its original.
func (r *snapshotRestore) noteSubvolume(p *namePair) {
	if p.old.Area == p.old.Ino && p.now.Area == p.now.Ino {
		r.heirs[p.old.Area] = p.now.Area
	}
	inItsSubvolume := p.now.Area == p.old.Area || p.now.Area == r.heirs[p.old.Area]
	if !inItsSubvolume && p.now.Area != 0 && p.old.Alloc > 0 {
		r.packed[p.now.Area] = true
	}
}

// change fails if the state refuses one of the changes. A name that is gone already is no error.
func (r *snapshotRestore) change(ops ...meta.Op) ([]meta.Reply, error) {
	replies, err := r.propose(ops)
	for i, reply := range replies {
		if reply.Errno != dfs.ENOENT {
			err = cmp.Or(err, refusalOf(ops[i], reply.Errno))
		}
	}
	return replies, cmp.Or(err, r.sendProgress())
}

func (r *snapshotRestore) sendProgress() error {
	if time.Since(r.reported) < recoverReport {
		return r.ctx.Err()
	}
	r.reported = time.Now()
	r.report(r.progress)
	return r.ctx.Err()
}

// refusalOf names what the state has refused to remove or replace.
func refusalOf(op meta.Op, errno dfs.Errno) error {
	if victims := lease.Footprint([]meta.Command{{Op: op}}).Victims; errno != dfs.OK && len(victims) > 0 {
		return fmt.Errorf("%q: %w", victims[len(victims)-1].Name, errno)
	}
	return errno.Err()
}

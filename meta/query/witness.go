package query

import (
	"cmp"
	"path"
	"slices"

	"dfs"
	"dfs/internal/protocol/access"
	"dfs/meta"
	"dfs/meta/history/exposure"
)

// Witness looks for somebody who would get a file if a target became as it was in a snapshot. It returns nil if there is nobody.
// The guide is that of the restore's plan, or nil: a file that it passes over stays as it is, so nobody gets it.
func Witness(v meta.View, snapshot uint64, at meta.Target, a *exposure.Audience, guide Guide, stop func() error) (*exposure.Witness, error) {
	old, err := v.Then(snapshot, at)
	if err != nil {
		return nil, err
	}
	now, _ := v.Walk(at.Folder, at.Below) // it may be missing
	w := &witnessWalk{then: v.At(snapshot).Cached(), now: v.Cached(), guide: guide, stop: stop}
	c, err := w.parentOf(at, &old)
	if err != nil {
		return nil, err
	}
	if w.search = a.Search(c); at.Path() == "/" {
		return w.folder(&old, &now)
	}
	return w.name(path.Base(at.Path()), &old, &now)
}

type witnessWalk struct {
	then, now meta.View
	guide     Guide
	search    *exposure.Search
	stop      func() error
}

// parentOf describes the folder above a target, or the root. Folders that are missing come back as they were.
func (w *witnessWalk) parentOf(at meta.Target, old *dfs.Attr) (c exposure.Transfer, err error) {
	c.Owner, c.Now.Path = old.UID, path.Dir(at.Path())
	parent := meta.Target{Folder: dfs.RootIno, Top: "/", Below: c.Now.Path[1:]}
	if at.Below != "" {
		parent = at.Prefix(len(at.Names()) - 1)
	}
	known := *old // a file does not know its folder
	if !old.IsDir() {
		if known, err = w.now.Then(w.then.SnapshotNumber, parent); err != nil {
			return c, err
		}
	}
	if c.Then.Folders, err = GatesTo(w.then, known.Ino); err != nil {
		return c, err
	}
	was, _ := w.then.Path(known.Ino) // a snapshot of a folder lacks the names above it
	if old.IsDir() && at.Path() != "/" {
		c.Then.Folders = c.Then.Folders[:len(c.Then.Folders)-1]
		if was != "" {
			was = path.Dir(was)
		}
	}
	c.Then.Path = cmp.Or(was, c.Now.Path)
	if at.Path() == "/" {
		c.Now.Folders = c.Then.Folders
		return c, nil
	}
	deepest, n, err := w.now.Deepest(parent)
	if err == nil && !deepest.IsDir() {
		deepest, n, err = w.now.Deepest(parent.Prefix(n - 1))
	}
	if err != nil {
		return c, err
	}
	c.Now.Folders, err = GatesTo(w.now, deepest.Ino)
	missing := min(len(parent.Names())-n, len(c.Then.Folders))
	c.Now.Folders = append(c.Now.Folders, c.Then.Folders[len(c.Then.Folders)-missing:]...)
	return c, err
}

// name looks at what the snapshot has under a name. now is what has the name today, or nil.
func (w *witnessWalk) name(name string, old, now *dfs.Attr) (*exposure.Witness, error) {
	in, err := w.then.ExistingInode(old.Ino)
	if err != nil {
		return nil, meta.FailureOf(err)
	}
	g, err := gateOf(meta.Version{Inode: in, Rows: w.then})
	if err != nil {
		return nil, err
	}
	if old.IsDir() {
		w.search.Enter(name, g)
		defer w.search.Leave()
		return w.folder(old, now)
	}
	found := w.search.Gained(name, g)
	if found == nil || now == nil || !now.IsFile() {
		return found, nil
	}
	if same, err := Unchanged(w.then, w.now, old, now); same || err != nil { // the restore does not bring it
		return nil, err
	}
	return found, nil
}

func (w *witnessWalk) folder(old, now *dfs.Attr) (found *exposure.Witness, _ error) {
	if w.search.Safe() {
		return nil, nil
	}
	if now != nil && !now.IsDir() {
		now = nil
	}
	err := w.guide.eachEntry(side{w.then, old}, side{w.now, now}, func(e *dfs.Entry) error {
		today, err := entry(w.now, now, e.Name)
		if err = cmp.Or(meta.FailureOf(err), w.stop()); err != nil {
			return err
		}
		if found, err = w.name(e.Name, &e.Attr, today); found != nil {
			return dfs.EEXIST // ends the scan
		}
		return err
	})
	if found != nil {
		return found, nil
	}
	return nil, err
}

// GatesTo lists the permissions from the root to a folder. A restored folder has the number of its original.
func GatesTo(v meta.View, ino dfs.Ino) (list []access.Gate, _ error) {
	in, err := v.ExistingInode(ino)
	if err != nil {
		return nil, err
	}
	own := meta.Version{Inode: in, Rows: v}
	above, err := own.Ancestors(dfs.RootIno, v.Framed)
	if err != nil {
		return nil, err
	}
	for _, f := range append(above, own) {
		g, err := gateOf(f)
		if err != nil {
			return nil, err
		}
		list = append(list, g)
	}
	return list, nil
}

func gateOf(f meta.Version) (access.Gate, error) {
	acl, err := f.Rows.ACLBytes(f.Inode, dfs.XattrAccessACL)
	g := access.Gate{Attr: f.Attr, ACL: slices.Clone(acl)}
	g.Ino = f.Family()
	return g, err
}

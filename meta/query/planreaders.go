package query

import (
	"cmp"
	"fmt"
	"slices"

	"dfs"
	"dfs/internal/access"
	"dfs/meta"
)

// newReader compares the folders above a target, then and after the restore. Those that are missing come back as they were.
func (p *planner) newReader(at meta.Target, old *dfs.Attr) (string, error) {
	if at.Below == "" && !old.IsDir() {
		at = meta.Target{Folder: dfs.RootIno, Top: "/", Below: at.Top[1:]}
	}
	parent := at.Prefix(max(len(at.Names())-1, 0))
	deepest, n, err := p.now.Deepest(parent)
	if err == nil && !deepest.IsDir() {
		deepest, n, err = p.now.Deepest(parent.Prefix(n - 1))
	}
	now, nowErr := gatesTo(p.now, deepest.Ino)
	then, thenErr := gatesTo(p.then, old.Ino)
	if err = cmp.Or(err, nowErr, thenErr); err != nil {
		return "", err
	}
	target, then := then[len(then)-1], then[:len(then)-1]
	if at.Below == "" {
		now = now[:len(now)-1]
	} else if !old.IsDir() {
		folder, failure := p.now.Then(p.then.SnapshotNumber, parent)
		then, err = gatesTo(p.then, folder.Ino)
		err = cmp.Or(failure, err)
	}
	missing := min(len(parent.Names())-n, len(then))
	return access.NewReader(then, append(now, then[len(then)-missing:]...), target), err
}

// NewReaderAbove names somebody whom the folders above a folder kept from it in a snapshot, and let in today.
func NewReaderAbove(v meta.View, snapshot uint64, folder dfs.Ino) (string, error) {
	now, err := gatesTo(v, folder)
	then, thenErr := gatesTo(v.At(snapshot), folder)
	if err = cmp.Or(err, thenErr); err != nil {
		return "", err
	}
	return access.NewReader(then[:len(then)-1], now[:len(now)-1], then[len(then)-1]), nil
}

// gatesTo lists the permissions from the root to a folder. Of a file, which knows no folder, it has only its own.
func gatesTo(v meta.View, ino dfs.Ino) (list []access.Gate, err error) {
	in, err := v.ExistingInode(ino)
	if err != nil {
		return nil, err
	}
	way, err := meta.Version{Inode: in, Rows: v}.Ancestors(dfs.RootIno, v.Framed)
	for _, f := range append(way, meta.Version{Inode: in, Rows: v}) {
		acl, failure := f.Rows.ACLBytes(f.Inode, dfs.XattrAccessACL)
		list, err = append(list, access.Gate{Attr: f.Attr, ACL: slices.Clone(acl)}), cmp.Or(err, failure)
	}
	return list, err
}

// noteHolder finds Plan.Holder for a folder that has taken the place of an old one. The restore closes the folders above it
// again, but that does not stop a program that has it open.
func (p *planner) noteHolder(old, now *dfs.Attr, name string) error {
	if p.holder != "" {
		return nil
	}
	was, wasErr := p.then.ExistingInode(old.Ino)
	is, err := p.now.ExistingInode(now.Ino)
	if err = cmp.Or(wasErr, err); err != nil || was.Family() == is.Family() && was.UID == is.UID {
		return err
	}
	then, thenErr := gatesTo(p.then, old.Ino)
	today, err := gatesTo(p.now, now.Ino)
	if err = cmp.Or(thenErr, err); err != nil {
		return err
	}
	if who := access.NewReader(then, today, then[len(then)-1]); who != "" {
		p.holder = fmt.Sprintf("%s, because %q is another folder today, which a program may hold open (move it away)", who, name)
	}
	return nil
}

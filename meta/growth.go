package meta

import (
	"maps"

	"dfs"
	"dfs/meta/row"
)

// Growth returns what commands would add to quotas, if the state carried them out now.
func (v View) Growth(commands []Command) (map[QuotaID]dfs.Use, error) {
	g := Growth{}
	for i := range commands {
		from, to, err := v.charges(&commands[i])
		if err == nil {
			err = g.Move(v, from, to)
		}
		if err != nil && !IsVerdict(err) { // else the state refuses the command
			return nil, err
		}
	}
	for id, u := range g {
		g[id] = dfs.Use{Bytes: max(u.Bytes, 0), Files: max(u.Files, 0)}
	}
	maps.DeleteFunc(g, func(_ QuotaID, u dfs.Use) bool { return u == dfs.Use{} })
	return g, nil
}

// charges returns what the inode of a command counts for, before and after.
func (v View) charges(c *Command) (from, to row.Charge, err error) {
	cred := c.Cred
	if t, err := v.tally(c.Session); err != nil {
		return from, to, err
	} else if t != nil {
		cred = t.Restrict.Squash(cred)
	}
	switch op := c.Op.(type) {
	case *Create:
		to, err = v.chargeOfCreate(op, &cred)
	case *Recover:
		return v.chargesOfRecover(op)
	case *Untrash:
		return v.chargesOfUntrash(op.Ino, op.Folder)
	case *Rename:
		if !op.Parent.InTrash() {
			break
		}
		t, err := v.TrashedAs(op.Parent.Real(), op.Name)
		if err == nil {
			return v.chargesOfUntrash(t.Ino, op.NewParent)
		}
		return from, to, err
	case *SetAttr:
		in, err := v.ExistingInode(op.Ino)
		if err != nil {
			return from, to, err
		}
		from = in.Charge()
		op.setOwner(in, &cred)
		to = in.Charge()
	case *CopyRange:
		return v.chargesOfCopy(op)
	case *Publish:
		return v.chargesOfPublish(op, &cred)
	case *Draft:
		if !op.Joins {
			to, err = v.chargeOfCreate(&Create{Parent: op.Folder}, &cred)
			to.Use.Bytes = int64(op.Size)
		}
	case *Fill:
		to, err = v.chargeOfDraft(op.Ino, bytesOf(op.Extents))
	case *Splice:
		to, err = v.chargeOfDraft(op.Range.To, int64(min(op.Range.Len, Unlimited)))
	}
	return from, to, err
}

func (v View) chargeOfCreate(op *Create, cred *dfs.Cred) (row.Charge, error) {
	parent, err := v.ExistingInode(op.Parent)
	if err != nil {
		return row.Charge{}, err
	}
	if b, err := v.Bucket(op.Parent, op.Name); err != nil || b.Find(op.Name) >= 0 {
		return row.Charge{}, err
	}
	in := &row.Inode{Attr: dfs.Attr{UID: cred.UID, GID: cred.GID, Area: parent.Area}}
	inheritGroup(in, parent, cred)
	return in.Charge(), nil
}

func (v View) chargesOfRecover(op *Recover) (from, to row.Charge, err error) {
	_, old, err := op.source(v)
	if err != nil {
		return from, to, err
	}
	place, err := v.ExistingInode(max(op.Folder, op.Into))
	if err != nil {
		return from, to, err
	}
	if old.Area = place.Area; op.Into != 0 {
		from = place.Charge()
	}
	return from, old.Charge(), nil
}

// chargesOfUntrash is for an inode that comes back into a folder.
func (v View) chargesOfUntrash(ino, folder dfs.Ino) (from, to row.Charge, err error) {
	in, err := v.ExistingInode(ino)
	if err != nil {
		return from, to, err
	}
	parent, err := v.ExistingInode(folder)
	if err != nil {
		return from, to, err
	}
	from = in.Charge()
	if in.Trashed = 0; in.Area != in.Ino {
		in.Area = parent.Area
	}
	return from, in.Charge(), nil
}

func (v View) chargesOfCopy(op *CopyRange) (from, to row.Charge, err error) {
	c, err := op.plan(v, v.ExistingInode)
	if err != nil {
		return from, to, err
	}
	replaced, err := v.clipped(c.to, op.ToOff, op.ToOff+c.bytes)
	from = c.to.Charge()
	c.to.Held, c.to.Expired = true, false // a removed file counts again when it grows
	for _, e := range c.extents {
		c.to.Alloc += uint64(e.Len)
	}
	for _, e := range replaced {
		c.to.Alloc -= uint64(e.Len)
	}
	return from, c.to.Charge(), err
}

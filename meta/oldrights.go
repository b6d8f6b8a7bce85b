package meta

import (
	"bytes"
	"cmp"
	"slices"

	"dfs"
	"dfs/internal/access"
	"dfs/meta/row"
)

// OldRights bounds the permissions of an object that is copied from a snapshot. That is how users of S3 restore a file, so the
// copy must get no reader whom the original kept out. The zero value bounds nothing.
type OldRights struct {
	Mode   uint32 // with the type
	GID    uint32
	ACL    []byte
	Closed uint32 // so many of the key's last folders are private if the copy makes them
}

const groupAndOthers = 0o077

// Restricts reports whether the original kept any reader out.
func (r *OldRights) Restricts() bool {
	return r.Mode != 0 && !access.Gate{Attr: dfs.Attr{Mode: r.Mode}, ACL: r.ACL}.AdmitsAll(MayRead)
}

// OldRights returns the bounds for a copy of an object that Find has returned. target is the key of the copy in the bucket of
// today; empty: it goes to another bucket.
func (k *Keys) OldRights(key string, o *Object, target string) (r OldRights, err error) {
	if k.slot == 0 {
		return r, nil
	}
	then, err := k.gatesTo(key)
	var now []access.Gate
	if err == nil && target != "" {
		v := k.v.present()
		today := &Keys{keyReader: keyReader{v: v, cred: k.cred, inode: v.InodeRow}}
		if today.top, err = v.ExistingInode(k.Bucket); err == nil {
			now, err = today.gatesTo(target)
		}
	}
	if err != nil {
		return r, err
	}
	for _, g := range now {
		k.Seen = append(k.Seen, g.Ino)
	}
	lost := slices.DeleteFunc(slices.Clone(then), func(g access.Gate) bool {
		return g.AdmitsAll(MayRead|MayExec) || slices.ContainsFunc(now, func(same access.Gate) bool { return same.Ino == g.Ino })
	})
	if len(lost) > 0 {
		r.Closed = uint32(len(then) - slices.IndexFunc(then, func(g access.Gate) bool { return g.Ino == lost[0].Ino }))
	}
	in := &row.Inode{Attr: o.Attr}
	in.Ino = in.Ino.Real()
	file, err := k.v.gate(in)
	if r.Mode, r.GID, r.ACL = dfs.TypeFile|in.Mode&0o777, in.GID, file.ACL; access.NewReader(then, now, file) != "" {
		r.Mode, r.ACL = r.Mode&^groupAndOthers, nil
	}
	return r, err
}

// gatesTo lists the permissions of a key's folders that exist, from the bucket down.
func (k *Keys) gatesTo(key string) (list []access.Gate, err error) {
	w, err := k.Way(key)
	for _, dir := range append([]*row.Inode{k.top}, w.folders...) {
		g, failure := k.v.gate(dir)
		list, err = append(list, g), cmp.Or(err, failure)
	}
	return list, err
}

func (v View) gate(in *row.Inode) (access.Gate, error) {
	acl, err := v.ACLBytes(in, dfs.XattrAccessACL)
	return access.Gate{Attr: in.Attr, ACL: bytes.Clone(acl)}, err
}

// setRights gives a new file its permissions. A restricted original passes on its group and ACL. If the user or a replaced
// file rules those out, the copy is private.
func (o *Publish) setRights(tx *tx, in, dir *row.Inode, p *publishing) (err error) {
	old, acl := &o.Rights, p.acl
	if p.replaces() || !old.Restricts() {
		err = p.setRights(tx, in, dir, o.Umask)
	} else {
		if root(&tx.c.Cred) || inGroup(&tx.c.Cred, old.GID) {
			in.GID = old.GID
		}
		if acl = old.ACL; len(acl) > 0 {
			in.Mode, err = dfs.TypeFile|old.Mode&0o777, tx.putXattr(in, dfs.XattrAccessACL, acl)
		} else {
			in.Mode &^= o.Umask & 0o777
		}
	}
	if err != nil || old.Mode == 0 {
		return err
	}
	if in.Mode &^= groupAndOthers &^ old.Mode; old.Restricts() && (in.GID != old.GID || !bytes.Equal(acl, old.ACL)) {
		in.Mode &^= groupAndOthers
	}
	return tx.chmodACL(in)
}

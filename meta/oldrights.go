package meta

import (
	"bytes"

	"dfs"
	"dfs/internal/access"
	"dfs/meta/row"
)

// OldRights bounds the permissions of an object that is copied from a snapshot or an old version. That is how users of S3 restore a file, so the
// copy must get no reader whom the original kept out. The zero value bounds nothing.
type OldRights struct {
	Mode     uint32 // with the type
	GID      uint32
	ACL      []byte
	Closed   uint32 // so many of the key's last folders are private if the copy makes them
	Restores bool   // an old version returns to its key. No umask applies, and root gives it back to UID
	UID      uint32
}

const groupAndOthers = 0o077

// Restricts reports whether the original kept any reader out.
func (r *OldRights) Restricts() bool {
	return r.Mode != 0 && !access.Gate{Attr: dfs.Attr{Mode: r.Mode}, ACL: r.ACL}.AdmitsAll(MayRead)
}

// setRights gives a new file its permissions. A restricted original passes on its group and ACL. If the user or a replaced
// file rules those out, the copy is private.
func (o *Publish) setRights(tx *tx, in, dir *row.Inode, p *publishing) (err error) {
	old, acl := &o.Rights, p.acl
	if p.replaces() && !old.Restricts() && !o.Uploads && tx.memo.level >= TrustLevel {
		return p.keepRights(tx, in)
	}
	if p.replaces() || !old.Restricts() && !(old.Restores && (root(&tx.c.Cred) || inGroup(&tx.c.Cred, old.GID))) {
		err = p.setRights(tx, in, dir, o.Umask)
	} else {
		if root(&tx.c.Cred) || inGroup(&tx.c.Cred, old.GID) {
			in.GID = old.GID
		}
		if acl = old.ACL; len(acl) > 0 {
			in.Mode, err = dfs.TypeFile|old.Mode&0o777, tx.putXattr(in, dfs.XattrAccessACL, acl)
		} else if old.Restores {
			in.Mode = dfs.TypeFile | old.Mode&0o777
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

package meta

import (
	"encoding/binary"

	"dfs/internal/access"

	"dfs"
)

// An access control list in the form of its extended attribute, as Linux passes it: a version, then entries in the
// order of their tags.
const (
	aclVersion    = 2
	aclHeader     = access.HeaderBytes
	aclEntryBytes = access.EntryBytes

	// aclMax is what the kernel accepts: a page.
	aclMax = 4096
)

// Tags of entries.
const (
	aclOwner  = access.TagOwner
	aclUser   = access.TagUser
	aclGroup0 = access.TagOwnGroup
	aclGroup  = access.TagGroup
	aclMask   = access.TagMask
	aclOther  = access.TagOther
)

type aclEntry struct {
	tag, perm uint16
	id        uint32
}

type acl []aclEntry

// parseACL reads a list. It refuses one that POSIX does not allow, as Linux's posix_acl_from_xattr and
// posix_acl_valid do. An empty value is no list.
func parseACL(b []byte) (acl, error) {
	if len(b) == 0 {
		return nil, nil
	}
	if len(b) > aclMax {
		return nil, dfs.E2BIG
	}
	if len(b) < aclHeader || (len(b)-aclHeader)%aclEntryBytes != 0 {
		return nil, dfs.EINVAL
	}
	if binary.LittleEndian.Uint32(b) != aclVersion {
		return nil, dfs.EOPNOTSUPP
	}
	var list acl
	var seen uint16
	for b = b[aclHeader:]; len(b) > 0; b = b[aclEntryBytes:] {
		e := aclEntry{binary.LittleEndian.Uint16(b), binary.LittleEndian.Uint16(b[2:]), binary.LittleEndian.Uint32(b[4:])}
		if !e.follows(seen) {
			return nil, dfs.EINVAL
		}
		seen |= e.tag
		list = append(list, e)
	}
	if len(list) == 0 {
		return nil, nil
	}
	const needed = aclOwner | aclGroup0 | aclOther
	if seen&needed != needed || seen&(aclUser|aclGroup) != 0 && seen&aclMask == 0 {
		return nil, dfs.EINVAL
	}
	return list, nil
}

// follows reports whether the entry may come after entries with those tags.
func (e aclEntry) follows(seen uint16) bool {
	if e.perm&^7 != 0 {
		return false
	}
	switch e.tag {
	case aclUser, aclGroup:
		return seen < e.tag<<1 && e.id != 1<<32-1 // may repeat
	case aclOwner, aclGroup0, aclMask, aclOther:
		return seen < e.tag
	}
	return false
}

func (a acl) encode() []byte {
	b := binary.LittleEndian.AppendUint32(make([]byte, 0, aclHeader+aclEntryBytes*len(a)), aclVersion)
	for _, e := range a {
		b = binary.LittleEndian.AppendUint16(b, e.tag)
		b = binary.LittleEndian.AppendUint16(b, e.perm)
		b = binary.LittleEndian.AppendUint32(b, e.id)
	}
	return b
}

// find returns the entry with a tag that occurs once at most; nil when there is none.
func (a acl) find(tag uint16) *aclEntry {
	for i := range a {
		if a[i].tag == tag {
			return &a[i]
		}
	}
	return nil
}

// class returns the entry that the group bits of the mode stand for: the mask, if there is one.
func (a acl) class() *aclEntry {
	if m := a.find(aclMask); m != nil {
		return m
	}
	return a.find(aclGroup0)
}

// minimal reports whether the list says no more than the mode.
func (a acl) minimal() bool { return len(a) == 3 }

// mode returns the permission bits that the list stands for.
func (a acl) mode() uint32 {
	return uint32(a.find(aclOwner).perm)<<6 | uint32(a.class().perm)<<3 | uint32(a.find(aclOther).perm)
}

// chmod changes the list to match the permission bits of a mode.
func (a acl) chmod(mode uint32) {
	a.find(aclOwner).perm = uint16(mode >> 6 & 7)
	a.class().perm = uint16(mode >> 3 & 7)
	a.find(aclOther).perm = uint16(mode & 7)
}

// aclFlag returns the flag of inodes that have that list; 0 for another attribute.
func aclFlag(name string) uint32 {
	switch name {
	case dfs.XattrAccessACL:
		return dfs.FlagAccessACL
	case dfs.XattrDefaultACL:
		return dfs.FlagDefaultACL
	}
	return 0
}

// acl reads one of the inode's lists, nil when it has none.
func (v View) acl(in *inode, name string) (acl, error) {
	b, err := v.aclBytes(in, name)
	if err != nil {
		return nil, err
	}
	return parseACL(b)
}

func (v View) aclBytes(in *inode, name string) ([]byte, error) {
	if in.Flags&aclFlag(name) == 0 {
		return nil, nil
	}
	b, err := v.r.Get(xattrKey(in.Ino, name))
	if err != nil || b == nil {
		return nil, err
	}
	return decodeXattr(b)
}

// inheritACL gives a new inode what the default ACL of its folder says, as Linux's posix_acl_create does. Without
// one it takes the umask from the mode.
func (tx *tx) inheritACL(in, parent *inode, umask uint32) error {
	if in.Type() == dfs.TypeLink {
		return nil
	}
	list, err := tx.v.acl(parent, dfs.XattrDefaultACL)
	if err != nil {
		return err
	}
	if list == nil {
		in.Mode &^= umask & 0o777
		return nil
	}
	if in.IsDir() {
		if err := tx.putXattr(in, dfs.XattrDefaultACL, list.encode()); err != nil {
			return err
		}
	}
	// The new inode gets the bits that both the request and the list allow.
	list.chmod(list.mode() & in.Mode)
	in.Mode = in.Mode&^0o777 | list.mode()
	if list.minimal() {
		return nil
	}
	return tx.putXattr(in, dfs.XattrAccessACL, list.encode())
}

// chmodACL changes the access ACL to match a new mode.
func (tx *tx) chmodACL(in *inode) error {
	list, err := tx.v.acl(in, dfs.XattrAccessACL)
	if err != nil || list == nil {
		return err
	}
	list.chmod(in.Mode)
	return tx.putXattr(in, dfs.XattrAccessACL, list.encode())
}

// checkACL refuses what setxattr(2) refuses of an ACL.
func (o *SetXattr) checkACL(in *inode) (acl, error) {
	list, err := parseACL(o.Value)
	if err == nil && list != nil && o.Name == dfs.XattrDefaultACL && !in.IsDir() {
		err = dfs.EACCES
	}
	return list, err
}

// setACL sets an ACL. One that says no more than the mode is not stored.
func (o *SetXattr) setACL(tx *tx, in *inode, list acl) error {
	if list != nil && o.Name == dfs.XattrAccessACL {
		in.Mode = in.Mode&^0o777 | list.mode()
		if cred := &tx.c.Cred; o.Flags&dfs.XattrKillSetgid != 0 || !cred.Checked && !root(cred) && !inGroup(cred, in.GID) {
			in.Mode &^= modeSetgid
		}
		if list.minimal() {
			list = nil
		}
	}
	if list == nil {
		return tx.dropXattr(in, o.Name)
	}
	return tx.putXattr(in, o.Name, list.encode())
}

package client

import (
	"context"
	"encoding/binary"

	"dfs"
)

// This file sets an access ACL that says no more than a mode. cp -a and cp -p set the mode of each copy in this way, so a
// request for each would take most of their time.

// modeOfACL returns the permission bits of an ACL that has only the entries of the owner, the group and others.
func modeOfACL(value []byte) (mode uint32, ok bool) {
	const version, header, entry = 2, 4, 8
	tags := [...]uint16{0x01, 0x04, 0x20}
	if len(value) != header+len(tags)*entry || binary.LittleEndian.Uint32(value) != version {
		return 0, false
	}
	for i, tag := range tags {
		e := value[header+i*entry:]
		perm := binary.LittleEndian.Uint16(e[2:])
		if binary.LittleEndian.Uint16(e) != tag || perm > 7 {
			return 0, false
		}
		mode = mode<<3 | uint32(perm)
	}
	return mode, true
}

// setPlainACL sets such an ACL as a chmod in memory, and reports whether it could. The leader gets an inode that has an ACL
// to drop, or further bits to keep.
func setPlainACL(ctx context.Context, fs *FS, cred dfs.Cred, ino dfs.Ino, value []byte) bool {
	mode, ok := modeOfACL(value)
	if !ok {
		return false
	}
	set, at := &SetAttr{Mode: &mode}, fs.leases.Now()
	var attr dfs.Attr
	plain := func() bool {
		return fs.leases.Inode(ino).Attr.Mode&0o7000 == 0 // +checklocksignore: setLocal holds lease.Table.Mu
	}
	try := func() (ok bool) {
		attr, ok = fs.setLocal(cred, ino, set, set.toProto(ino), plain)
		return ok
	}
	if in := fs.find(ino); in == nil {
		ok = try()
	} else {
		defer in.release()
		if in.lockWriting(ctx) != nil {
			return false
		}
		defer in.unlockWriting()
		ok = !in.loses(set) && in.betweenCommits(ctx, try)
	}
	if ok {
		fs.changed(ctx, at, attr, (*inode).cacheLeased)
	}
	return ok
}

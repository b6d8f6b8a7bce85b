package versions

import (
	"cmp"
	"encoding/binary"
	"slices"

	"dfs"
	"dfs/meta/row"
)

// A folder can go while versions below it stay. If it kept some users out, they must not see those versions afterwards.
// A version notes such a folder when it gets its row. One that is closed later leaves a note when it goes: the row of the id 0
// under its key has that time.

// isGate reports whether a folder may keep out a user. That its parent does so too is no reason: the parent can be opened.
func isGate(dir *row.Inode) bool { return dir.Mode&0o055 != 0o055 || dir.Flags&dfs.FlagAccessACL != 0 }

// LeaveFolder comes before the folder with this key loses its name.
func (k *Key) LeaveFolder(w Writer, dir *row.Inode, now dfs.Time) error {
	if !isGate(dir) || !dir.S3.Implied && dir.Mtime == dir.Btime { // or it has never had a file
		return nil
	}
	if below, err := Scan(k.Rows, k.Bucket, k.Text, "", 1); len(below) == 0 {
		return err
	}
	return w.Set(k.idKey(0), row.EncodeNumber(nil, uint64(now.Time().UnixNano())))
}

// eachNote calls fn for the folders of the key that have left a note.
func (k *Key) eachNote(fn func(folder *Key, nanos int64) error) error {
	for i := range len(k.Text) {
		if k.Text[i] != '/' {
			continue
		}
		folder := &Key{Bucket: k.Bucket, Text: k.Text[:i+1]}
		b, err := k.Rows.Get(folder.idKey(0))
		if b != nil {
			nanos, odd := row.DecodeNumber("note of a folder", b)
			err = cmp.Or(odd, fn(folder, int64(nanos)))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// ReadNotes comes before LostGate and Admits. Pick calls it for an old version.
func (k *Key) ReadNotes() error {
	return k.eachNote(func(_ *Key, nanos int64) error {
		k.closed = max(k.closed, nanos)
		return nil
	})
}

// dropNotes removes those that have no versions below them.
func (k *Key) dropNotes(w Writer) error {
	return k.eachNote(func(folder *Key, _ int64) error {
		if below, err := Scan(k.Rows, k.Bucket, folder.Text, "", 1); err != nil || len(below) > 0 {
			return err
		}
		return w.Delete(folder.idKey(0))
	})
}

// LostGate reports whether a folder is gone that kept some users from a version.
func (k *Key) LostGate(o *row.OldVersion) bool {
	return o.Time*1e9+int64(o.Nanos) <= k.closed || o.Gate != 0 && !slices.Contains(k.folders, o.Gate)
}

// Admits reports whether a user who can reach the key may know of a version.
func (k *Key) Admits(o *row.OldVersion, uid uint32) bool {
	return uid == 0 || uid == o.UID || !k.LostGate(o)
}

// Remover returns as whom a removal looks for its version. Lifecycle rules act as the bucket's owner, and the leader stops that user's own requests.
func (k *Key) Remover(uid uint32) uint32 {
	if uid == k.owner {
		return 0
	}
	return uid
}

// Guards reports whether S3 must leave an empty folder, because it says who can see the versions below it, or because
// another user could make it again. adds says that a version is about to come.
func Guards(r Reader, dir, parent *row.Inode, adds bool) (bool, error) {
	if !isGate(dir) && parent.Mode&0o022 == 0 {
		return false, nil
	}
	k, err := At(r, dir, "")
	if k == nil {
		return false, err
	}
	below, err := Scan(r, k.Bucket, k.Text, "", 1)
	return adds || len(below) > 0, err
}

// appendRights notes no mode for a folder with an ACL, whose mask would become the rights of its group.
func appendRights(b []byte, dir *row.Inode) []byte {
	mode := dir.Mode
	if dir.Flags&dfs.FlagAccessACL != 0 {
		mode = 0
	}
	return binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(b, uint64(mode)), uint64(dir.UID)), uint64(dir.GID))
}

// RestoreFolders gives the new folders of a version that comes back their old rights, from dir up to one that has stayed.
// After the loss of a private folder those may be outdated.
func (k *Key) RestoreFolders(o *row.OldVersion, dir, stayed *row.Inode, read func(dfs.Ino) (*row.Inode, error)) (err error) {
	rest := []byte(o.Folders)
	next := func() uint32 {
		value, n := binary.Uvarint(rest)
		rest = rest[max(n, 0):]
		return uint32(value)
	}
	for ; dir != nil && dir.Ino != stayed.Ino && !k.LostGate(o); dir, err = read(dir.Parent) {
		if mode, uid, gid := next(), next(), next(); mode != 0 && dir.Flags&dfs.FlagAccessACL == 0 {
			dir.Mode, dir.UID, dir.GID = mode, uid, gid
		}
	}
	return err
}

package versions

import (
	"cmp"
	"slices"

	"dfs"
	"dfs/meta/row"
)

// A folder can go while versions below it stay. If it kept some users out, they must not see those versions afterwards.
// A version notes such a folder when it gets its row. One that is closed later leaves a note when it goes: the row of the id 0
// under its key has that second.

// isGate reports whether a folder may keep out a user whom its parent lets in.
func isGate(dir, parent *row.Inode) bool {
	inherited := dir.S3.Implied && !dir.S3.Kept && dir.Mode == parent.Mode && dir.GID == parent.GID && dir.Flags&dfs.FlagAccessACL == parent.Flags&dfs.FlagAccessACL
	return !inherited && (dir.Mode&0o055 != 0o055 || dir.Flags&dfs.FlagAccessACL != 0)
}

// LeaveFolder comes before the folder with this key loses its name.
func (k *Key) LeaveFolder(w Writer, dir, parent *row.Inode, now dfs.Time) error {
	if !isGate(dir, parent) {
		return nil
	}
	if below, err := Scan(k.Rows, k.Bucket, k.Text, "", 1); len(below) == 0 {
		return err
	}
	return w.Set(k.idKey(0), row.EncodeNumber(nil, uint64(now.Sec)))
}

// eachNote calls fn for the folders of the key that have left a note.
func (k *Key) eachNote(fn func(folder *Key, second int64) error) error {
	for i := range len(k.Text) {
		if k.Text[i] != '/' {
			continue
		}
		folder := &Key{Bucket: k.Bucket, Text: k.Text[:i+1]}
		b, err := k.Rows.Get(folder.idKey(0))
		if b != nil {
			second, odd := row.DecodeNumber("note of a folder", b)
			err = cmp.Or(odd, fn(folder, int64(second)))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// ReadNotes comes before LostGate and Admits. Pick calls it for an old version.
func (k *Key) ReadNotes() error {
	return k.eachNote(func(_ *Key, second int64) error {
		k.closed = max(k.closed, second)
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
	return o.Time <= k.closed || o.Gate != 0 && !slices.Contains(k.folders, o.Gate)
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

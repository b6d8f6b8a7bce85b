package versions

import (
	"cmp"

	"dfs"
	"dfs/meta/row"
	"dfs/object"
)

// Enter gives an inode the mark of the folder in which it has got a name. The flags are for the reply.
func Enter(in, dir *row.Inode) {
	switch m, bucket := &in.S3.Versions, dir.S3.Versions.Bucket; {
	case in.IsFile() && bucket != 0:
		in.S3.Versioned, in.Flags = true, in.Flags|dfs.FlagVersioned
	case in.IsFile() && in.Nlink == 1:
		in.S3.Versioned, in.Flags = false, in.Flags&^dfs.FlagVersioned
	case in.IsDir() && m.Bucket != in.Ino && !in.S3.Uploads:
		if m.Bucket = bucket; bucket != 0 {
			in.Flags |= dfs.FlagAside
		}
	}
}

// Adopt marks an inode that is there when versioning begins. A file becomes the version null, whoever has written it.
func Adopt(in *row.Inode, bucket dfs.Ino) {
	if in.Dirty, in.InPlace = true, !in.IsDir(); in.IsDir() {
		in.S3.Versions.Bucket = cmp.Or(in.S3.Versions.Bucket, bucket)
		return
	}
	if !in.S3.Versioned && in.S3.Versions.ID == 0 {
		in.S3.Versions.ID = object.NullVersion
	}
	in.S3.Versioned = true
}

// TooManyNames reports whether a file with some more hard links could not know all its keys. A change must keep a version under each.
func TooManyNames(in *row.Inode, more uint32) bool {
	return in.IsFile() && in.Nlink+more > row.BacklinksMax
}

// IsLoose reports whether the id of a file would be lost with its next change.
func IsLoose(rule *row.VersionRule, in *row.Inode) bool {
	return rule != nil && in != nil && in.IsFile() && in.Nlink > 0 && !IsSettled(in) && (rule.Status == object.Enabled || in.Ctime.Compare(rule.Last) < 0)
}

// Settle fixes the ids of those files that are loose. Mounts and snapshots see no change.
func Settle(rule *row.VersionRule, files []dfs.Ino, read func(dfs.Ino) (*row.Inode, error)) error {
	for _, ino := range files {
		if in, err := read(ino); err != nil {
			return err
		} else if IsLoose(rule, in) {
			in.S3.Versions.ID, in.Dirty, in.InPlace = IDOf(rule, in), true, true
		}
	}
	return nil
}

// IsKept reports whether an earlier state of a file is an old version of its key.
func IsKept(r Reader, was *row.Inode) (bool, error) {
	list, err := Of(r, was)
	if len(list) == 0 {
		return false, err
	}
	o, err := list[0].Find(IDOf(list[0].VersionRule, was))
	return o != nil, err
}

// restSeconds is how long a file must be unchanged to count as finished.
const restSeconds = 3600

// Spoils reports whether a change from an offset on ends a finished version that is not settled.
func Spoils(r Reader, in *row.Inode, from uint64, now dfs.Time) (bool, error) {
	if in.S3.Versioned && from < in.Size && now.Sec-in.Ctime.Sec >= restSeconds {
		return true, nil
	}
	return predates(r, in, from < in.Size)
}

// IsFinished reports whether a file keeps a version when it gets another name.
func IsFinished(r Reader, in *row.Inode) (bool, error) {
	older, err := predates(r, in, true)
	return older || IsSettled(in), err
}

// predates reports whether a file that is not settled has data from before the last change of its bucket's status.
// The mtime still shows that after a chmod. It does not count for appends, of which a mount may have many unsent ones.
func predates(r Reader, in *row.Inode, byMtime bool) (bool, error) {
	if !in.S3.Versioned || in.Size == 0 || IsSettled(in) {
		return false, nil
	}
	for _, p := range in.Backlinks {
		dir, err := inode(r, p.Folder)
		if dir != nil && dir.S3.Versions.Bucket != 0 && dir.S3.Versions.Bucket != dir.Ino {
			dir, err = inode(r, dir.S3.Versions.Bucket)
		}
		if err != nil {
			return false, err
		} else if dir == nil || dir.S3.Versions.Rule == nil {
			continue
		}
		if last := dir.S3.Versions.Rule.Last; in.Ctime.Compare(last) < 0 || byMtime && in.Btime.Compare(last) < 0 && in.Mtime.Compare(last) < 0 {
			return true, nil
		}
	}
	return false, nil
}

// Retain gives a version another retention. It fails with object.Locked if the present one must stay.
func Retain(m *row.VersionMarks, next object.Lock, p object.Pick, now dfs.Time) error {
	err := m.Lock.MayRetain(next, p)
	if m.Lock.Mode == 0 || m.Lock.Until == p.Lapsed {
		m.LockedAt = now.Sec
	}
	m.Lock.Mode, m.Lock.Until = next.Mode, next.Until
	return err
}

// FirstByte returns the lowest offset of some extents; dfs.FileMax if there are none.
func FirstByte(list []dfs.Extent) uint64 {
	first := uint64(dfs.FileMax)
	for i := range list {
		first = min(first, list[i].Off)
	}
	return first
}

package fuse

import (
	"dfs"
	"dfs/fuse/internal/caller"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// Before chmod, chown, utimensat or a new ACL, the kernel compares the caller with the owner that it has cached, even if
// those attributes are invalid. So after a chown on another mount, the former owner would keep these rights through a descriptor.

// owners is who the kernel may take for the owner of an inode. It may have discarded the last replies.
type owners struct{ last, former uint32 }

// tellOwner notes attributes that the kernel is about to get. certain says that it cannot discard them.
func (l *lookups) tellOwner(a *dfs.Attr, certain bool) {
	s := l.lock(a.Ino)
	defer s.mu.Unlock()
	if s.owners == nil {
		s.owners = map[dfs.Ino]owners{}
	}
	if was, known := s.owners[a.Ino]; certain || !known {
		s.owners[a.Ino] = owners{a.UID, a.UID}
	} else if was.last != a.UID {
		s.owners[a.Ino] = owners{a.UID, was.last}
	}
}

// ownersOf returns false for an inode that the kernel has from an earlier process.
func (l *lookups) ownersOf(ino dfs.Ino) (owners, bool) {
	s := l.lock(ino)
	defer s.mu.Unlock()
	o, known := s.owners[ino]
	return o, known
}

// needsOwner reports whether only the owner and root may make a change.
func needsOwner(valid uint32) bool {
	const now = gofuse.FATTR_ATIME_NOW | gofuse.FATTR_MTIME_NOW
	times := valid&(gofuse.FATTR_ATIME|gofuse.FATTR_MTIME) != 0 && valid&now != now
	return valid&gofuse.FATTR_SIZE == 0 && (times || valid&(gofuse.FATTR_MODE|gofuse.FATTR_UID|gofuse.FATTR_GID) != 0)
}

// checkOwner refuses a caller whom the kernel has admitted as a former owner.
func (fs *fileSystem) checkOwner(r *request, h *gofuse.InHeader) error {
	ino := fs.ino(h.NodeId)
	if h.Uid == 0 || ino.IsHidden() {
		return nil
	}
	told, known := fs.lookups.ownersOf(ino)
	if known && told == (owners{}) { // the kernel has admitted only root
		return nil
	}
	attr, err := fs.client.GetAttr(r, ino)
	if err != nil || known && told == (owners{attr.UID, attr.UID}) {
		return err
	}
	switch uid := fs.callerOf(h).UID; {
	case uid == 0 || uid == attr.UID || caller.ReadsAll(h.Pid):
	case uid == told.last || uid == told.former || !known && uid != dfs.Nobody:
		return dfs.EPERM
	case known && told.last != attr.UID: // the mount may not see the caller. The kernel repeats a call by path, with new attributes
		return dfs.ESTALE
	}
	return nil
}

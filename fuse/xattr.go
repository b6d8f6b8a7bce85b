package fuse

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"os"
	"slices"
	"strings"
	"sync"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"dfs"
	"dfs/client/diskcache"
	"dfs/fuse/internal/caller"
	"dfs/internal/host/mountinfo"
	"dfs/internal/protocol/access"
)

// isACL reports whether the kernel applies the attribute, and caches it.
func isACL(name string) bool { return name == dfs.XattrAccessACL || name == dfs.XattrDefaultACL }

const xattrSELinux = "security.selinux"

// hasSELinux reports whether the kernel may run SELinux.
var hasSELinux = sync.OnceValue(func() bool {
	list, err := os.ReadFile("/proc/filesystems")
	return err != nil || bytes.Contains(list, []byte("selinuxfs"))
})

// GetXAttr returns an extended attribute. An empty buffer asks for its size.
func (fs *fileSystem) GetXAttr(cancel <-chan struct{}, header *gofuse.InHeader, name string, dest []byte) (size uint32, status gofuse.Status) {
	if question, ok := strings.CutPrefix(name, dfs.XattrEvents); ok {
		return fs.watch(cancel, header, question, dest)
	}
	r := fs.begin(opGetXattr, cancel, header)
	defer r.end(&status)
	ino := fs.ino(header.NodeId)
	if name == dfs.XattrFlush {
		return 0, r.status(fs.client.FlushInode(r, ino))
	}
	if name == mountinfo.XattrIDMap && header.Uid == caller.NoID {
		return 0, gofuse.OK
	}
	if name == dfs.XattrWriteBack {
		if !fs.writeBack(r) {
			return 0, gofuse.EIO
		}
		return 0, gofuse.OK
	}
	if question, ok := strings.CutPrefix(name, dfs.XattrAsk); ok {
		answer, err := fs.ask(r, header, question)
		if err != nil {
			return 0, r.status(err)
		}
		return fitXattr(dest, answer)
	}
	if word, ok := strings.CutPrefix(name, dfs.XattrOrder); ok {
		answer, err := fs.order(r, header, word)
		if err != nil {
			return 0, r.status(err)
		}
		return fitXattr(dest, answer)
	}
	if order, ok := strings.CutPrefix(name, diskcache.Xattr); ok {
		answer, err := fs.orderCache(r, header, order)
		if err != nil {
			return 0, r.status(err)
		}
		return fitXattr(dest, answer)
	}
	if err := r.recheckXattr(ino, name, access.Read); err != nil {
		return 0, r.status(err)
	}
	if name == dfs.XattrCapability && len(dest) == 0 {
		r.beginWriteCall(ino)
	}
	if !isACL(name) {
		value, err := fs.client.GetXattr(r, fs.xattrUser(header, name), ino, name)
		if name == xattrSELinux && errors.Is(err, dfs.ENODATA) && !hasSELinux() {
			err = dfs.EOPNOTSUPP // ls -l then stops asking for each file
		}
		if err != nil {
			return 0, r.status(err)
		}
		return fitXattr(dest, value)
	}
	fs.views.Hold(ino)
	value, kept, err := fs.client.GetXattrKept(r, fs.cred(header), ino, name)
	if !kept {
		// Without a lease, no recall would invalidate the ACL that the kernel caches. An invalidation
		// that overtakes the reply makes the kernel discard it. The kernel then also discards
		// attributes that are on their way, and decides by older ones. So this is the last resort.
		fs.invalidateAttr(ino)
	}
	if err != nil {
		return 0, r.status(fs.orRemoved(header.NodeId, err, dfs.ENODATA))
	}
	return fitXattr(dest, value)
}

// ask passes a question of the dfs command on to the masters. The kernel has checked nothing, so the masters
// check that the user may read the file.
func (fs *fileSystem) ask(ctx context.Context, header *gofuse.InHeader, question string) ([]byte, error) {
	b, err := base64.RawURLEncoding.DecodeString(question)
	if err != nil {
		return nil, dfs.EINVAL
	}
	return fs.client.Ask(ctx, fs.asker(header), fs.ino(header.NodeId), b)
}

// ListXAttr returns the names, each with a NUL behind it.
func (fs *fileSystem) ListXAttr(cancel <-chan struct{}, header *gofuse.InHeader, dest []byte) (size uint32, status gofuse.Status) {
	r := fs.begin(opListXattr, cancel, header)
	defer r.end(&status)
	names, err := fs.client.ListXattr(r, fs.permitted(header), fs.ino(header.NodeId))
	if err != nil {
		return 0, r.status(err)
	}
	trusted := func(name string) bool { return strings.HasPrefix(name, dfs.XattrTrusted) }
	if header.Uid == caller.NoID && slices.ContainsFunc(names, trusted) && fs.callerOf(header).UID != 0 { // the kernel filters no list
		names = slices.DeleteFunc(names, trusted)
	}
	var list []byte
	for _, name := range names {
		list = append(append(list, name...), 0)
	}
	return fitXattr(dest, list)
}

// fitXattr copies to the caller's buffer. If that is empty, ERANGE only returns the size, and
// go-fuse makes it a success.
func fitXattr(dest, value []byte) (uint32, gofuse.Status) {
	if len(dest) < len(value) {
		return uint32(len(value)), gofuse.ERANGE
	}
	return uint32(copy(dest, value)), gofuse.OK
}

// SetXAttr sets an extended attribute.
func (fs *fileSystem) SetXAttr(cancel <-chan struct{}, input *gofuse.SetXAttrIn, name string, data []byte) (status gofuse.Status) {
	r := fs.begin(opSetXattr, cancel, &input.InHeader)
	defer r.end(&status)
	flags := input.Flags
	if isACL(name) && input.SetXAttrFlags&gofuse.SETXATTR_ACL_KILL_SGID != 0 {
		flags |= dfs.XattrKillSetgid
	}
	value := append([]byte(nil), data...) // data is the reader's
	if word, ok := strings.CutPrefix(name, dfs.XattrOrder); ok {
		return r.status(fs.orders.put(order{word: word, uid: fs.asker(&input.InHeader).UID, folder: fs.ino(input.NodeId), question: value}))
	}
	if err := r.recheckXattr(fs.ino(input.NodeId), name, access.Write); err != nil {
		return r.status(err)
	}
	err := r.once(func() error {
		return fs.client.SetXattr(r, fs.xattrUser(&input.InHeader, name), fs.ino(input.NodeId), name, value, flags)
	}, nil)
	return r.status(fs.durableAttr(r, err))
}

// RemoveXAttr removes an extended attribute.
func (fs *fileSystem) RemoveXAttr(cancel <-chan struct{}, header *gofuse.InHeader, name string) (status gofuse.Status) {
	r := fs.begin(opRemoveXattr, cancel, header)
	defer r.end(&status)
	if err := r.recheckXattr(fs.ino(header.NodeId), name, access.Write); err != nil {
		return r.status(err)
	}
	err := r.once(func() error { return fs.client.RemoveXattr(r, fs.xattrUser(header, name), fs.ino(header.NodeId), name) }, nil)
	if name == dfs.XattrCapability && errors.Is(err, dfs.ENODATA) && !caller.RemovesXattr(header.Pid) {
		err = nil // the kernel removes it before a write, and another mount was faster
	}
	return r.status(fs.durableAttr(r, err))
}

// xattrUser is permitted for one attribute. For a trusted one the kernel has demanded CAP_SYS_ADMIN, which an overlay has
// under the number of any user.
func (fs *fileSystem) xattrUser(h *gofuse.InHeader, name string) dfs.Cred {
	c := fs.permitted(h)
	if strings.HasPrefix(name, dfs.XattrTrusted) && fs.restrict&dfs.SquashRoot == 0 {
		c.UID = 0
	}
	return c
}

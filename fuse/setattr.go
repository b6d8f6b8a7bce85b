package fuse

import (
	"dfs"
	"dfs/client"
	"dfs/fuse/internal/view"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// SetAttr is chmod, chown, truncate, ftruncate and utimensat.
func (fs *fileSystem) SetAttr(cancel <-chan struct{}, input *gofuse.SetAttrIn, out *gofuse.AttrOut) (status gofuse.Status) {
	r := fs.begin(opSetAttr, cancel, &input.InHeader)
	defer r.end(&status)
	ino := fs.ino(input.NodeId)
	set := setOf(&input.SetAttrInCommon)
	h := fs.file(input.Fh)
	if set.Handle && h != nil && h.rollbacks.Refuses(input.Pid) {
		return gofuse.EINTR // a program that has called ftruncate(2) repeats it
	}
	var attr dfs.Attr
	err := r.recheckSetAttr(ino, input.Valid)
	if err == nil && !set.KillSuid {
		set.KillSuid, err = r.losesSetID(ino, &set)
	}
	if err == nil && input.Valid&gofuse.FATTR_KILL_SUIDGID != 0 {
		if attr, err = fs.client.GetAttr(r, ino); err == nil {
			err = fs.killSetgid(r, &input.InHeader, &attr)
		}
	}
	if err == nil {
		attr, err = r.changeOnce(ino, func() (dfs.Attr, error) {
			if set.Handle && h != nil {
				return h.SetAttr(r, fs.cred(&input.InHeader), set)
			}
			return fs.client.SetAttr(r, fs.cred(&input.InHeader), ino, set)
		})
	}
	err = fs.durableAttr(r, err)
	if input.Valid&gofuse.FATTR_MODE != 0 {
		fs.forgetHarmless(ino)
	}
	if err != nil {
		return r.status(err)
	}
	fillAttr(&out.Attr, &attr)
	fs.noteReply(&attr, view.Request{Thread: input.Pid, Certain: true})
	// The kernel takes this reply over even if an invalidation has overtaken it. So it must request
	// the attributes again before it uses them.
	out.SetTimeout(0)
	return gofuse.OK
}

// setOf returns the attributes that the kernel wants to change.
func setOf(in *gofuse.SetAttrInCommon) client.SetAttr {
	var set client.SetAttr
	if in.Valid&gofuse.FATTR_MODE != 0 {
		mode := in.Mode & 0o7777
		set.Mode = &mode
	}
	if in.Valid&gofuse.FATTR_UID != 0 {
		uid := in.Uid
		set.UID = &uid
	}
	if in.Valid&gofuse.FATTR_GID != 0 {
		gid := in.Gid
		set.GID = &gid
	}
	if in.Valid&gofuse.FATTR_SIZE != 0 {
		size := in.Size
		set.Size = &size
		set.Handle = in.Valid&gofuse.FATTR_FH != 0
	}
	if in.Valid&gofuse.FATTR_ATIME != 0 {
		set.AtimeNow = in.Valid&gofuse.FATTR_ATIME_NOW != 0
		set.Atime = &dfs.Time{Sec: int64(in.Atime), Nsec: in.Atimensec}
	}
	if in.Valid&gofuse.FATTR_MTIME != 0 {
		set.MtimeNow = in.Valid&gofuse.FATTR_MTIME_NOW != 0
		set.Mtime = &dfs.Time{Sec: int64(in.Mtime), Nsec: in.Mtimensec}
	}
	// FUSE_HANDLE_KILLPRIV_V2: a change of owner always clears the bits. A change of size does if
	// the caller may not keep them.
	set.KillSuid = in.Valid&gofuse.FATTR_KILL_SUIDGID != 0 || set.UID != nil || set.GID != nil
	return set
}

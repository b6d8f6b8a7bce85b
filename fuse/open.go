package fuse

import (
	"errors"

	"dfs"
	"dfs/client"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// Open opens an existing file, and truncates it if flags say so (FUSE_ATOMIC_O_TRUNC).
func (fs *fileSystem) Open(cancel <-chan struct{}, input *gofuse.OpenIn, out *gofuse.OpenOut) (status gofuse.Status) {
	r := fs.begin(opOpen, cancel, &input.InHeader)
	defer r.end(&status)
	if fs.unopened.on && fs.kernel.server.KernelSettings().Flags&gofuse.CAP_NO_OPEN_SUPPORT != 0 {
		return gofuse.ENOSYS
	}
	fs.dropResent(&input.InHeader)
	if input.Flags&openToRun != 0 {
		defer fs.kernel.replays.Runs(fs.ino(input.NodeId))()
	}
	if ino := fs.ino(input.NodeId); input.Flags&openToRun != 0 && ino.IsHidden() {
		if err := fs.mayRun(r, &input.InHeader, ino); err != nil {
			return r.status(err)
		}
	}
	err := r.recheck(fs.ino(input.NodeId), wantedBy(input.Flags))
	if err != nil {
		return r.status(err)
	}
	var f *client.File
	open := func(flags uint32) error {
		f, err = fs.client.Open(r, fs.permitted(&input.InHeader), fs.ino(input.NodeId), flags|fs.openFlags)
		return err
	}
	if input.Flags&unix.O_TRUNC == 0 {
		err = open(input.Flags)
	} else {
		err = r.once(func() error { return open(input.Flags) }, func(uint64) error { return open(input.Flags &^ unix.O_TRUNC) })
	}
	if err != nil {
		return r.status(err)
	}
	if input.Mode&gofuse.OPEN_KILL_SUIDGID != 0 { // the caller has truncated the file, and may not keep the bits
		attr, err := fs.client.SetAttr(r, fs.cred(&input.InHeader), f.Ino(), client.SetAttr{KillSuid: true})
		if err == nil {
			err = fs.killSetgid(r, &input.InHeader, &attr)
		}
		if err != nil {
			f.Release()
			return r.status(err)
		}
		fs.invalidateAttr(f.Ino())
	}
	if input.Flags&unix.O_ACCMODE != unix.O_RDONLY {
		f.SetUser(fs.author(&input.InHeader).UID)
	}
	fs.fillOpen(r, out, f, input.Flags, &input.InHeader)
	return gofuse.OK
}

// Create makes a file and opens it, or opens an existing one.
func (fs *fileSystem) Create(cancel <-chan struct{}, input *gofuse.CreateIn, name string, out *gofuse.CreateOut) (status gofuse.Status) {
	r := fs.begin(opCreate, cancel, &input.InHeader)
	defer r.end(&status)
	r.facts.Name = name
	fs.dropResent(&input.InHeader)
	lease := fs.client.NameLease(fs.ino(input.NodeId))
	var f *client.File
	attr, err := r.makeOnce(unix.S_IFREG, func() (attr dfs.Attr, err error) {
		f, attr, err = fs.client.Create(r.admitsExisting(input), fs.maker(&input.InHeader, input.Umask), fs.ino(input.NodeId), name, input.Mode, input.Flags|fs.openFlags)
		if errors.Is(err, dfs.ELOOP) || errors.Is(err, dfs.ENXIO) { // another mount has just put there what only the kernel can open
			err = dfs.ESTALE
		}
		return attr, err
	})
	if err == nil && f == nil { // an earlier process has made it
		f, err = fs.client.Open(r, fs.cred(&input.InHeader), attr.Ino, input.Flags&^unix.O_TRUNC|fs.openFlags)
	}
	if err != nil {
		return r.status(err)
	}
	if err := fs.durable(r, nil); err != nil {
		f.Release()
		return r.status(err)
	}
	fs.fillMade(&out.EntryOut, input.NodeId, name, &attr, lease)
	if attr.Btime != attr.Ctime { // it existed before
		out.SetAttrTimeout(0) // as in SetAttr
	}
	fs.fillOpen(r, &out.OpenOut, f, input.Flags, &input.InHeader)
	return gofuse.OK
}

// fillOpen registers the handle, and says how the kernel may use it. The kernel drops the file's
// pages at each open, unless the client knows that they are valid: another mount may have changed the bytes
// and set the times back.
func (fs *fileSystem) fillOpen(r *request, out *gofuse.OpenOut, f *client.File, flags uint32, in *gofuse.InHeader) {
	if out.Fh = fs.addFile(f, in, flags); flags&unix.O_TRUNC != 0 {
		fs.views.Emptied(f.Ino())
	}
	if fs.keepsPages(r, f) {
		out.OpenFlags |= gofuse.FOPEN_KEEP_CACHE
		if f.ReadUnseen() {
			fs.invalidateAttr(f.Ino())
		}
	}
	if flags&unix.O_DIRECT != 0 {
		// The kernel does not cache the bytes, so several programs can write to the file at once.
		out.OpenFlags |= gofuse.FOPEN_DIRECT_IO | gofuse.FOPEN_PARALLEL_DIRECT_WRITES
	}
	if flags&unix.O_ACCMODE == unix.O_RDONLY && fs.client.OpenFiles().UseOf(f.Ino()).Strayed && fs.kernel.server.KernelSettings().Flags64()&gofuse.CAP_DIRECT_IO_ALLOW_MMAP != 0 {
		// The pages may have a local record in place of another mount's, so this reader bypasses them. The appends cannot:
		// even on a single mount, a reader would then race with the new size, and get zeros.
		out.OpenFlags |= gofuse.FOPEN_DIRECT_IO
	}
	if flags&unix.O_ACCMODE == unix.O_RDONLY && !fs.strictClose && !f.MayBeLocked() {
		// The program writes nothing that close(2) could report as lost, and there is no lock that
		// it could end.
		out.OpenFlags |= gofuse.FOPEN_NOFLUSH
	}
}

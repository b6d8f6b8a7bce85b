// Package files is the file system by path for one user, as an io/fs.FS that can also write. It does a kernel's part: it checks
// the user's permissions against cached attributes. So reading the same file again needs no request.
//
// Paths are those of io/fs, without a leading slash. Errors are *fs.PathError, and work with errors.Is and fs.ErrNotExist.
package files

import (
	"context"
	"io/fs"
	"path"
	"time"

	"dfs"
	"dfs/client"
)

// FS is a folder with all below it, for one user. It is safe for concurrent use.
type FS struct {
	client  *client.FS
	ctx     context.Context
	cred    dfs.Cred
	root    dfs.Ino
	noLinks bool
	acls    *acls
}

var (
	_ fs.ReadDirFS  = (*FS)(nil)
	_ fs.ReadFileFS = (*FS)(nil)
	_ fs.ReadLinkFS = (*FS)(nil)
	_ fs.StatFS     = (*FS)(nil)
)

// As returns the file system as a user sees it. Its calls, and those of its files, end with ctx.
func As(ctx context.Context, c *client.FS, cred dfs.Cred) *FS {
	return (&FS{client: c, ctx: ctx, root: c.Root(), acls: &acls{}}).As(cred)
}

// As returns the same folder for another user.
func (f *FS) As(cred dfs.Cred) *FS {
	g := *f
	g.cred = f.client.Restrictions().Squash(cred)
	g.cred.Checked = false
	return &g
}

// WithoutSymlinks returns an FS whose calls fail with ELOOP where they would follow a symlink.
func (f *FS) WithoutSymlinks() *FS {
	g := *f
	g.noLinks = true
	return &g
}

// Within returns an FS with a folder as its root. No symlink leads out of it.
func (f *FS) Within(name string) (*FS, error) {
	at, err := f.find(name, true)
	if err == nil && !at.attr.IsDir() {
		err = dfs.ENOTDIR
	}
	if err != nil {
		return nil, failed("open", name, err)
	}
	g := *f
	g.root = at.attr.Ino
	return &g, nil
}

func failed(op, name string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: name, Err: err}
}

// Stat describes a file. Sys of the result is a *dfs.Attr.
func (f *FS) Stat(name string) (fs.FileInfo, error) { return f.stat(name, true) }

// Lstat is Stat, but it describes a symlink itself.
func (f *FS) Lstat(name string) (fs.FileInfo, error) { return f.stat(name, false) }

func (f *FS) stat(name string, follow bool) (fs.FileInfo, error) {
	at, err := f.find(name, follow)
	if err != nil {
		return nil, failed("stat", name, err)
	}
	return &info{path.Base(name), at.attr}, nil
}

// ReadLink returns the target of a symlink.
func (f *FS) ReadLink(name string) (target string, err error) {
	at, err := f.find(name, false)
	if err == nil {
		target, err = f.client.Readlink(f.ctx, at.attr.Ino)
	}
	return target, failed("readlink", name, err)
}

// ReadFile reads a whole file.
func (f *FS) ReadFile(name string) ([]byte, error) { return fs.ReadFile(struct{ fs.FS }{f}, name) }

// ReadDir lists a folder, sorted by name.
func (f *FS) ReadDir(name string) ([]fs.DirEntry, error) { return fs.ReadDir(struct{ fs.FS }{f}, name) }

// info is attributes as an fs.FileInfo.
type info struct {
	name string
	attr dfs.Attr
}

func (i *info) Name() string       { return i.name }
func (i *info) Size() int64        { return int64(i.attr.Size) }
func (i *info) ModTime() time.Time { return i.attr.Mtime.Time() }
func (i *info) IsDir() bool        { return i.attr.IsDir() }
func (i *info) Sys() any           { return &i.attr }

var (
	types = map[uint32]fs.FileMode{
		dfs.TypeDir: fs.ModeDir, dfs.TypeLink: fs.ModeSymlink, dfs.TypeFIFO: fs.ModeNamedPipe, dfs.TypeSocket: fs.ModeSocket,
		dfs.TypeBlock: fs.ModeDevice, dfs.TypeChar: fs.ModeDevice | fs.ModeCharDevice,
	}
	specials = [...]fs.FileMode{fs.ModeSticky, fs.ModeSetgid, fs.ModeSetuid} // from bit 9 on
)

func (i *info) Mode() fs.FileMode {
	mode := fs.FileMode(i.attr.Mode).Perm() | types[i.attr.Type()]
	for n, bit := range specials {
		if i.attr.Mode&(0o1000<<n) != 0 {
			mode |= bit
		}
	}
	return mode
}

func bitsOf(mode fs.FileMode) uint32 {
	bits := uint32(mode.Perm())
	for n, bit := range specials {
		if mode&bit != 0 {
			bits |= 0o1000 << n
		}
	}
	return bits
}

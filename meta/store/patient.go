package store

import (
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// patientFS is Pebble's disk. Its writes wait for space: see troubles. It reads from the disk directly.
type patientFS struct {
	vfs.FS
	troubles *troubles
}

func (p *patientFS) Unwrap() vfs.FS { return p.FS }

// Stat keeps out of the working folder, which may be on a mount that waits for this master. Pebble 2.1 leaves its own
// folder out when it asks for the sizes of obsolete files.
func (p *patientFS) Stat(name string) (vfs.FileInfo, error) {
	if p.PathBase(name) == name {
		return nil, fs.ErrNotExist
	}
	return p.FS.Stat(name)
}

// open opens a file for writes.
func (p *patientFS) open(do func() (vfs.File, error)) (vfs.File, error) {
	var f vfs.File
	err := p.troubles.try(func() (err error) {
		f, err = do()
		return err
	})
	if err != nil {
		return nil, err
	}
	return &patientFile{File: f, troubles: p.troubles}, nil
}

func (p *patientFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return p.open(func() (vfs.File, error) { return p.FS.Create(name, category) })
}

func (p *patientFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return p.open(func() (vfs.File, error) { return p.FS.OpenReadWrite(name, category, opts...) })
}

func (p *patientFS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return p.open(func() (vfs.File, error) { return p.FS.ReuseForWrite(oldname, newname, category) })
}

func (p *patientFS) OpenDir(name string) (vfs.File, error) {
	f, err := p.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &patientFile{File: f, troubles: p.troubles}, nil
}

func (p *patientFS) Rename(oldname, newname string) error {
	return p.troubles.try(func() error { return p.FS.Rename(oldname, newname) })
}

// patientFile is an open file whose writes wait for space.
type patientFile struct {
	vfs.File
	troubles *troubles
}

func (f *patientFile) Write(b []byte) (written int, err error) {
	err = f.troubles.try(func() error {
		n, err := f.File.Write(b[written:])
		written += n
		return err
	})
	return written, err
}

func (f *patientFile) WriteAt(b []byte, off int64) (written int, err error) {
	err = f.troubles.try(func() error {
		n, err := f.File.WriteAt(b[written:], off+int64(written))
		written += n
		return err
	})
	return written, err
}

func (f *patientFile) Sync() error     { return f.troubles.once(f.File.Sync) }
func (f *patientFile) SyncData() error { return f.troubles.once(f.File.SyncData) }

func (f *patientFile) SyncTo(length int64) (full bool, err error) {
	err = f.troubles.once(func() (err error) {
		full, err = f.File.SyncTo(length)
		return err
	})
	return full, err
}

package fuse

import (
	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"dfs/client"
)

// Read fills the kernel's buffer. Fewer bytes mean the end of the file.
func (fs *fileSystem) Read(cancel <-chan struct{}, input *gofuse.ReadIn, buf []byte) (result gofuse.ReadResult, status gofuse.Status) {
	r := fs.begin(opRead, cancel, &input.InHeader)
	defer r.end(&status)
	var n int
	err := fs.withFile(r, input.Fh, func(f *client.File) (err error) {
		f.SetNoAtime(input.Flags&unix.O_NOATIME != 0)
		if input.ReadFlags&gofuse.READ_LOCKOWNER != 0 { // only direct reads name an owner; O_DIRECT is also set in faults of a mapping
			n, err = f.Read(r, buf, int64(input.Offset))
		} else {
			n, err = f.ReadPages(r, buf, int64(input.Offset), false)
		}
		return err
	})
	if err != nil {
		return nil, r.status(err)
	}
	r.facts.Read = n
	return gofuse.ReadResultData(buf[:n]), gofuse.OK
}

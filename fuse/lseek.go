package fuse

import (
	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"dfs"
	"dfs/client"
)

// Lseek finds data and holes. The kernel handles all other positions itself.
func (fs *fileSystem) Lseek(cancel <-chan struct{}, input *gofuse.LseekIn, out *gofuse.LseekOut) (status gofuse.Status) {
	r := fs.begin(opLseek, cancel, &input.InHeader)
	defer r.end(&status)
	var at int64
	err := fs.withFile(r, input.Fh, func(f *client.File) (err error) {
		switch input.Whence {
		case unix.SEEK_DATA:
			at, err = f.SeekData(r, int64(input.Offset))
		case unix.SEEK_HOLE:
			at, err = f.SeekHole(r, int64(input.Offset))
		default:
			err = dfs.EINVAL
		}
		return err
	})
	if err != nil {
		return r.status(err)
	}
	out.Offset = uint64(at)
	return gofuse.OK
}

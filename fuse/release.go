package fuse

import (
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// Release closes an open file, after its last descriptor and mapping are gone.
func (fs *fileSystem) Release(_ <-chan struct{}, input *gofuse.ReleaseIn) {
	began := time.Now()
	fs.release(input.Fh)
	fs.metrics[opRelease].observe(time.Since(began), gofuse.OK)
}

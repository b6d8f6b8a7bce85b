package fuse

import (
	"encoding/base64"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// watch reads the change feed for the dfs command: see dfs.XattrEvents. It has its own name in the metrics, because it waits
// for seconds by design. The kernel has checked nothing, so the masters check what the user may list.
func (fs *fileSystem) watch(cancel <-chan struct{}, header *gofuse.InHeader, question string, dest []byte) (size uint32, status gofuse.Status) {
	r := fs.begin(opWatch, cancel, header)
	defer r.end(&status)
	b, err := base64.RawURLEncoding.DecodeString(question)
	if err != nil {
		return 0, gofuse.EINVAL
	}
	defer fs.readers.Linger()()
	answer, err := fs.client.AskEvents(r, fs.asker(header), fs.ino(header.NodeId), b)
	if err != nil {
		return 0, r.status(err)
	}
	return fitXattr(dest, answer)
}

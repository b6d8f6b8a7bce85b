package fuse

import (
	"math"

	"dfs/internal/receipt"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// sharedAbove is the size of a source up to which the kernel copies the bytes. Sharing them waits for a commit, and cp would do
// that for each file of a tree. Written bytes are committed later, for many files at once.
const sharedAbove = 64 << 10

// CopyFileRange is copy_file_range(2) within this mount. After EOPNOTSUPP the kernel copies the
// bytes itself.
func (fs *fileSystem) CopyFileRange(cancel <-chan struct{}, input *gofuse.CopyFileRangeIn) (written uint32, status gofuse.Status) {
	r := fs.begin(opCopyFileRange, cancel, &input.InHeader)
	defer r.end(&status)
	from, to := fs.file(input.FhIn), fs.file(input.FhOut)
	if from == nil || to == nil {
		return 0, gofuse.EBADF
	}
	if input.Flags != 0 {
		return 0, gofuse.EINVAL
	}
	if size := from.KnownSize(); size > 0 && size <= sharedAbove {
		return 0, gofuse.ENOTSUP
	}
	if err := fs.killSetID(r, &input.InHeader, to); err != nil {
		return 0, r.status(err)
	}
	var n int64
	err := r.once(func() (err error) {
		n, err = from.CopyRange(r, int64(input.OffIn), to.File, int64(input.OffOut), int64(min(input.Len, math.MaxUint32)))
		return err
	}, func(result uint64) error {
		if result&receipt.Bytes != 0 {
			n = int64(result &^ receipt.Bytes)
		}
		return nil
	})
	if err != nil {
		return 0, r.status(err)
	}
	return uint32(n), gofuse.OK
}

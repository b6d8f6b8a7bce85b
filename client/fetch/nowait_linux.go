package fetch

import (
	"os"

	"golang.org/x/sys/unix"
)

func readCached(f *os.File, p []byte, off int64) (int, error) {
	return unix.Preadv2(int(f.Fd()), [][]byte{p}, off, unix.RWF_NOWAIT)
}

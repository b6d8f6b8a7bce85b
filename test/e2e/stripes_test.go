package e2e

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"golang.org/x/sys/unix"
)

// Two programs write records in turn, and have mapped the file. Between the runs one of them does something else.
func TestMountsWriteStripesOfOneFile(t *testing.T) {
	t.Parallel()
	const size, run, kinds = 13_001, 40, 6
	c := shared.get(t)
	mounts, random := []*mount{c.mount(t), c.mount(t)}, rand.NewChaCha8([32]byte{})
	var files [2]*os.File
	var views [2][]byte
	for i, m := range mounts {
		var err error
		files[i], err = os.OpenFile(filepath.Join(m.dir, "stripes"), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
		must(t, err)
		defer files[i].Close()
		views[i], err = unix.Mmap(int(files[i].Fd()), 0, 2*kinds*run*size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		must(t, err)
		defer unix.Munmap(views[i])
	}
	var want []byte
	write := func(by, at, n int) {
		want = append(want, make([]byte, max(0, at+n-len(want)))...)
		_, _ = random.Read(want[at:][:n]) // it never fails
		_, err := files[by].WriteAt(want[at:][:n], int64(at))
		must(t, err)
	}
	stripes := func(records int) (recalls []byte) {
		for i := range records {
			write(i%2, len(want), size)
		}
		return regexp.MustCompile(`\ndfs_client_recalls_total \d+`).Find(mounts[0].metrics(t))
	}
	undisturbed := 0
	for kind := range kinds {
		if before := stripes(run / 2); before != nil && bytes.Equal(before, stripes(run)) {
			undisturbed++
		}
		inLast := len(want) - size/2 // in a page that the second mount has written wholly
		switch kind {
		case 1:
			write(0, len(want), 3*size)
		case 2:
			views[1][inLast], want[inLast] = 'x', 'x'
			write(0, inLast+1, 1)
		case 3:
			write(0, inLast, 100)
		case 4:
			want = want[:inLast]
			must(t, files[1].Truncate(int64(inLast)))
		case 5:
			must(t, files[0].Sync())
		}
		for i, f := range files {
			got, err := os.ReadFile(f.Name())
			if must(t, err); !bytes.Equal(got, want) || !bytes.Equal(views[i][:len(want)], want) {
				t.Fatalf("after case %d, mount %d shows other bytes: %d of %d", kind, i, len(got), len(want))
			}
		}
	}
	if t.Logf("%d of %d runs had no recall", undisturbed, kinds); undisturbed == 0 {
		t.Error("the mounts took turns")
	}
}

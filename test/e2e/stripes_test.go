package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// Two programs write records in turn. Between the runs one of them does something else.
func TestMountsWriteStripesOfOneFile(t *testing.T) {
	t.Parallel()
	t.Run("O_WRONLY", func(t *testing.T) { writeStripes(t, os.O_WRONLY, 5) })
	t.Run("O_RDWR", func(t *testing.T) { writeStripes(t, os.O_RDWR, 9) })
}

func writeStripes(t *testing.T, access, kinds int) {
	const size, run = 13_001, 40
	c := shared.get(t)
	mounts := []*mount{c.mount(t), c.mount(t)}
	var files [2]*os.File
	for i, m := range mounts {
		var err error
		files[i], err = os.OpenFile(filepath.Join(m.dir, "stripes"), access|os.O_CREATE|os.O_TRUNC, 0o644)
		must(t, err)
		defer files[i].Close()
	}
	var want []byte
	write := func(by, at, n int) {
		p := random(n, uint64(at))
		want = append(want, make([]byte, max(0, at+n-len(want)))...)
		copy(want[at:], p)
		_, err := files[by].WriteAt(p, int64(at))
		must(t, err)
	}
	stripes := func(records int) (recalls []byte) {
		for i := range records {
			write(i%2, len(want), size)
		}
		return regexp.MustCompile(`\ndfs_client_recalls_total \d+`).Find(mounts[0].metrics(t))
	}
	check := func(f *os.File, kind int) {
		if end, err := f.Seek(0, io.SeekEnd); err != nil || end != int64(len(want)) {
			t.Fatalf("after case %d the file ends at %d, want %d: %v", kind, end, len(want), err)
		}
		for _, f := range files {
			hasBytes(t, f.Name(), want)
		}
	}
	var mapped []byte
	if access == os.O_RDWR {
		var err error
		mapped, err = unix.Mmap(int(files[0].Fd()), 0, 16<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		must(t, err)
		defer func() { must(t, unix.Munmap(mapped)) }()
	}
	undisturbed := 0
	for kind := range kinds {
		if before := stripes(run / 2); before != nil && bytes.Equal(before, stripes(run)) {
			undisturbed++
		}
		switch inLast := len(want) - size/2; kind {
		case 1:
			write(0, len(want), 3*size)
		case 2:
			write(0, inLast, 100)
		case 3:
			want = want[:inLast]
			must(t, files[1].Truncate(int64(inLast)))
		case 4:
			must(t, files[0].Sync())
		case 5:
			got := make([]byte, 3*size)
			if _, err := files[0].ReadAt(got, int64(len(want)-len(got))); err != nil || !bytes.HasSuffix(want, got) {
				t.Fatalf("the writer reads other bytes: %v", err)
			}
		case 6:
			if own := len(want) - size; !bytes.Equal(mapped[:own], want[:own]) {
				t.Fatal("the mapping has other bytes")
			}
		case 7, 8: // into its own last record, and into one of the other mount
			at := inLast - (kind-6)*size
			mapped[at], want[at] = ^want[at], ^want[at]
			must(t, unix.Msync(mapped, unix.MS_SYNC))
			hasBytes(t, files[1].Name(), want)
		}
		check(files[0], kind)
	}
	if t.Logf("%d of %d runs had no recall", undisturbed, kinds); undisturbed == 0 {
		t.Error("the mounts took turns")
	}
	reader, err := os.Open(files[0].Name())
	must(t, err)
	defer reader.Close()
	stripes(run / 2)
	check(reader, kinds)
}

// Each kernel removes the capability before its write.
func TestTwoMountsWriteAFileWithACapability(t *testing.T) {
	t.Parallel()
	a, b := onTwoMounts(t)
	must(t, os.WriteFile(a+"/f", nil, 0o755))
	for range 10 {
		command(t, a, tool(t, "setcap", "libcap2-bin"), "cap_net_raw+p", "f")
		var writers errgroup.Group
		for _, dir := range []string{a, b} {
			writers.Go(func() error {
				f, err := os.OpenFile(dir+"/f", os.O_WRONLY, 0)
				if err != nil {
					return err
				}
				_, err = f.WriteString("x")
				return errors.Join(err, f.Close())
			})
		}
		must(t, writers.Wait())
	}
}

// Each writer now and then looks at the newest record that the other one has finished.
func TestWritersOfStripesSeeEachOther(t *testing.T) {
	t.Parallel()
	a, b := onTwoMounts(t)
	for end := time.Now().Add(*callsFor); ; {
		var done [2]atomic.Int64
		var writers errgroup.Group
		for i, dir := range []string{a, b} {
			writers.Go(func() error { return writeAndLook(dir+"/f", int64(i), &done) })
		}
		must(t, writers.Wait())
		var want []byte
		for i := range int64(2 * lookRecords) {
			want = append(want, random(lookBytes, uint64(i))...)
		}
		hasBytes(t, a+"/f", want)
		hasBytes(t, b+"/f", want)
		if must(t, os.Remove(a+"/f")); time.Now().After(end) {
			return
		}
	}
}

const lookRecords, lookBytes = 600, 13_001

func writeAndLook(path string, me int64, done *[2]atomic.Int64) error {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	defer f.Close()
	got := make([]byte, lookBytes)
	for i := me; i < 2*lookRecords; i += 2 {
		if _, err := f.WriteAt(random(lookBytes, uint64(i)), i*lookBytes); err != nil {
			return err
		}
		done[me].Store(i)
		if other := done[1-me].Load(); other > 0 && i%101 == 0 {
			if n, err := f.ReadAt(got, other*lookBytes); err != nil || !bytes.Equal(got, random(lookBytes, uint64(other))) {
				return errors.Join(fmt.Errorf("%s: after record %d, the %d bytes of record %d are wrong", path, i, n, other), err)
			}
		}
	}
	return nil
}

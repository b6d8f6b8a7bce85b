package e2e

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"golang.org/x/sync/errgroup"
)

// Two programs write records in turn. Between the runs one of them does something else.
func TestMountsWriteStripesOfOneFile(t *testing.T) {
	t.Parallel()
	const size, run, kinds = 13_001, 40, 5
	c := shared.get(t)
	mounts := []*mount{c.mount(t), c.mount(t)}
	var files [2]*os.File
	for i, m := range mounts {
		var err error
		files[i], err = os.OpenFile(filepath.Join(m.dir, "stripes"), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o644)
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

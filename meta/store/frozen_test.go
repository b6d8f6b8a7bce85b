package store

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"dfs/meta"
)

// TestSnapshotEndsReadersOfFrozenRows: a backup may take minutes, and a snapshot of the leader does
// not wait for it.
func TestSnapshotEndsReadersOfFrozenRows(t *testing.T) {
	_, s := checkpointed(t)
	defer mustClose(t, s)
	change := map[string]string{}
	for i := range 100 {
		change[fmt.Sprintf("old-%02d", i)] = string(bytes.Repeat([]byte("x"), 1000))
	}
	put(t, s, 5, change)
	rows := 0
	err := s.Frozen(func(r meta.Reader, p Position) error {
		if p.Index != 5 {
			t.Errorf("at %d", p.Index)
		}
		return r.Scan(nil, []byte{0xff}, func(k, v []byte) (bool, error) {
			if rows++; rows == 1 {
				if p, err := s.Install(); err != nil || p.Index != 90 {
					t.Errorf("install: %+v, %v", p, err)
				}
				if _, err := r.Get(k); !errors.Is(err, ErrReplaced) {
					t.Errorf("get: %v", err)
				}
				if _, _, err := r.Last(nil, []byte{0xff}); !errors.Is(err, ErrReplaced) {
					t.Errorf("last: %v", err)
				}
			}
			return true, nil
		})
	})
	if !errors.Is(err, ErrReplaced) || rows == 0 || rows >= 100 {
		t.Fatalf("%d rows, %v", rows, err)
	}
	if got := rowsOf(t, s); !maps.Equal(got, map[string]string{"new": "1"}) {
		t.Fatalf("%v", got)
	}
}

// TestFrozenRowsAreThoseOfOneMoment reads rows of all sizes while commits replace them.
func TestFrozenRowsAreThoseOfOneMoment(t *testing.T) {
	s := mustOpen(t, t.TempDir())
	defer mustClose(t, s)
	want := map[string]string{}
	for i := range 300 {
		want[fmt.Sprintf("%03d", i)] = string(bytes.Repeat([]byte{byte('a' + i%26)}, 1+i*i%9000))
	}
	put(t, s, 1, want)
	err := s.Frozen(func(r meta.Reader, _ Position) error {
		got, last := map[string]string{}, ""
		err := r.Scan([]byte("005"), []byte("3"), func(k, v []byte) (bool, error) {
			if string(k) <= last {
				t.Errorf("%s after %s", k, last)
			}
			last, got[string(k)] = string(k), string(v)
			if len(got)%50 == 1 {
				put(t, s, uint64(1+len(got)), map[string]string{last: "", "2990": "new", "299": "changed"})
			}
			if again, err := r.Get(k); err != nil || !bytes.Equal(again, v) {
				t.Errorf("%s: %d bytes, %v", k, len(again), err)
			}
			return true, nil
		})
		for i := range 5 {
			delete(want, fmt.Sprintf("%03d", i))
		}
		if !maps.Equal(got, want) {
			t.Errorf("%d rows, want %d", len(got), len(want))
		}
		few := 0
		if err := r.Scan(nil, []byte{0xff}, func(_, _ []byte) (bool, error) { few++; return few < 7, nil }); err != nil || few != 7 {
			t.Errorf("%d rows, %v", few, err)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestFormatIsThatOfTheFirstRelease: an older program cannot open a store of a higher format. A change that raises it
// must say so in docs/formats.md.
func TestFormatIsThatOfTheFirstRelease(t *testing.T) {
	s := mustOpen(t, t.TempDir())
	defer mustClose(t, s)
	if v := s.db.FormatMajorVersion(); v != pebble.FormatMajorVersion(24) {
		t.Errorf("the store is written in format %d", v)
	}
}

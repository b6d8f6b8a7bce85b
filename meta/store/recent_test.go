package store

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"dfs/internal/disk"
	"dfs/meta"
)

// Batches of random changes are compared with a map. Remembered and waiting rows must neither hide a row nor show an old one.
func TestDeletedRowsStayDeletedAndComeBack(t *testing.T) {
	s, err := Open(disk.OS(), t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	r := rand.New(rand.NewPCG(1, 2))
	rows := map[string]string{}
	keyOf := func(n int) string { return fmt.Sprintf("%c%d", 'a'+n%4, n) }
	check := func(who string, table meta.Reader, want map[string]string) {
		t.Helper()
		for k := range 20 {
			key := keyOf(k)
			got, err := table.Get([]byte(key))
			if err != nil {
				t.Fatal(err)
			}
			v, ok := want[key]
			if (got != nil) != ok || string(got) != v {
				t.Fatalf("%s: row %s is %q, want %q, %v", who, key, got, v, ok)
			}
		}
	}
	for i := range uint64(2000) {
		if r.IntN(50) == 0 { // as if other rows had filled a generation
			s.recent.age()
		}
		b := s.Batch()
		next := map[string]string{}
		for k, v := range rows {
			next[k] = v
		}
		for range r.IntN(6) {
			key := keyOf(r.IntN(20))
			if r.IntN(2) == 0 {
				err = b.Delete([]byte(key))
				delete(next, key)
			} else {
				next[key] = fmt.Sprint(i, strings.Repeat(" ", r.IntN(2)*recentRowBytes))
				err = b.Set([]byte(key), []byte(next[key]))
			}
			if err != nil {
				t.Fatal(err)
			}
			if lo, hi := keyOf(r.IntN(20)), keyOf(r.IntN(20)); lo < hi {
				sameRange(t, b, next, lo, hi)
			}
		}
		check("batch", b, next)
		if r.IntN(4) == 0 { // discarded, so the store must remember nothing of it
			if err := b.Close(); err != nil {
				t.Fatal(err)
			}
		} else {
			if err := s.Commit(b, Position{Index: i + 1, Term: 1}); err != nil {
				t.Fatal(err)
			}
			rows = next
		}
		if err := s.View(func(v meta.Reader) error { check("view", v, rows); return nil }); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRecentForgetsTheOldest(t *testing.T) {
	var r recent
	r.ceilings['k'].stored.Store(new("l")) // a command has asked for a row of this kind
	for i := range 5 * recentMax {
		r.put(fmt.Sprint("k", i), nil)
		r.put(fmt.Sprint("unasked", i), nil)
	}
	if _, known := r.get(fmt.Append(nil, "unasked", 5*recentMax-1)); known {
		t.Errorf("a row is held although no command reads its kind")
	}
	if n := len(r.young) + len(r.old); n > 2*recentMax {
		t.Errorf("%d keys are held, at most %d should be", n, 2*recentMax)
	}
	if _, known := r.get(fmt.Append(nil, "k", 5*recentMax-1)); !known {
		t.Errorf("the key deleted last is forgotten")
	}
}

// A folder's row is written by each command of a batch.
func TestPebbleGetsARowOnceInABatch(t *testing.T) {
	s := mustOpen(t, t.TempDir())
	defer mustClose(t, s)
	b := s.Batch()
	defer b.Close()
	for i := range 100 {
		if err := b.Set([]byte("folder"), fmt.Append(nil, i)); err != nil {
			t.Fatal(err)
		}
		sameRange(t, b, nil, "x", "y")
	}
	sameRange(t, b, map[string]string{"folder": "99"}, "a", "z")
	if n := b.batch.Count(); n != 1 {
		t.Errorf("Pebble got %d writes, want 1", n)
	}
}

// BenchmarkGetOfRowMadeAndDeletedOften: the time must not grow with the number of deletions.
func BenchmarkGetOfRowMadeAndDeletedOften(b *testing.B) {
	for _, n := range []int{10, 10_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			s, err := Open(disk.OS(), b.TempDir(), nil)
			if err != nil {
				b.Fatal(err)
			}
			defer s.Close()
			key := []byte("lock")
			for i := range uint64(n) {
				t := s.Batch()
				err := t.Set(key, make([]byte, 100))
				if i%2 == 1 {
					err = t.Delete(key)
				}
				if err != nil {
					b.Fatal(err)
				}
				if err := s.Commit(t, Position{Index: i + 1, Term: 1}); err != nil {
					b.Fatal(err)
				}
			}
			t := s.Batch()
			defer t.Close()
			for b.Loop() {
				if _, err := t.Get(key); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestRisingKeysAreMissingWithoutASearchUntilTheyAreWritten(t *testing.T) {
	dir, rng, want := t.TempDir(), rand.New(rand.NewPCG(1, 2)), map[string]string{}
	s := mustOpen(t, dir)
	defer func() { mustClose(t, s) }()
	keyOf := func(n int) string { return fmt.Sprintf("k%04d", n) }
	for n := 1; n < 300; n++ {
		key := keyOf(max(0, n-rng.IntN(3)))
		want[key] = strings.Repeat("v", 1+rng.IntN(recentRowBytes*5/4))
		put(t, s, uint64(n), map[string]string{key: want[key]})
		for range rng.IntN(3) {
			s.recent.age()
		}
		if n%50 == 0 {
			mustClose(t, s)
			s = mustOpen(t, dir)
		}
		b := s.Batch()
		for i := max(0, n-5); i < n+2; i++ {
			if got, err := b.Get([]byte(keyOf(i))); err != nil || string(got) != want[keyOf(i)] {
				t.Fatalf("after %d rows, row %d has %d bytes: %v", n, i, len(got), err)
			}
		}
		if _, searched := s.recent.read.get([]byte(keyOf(n + 1))); searched {
			t.Fatalf("Pebble was asked for row %d", n+1)
		}
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

package calls

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// extent is where a call writes.
type extent struct {
	off int64
	len int
}

func (e extent) aligned() bool { return e.off%page == 0 && e.len%page == 0 }

// The extents of the table. The aligned ones come first, so that appends are aligned too.
var (
	smallAligned = []extent{{0, page}, {3 * page, 2 * page}}
	largeAligned = []extent{{page, 2<<20 + page}, {0, 8 << 20}}
	largeOdd     = []extent{{4000, 1<<20 + 300}, {1, 8<<20 - 1}}
	smallOdd     = []extent{{5, 1}, {page - 10, 5000}}
)

// Share says which cells of the table get large extents: one in Of, beginning with Turn. All do if Of is 1.
type Share struct{ Turn, Of int }

func (s Share) has(cell int) bool { return (cell+s.Turn)%s.Of == 0 }

// eachCell runs a subtest for each way and mode.
func eachCell(t *testing.T, s Share, run func(t *testing.T, w way, m mode, large bool)) {
	for i, w := range ways {
		for j, m := range modes {
			t.Run(w.name+"/"+m.name, func(t *testing.T) { run(t, w, m, s.has(i*(len(modes)+1)+j)) })
		}
	}
}

// OneWriter writes in each way and mode on mount A and on ext4. After each write, descriptors that were open all along read
// the bytes on both mounts, in the same way and mode.
func OneWriter(t *testing.T, f Folders, s Share) {
	f = f.below(t, "one writer")
	a, b, judge := newProgram(t, f.A), newProgram(t, f.B), newProgram(t, f.Judge)
	eachCell(t, s, func(t *testing.T, w way, m mode, large bool) {
		name := w.name + " " + m.name
		onA, onB := m.openFile(t, filepath.Join(f.A, name)), m.openFile(t, filepath.Join(f.B, name))
		onJudge, lenient := m.openFile(t, filepath.Join(f.Judge, name)), m.without(unix.O_DIRECT).openFile(t, filepath.Join(f.Judge, name))
		defer func() {
			must(t, errors.Join(unix.Close(onA), unix.Close(onB), unix.Close(onJudge), unix.Close(lenient)))
		}()
		extents := slices.Concat(smallAligned, smallOdd)
		if large {
			extents = slices.Concat(smallAligned, largeAligned, largeOdd, smallOdd)
		}
		for i, e := range extents {
			fill(a.buf[:e.len], uint64(i))
			copy(judge.buf, a.buf[:e.len])
			at, fd := e.off, onJudge
			if m.has(unix.O_APPEND) && w.whole {
				at = sizeOf(t, fd)
			}
			if !e.aligned() {
				fd = lenient // ext4 refuses these with O_DIRECT. dfs needs no alignment
			}
			want, wantErr := w.write(judge, fd, judge.buf[:e.len], e.off)
			if got, err := w.write(a, onA, a.buf[:e.len], e.off); got != want || !errors.Is(err, wantErr) {
				t.Fatalf("write of %v: %d, %v; on ext4 %d, %v", e, got, err, want, wantErr)
			}
			want, wantErr = w.read(judge, lenient, judge.buf[:e.len], at)
			if w.oldSize || w.oldSizeIfDirect && m.open&unix.O_DIRECT != 0 {
				sizeOf(t, onB)
			}
			for _, reader := range []struct {
				*program
				fd int
			}{{a, onA}, {b, onB}} {
				clear(reader.buf[:e.len])
				got, err := w.read(reader.program, reader.fd, reader.buf[:e.len], at)
				if differs := firstDifference(reader.buf[:max(got, 0)], judge.buf[:max(want, 0)]); differs >= 0 || !errors.Is(err, wantErr) {
					t.Fatalf("read of %v at %d, on A: %v: %d, %v; on ext4 %d, %v; byte %d differs", e, at, reader.fd == onA, got, err, want, wantErr, differs)
				}
			}
		}
		sameFile(t, f, name)
	})
}

func sizeOf(t *testing.T, fd int) int64 {
	t.Helper()
	var st unix.Stat_t
	must(t, unix.Fstat(fd, &st))
	return st.Size
}

// sameFile compares a file on mount B with that on ext4, and removes both.
func sameFile(t *testing.T, f Folders, name string) {
	t.Helper()
	got, want := takeFile(t, f.B, name), takeFile(t, f.Judge, name)
	if at := firstDifference(got, want); at >= 0 {
		t.Errorf("the file has %d bytes, and %d on ext4; byte %d differs", len(got), len(want), at)
	}
}

func takeFile(t *testing.T, dir, name string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(dir, name))
	must(t, errors.Join(err, os.Remove(filepath.Join(dir, name))))
	return data
}

// TwoWriters writes in each way and mode on both mounts at once, and with two threads on ext4. Both must keep the same rule:
// appends stay whole and in order, neighbours keep their bytes, and of writes that overlap one is there as a whole.
func TwoWriters(t *testing.T, f Folders, s Share) {
	f = f.below(t, "two writers")
	judges, tested := newWriters(t, f.Judge, f.Judge), newWriters(t, f.A, f.B)
	eachCell(t, s, func(t *testing.T, w way, m mode, large bool) {
		r := race{way: w, mode: m, size: 3000, rounds: 12}
		if m.has(unix.O_DIRECT) {
			r.size = 2 * page
		}
		races := []race{r}
		if large {
			r.size, r.rounds = r.size+3<<20, 2
			races = append(races, r)
		}
		for _, r := range races {
			r.run(t, judges)
			r.run(t, tested)
		}
	})
}

// Appends has two threads append records of a size by one kind of call, one on each mount. They begin each round together.
func Appends(t *testing.T, f Folders, kind string, size, rounds int) {
	w := ways[slices.IndexFunc(ways, func(w way) bool { return w.name == kind })]
	race{way: w, mode: modes[1], size: size, rounds: rounds, inStep: true}.run(t, newWriters(t, f.A, f.B))
}

// race is two writers of one file.
type race struct {
	way
	mode
	size, rounds int
	inStep       bool // they begin each round together
}

// record returns what a writer writes in a round.
func (r race) record(p []byte, writer, round int) []byte {
	fill(p[:r.size], uint64(2*round+writer+1))
	return p[:r.size]
}

func newWriters(t *testing.T, a, b string) [2]*program {
	t.Helper()
	return [2]*program{newProgram(t, a), newProgram(t, b)}
}

func (r race) run(t *testing.T, programs [2]*program) {
	t.Helper()
	name, dirs := r.way.name+" "+r.mode.name, [2]string{programs[0].dir, programs[1].dir}
	var fds [2]int
	for i, dir := range dirs {
		fds[i] = r.openFile(t, filepath.Join(dir, name))
		defer func() { must(t, unix.Close(fds[i])) }()
	}
	both := func(first, end int, offset func(writer, round int) int) {
		var wg sync.WaitGroup
		var errs [2]error
		for i, p := range programs {
			wg.Go(func() {
				for round := first; round < end && errs[i] == nil; round++ {
					if n, err := r.write(p, fds[i], r.record(p.buf, i, round), int64(offset(i, round))); n != r.size || err != nil {
						errs[i] = fmt.Errorf("%s, round %d: %d of %d bytes are written: %w", dirs[i], round, n, r.size, err)
					}
				}
			})
		}
		wg.Wait()
		must(t, errors.Join(errs[:]...))
	}
	atBeginning := func(_, _ int) int { return 0 }
	switch {
	case r.has(unix.O_APPEND) && !r.whole && r.way.name != "mmap":
		takeFile(t, dirs[0], name) // Linux refuses these calls, which OneWriter compares
		return
	case r.has(unix.O_APPEND) && r.whole:
		step := r.rounds
		if r.inStep {
			step = 1
		}
		for round := 0; round < r.rounds; round += step {
			both(round, round+step, atBeginning)
		}
		r.checkRecords(t, dirs[1], takeFile(t, dirs[1], name), false)
		return
	}
	must(t, unix.Ftruncate(fds[0], int64(2*r.rounds*r.size)))
	// The second kernel must know the size before the race, or a store may get SIGBUS: see docs/manual/guarantees.md.
	must(t, unix.Fstat(fds[1], &unix.Stat_t{}))
	both(0, r.rounds, func(writer, round int) int { return (2*round + writer) * r.size })
	data, err := os.ReadFile(filepath.Join(dirs[1], name))
	must(t, err)
	r.checkRecords(t, dirs[1], data, true)
	for round := 0; round < min(r.rounds, 3) && r.whole && (r.open|r.then)&unix.O_DIRECT == 0; round++ { // ext4 lets direct writes mix
		both(round, round+1, atBeginning)
		got := data[:r.size]
		_, err := unix.Pread(fds[round%2], got, 0)
		if must(t, err); !bytes.Equal(got, programs[0].buf[:r.size]) && !bytes.Equal(got, programs[1].buf[:r.size]) {
			t.Fatalf("%s, round %d: two writes of %d bytes that overlap are mixed", dirs[1], round, r.size)
		}
	}
	takeFile(t, dirs[0], name)
}

// checkRecords checks that a file is all records of both writers, each one's in order; with inTurn, in turn.
func (r race) checkRecords(t *testing.T, dir string, data []byte, inTurn bool) {
	t.Helper()
	if len(data) != 2*r.rounds*r.size {
		t.Fatalf("%s: the file has %d bytes, want %d", dir, len(data), 2*r.rounds*r.size)
	}
	var next [2]int
	buf := make([]byte, r.size)
	for i := range 2 * r.rounds {
		got, writer := data[i*r.size:][:r.size], i%2
		if !inTurn && !bytes.Equal(got, r.record(buf, writer, next[writer])) {
			writer = 1 - writer
		}
		if !bytes.Equal(got, r.record(buf, writer, next[writer])) {
			t.Fatalf("%s: record %d of %d bytes is torn, lost or out of order", dir, i, r.size)
		}
		next[writer]++
	}
}

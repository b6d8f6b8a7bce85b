package calls

import (
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Bounds of the random program. Few names and descriptors make calls meet.
const (
	slots       = 8       // descriptors
	depthMax    = 3       // of a path
	fileMax     = 1 << 16 // bytes
	signalEvery = time.Millisecond
	stuckAfter  = 10 * time.Second
	stepsShown  = 40 // before a difference
)

var names = []string{"a", "b", "c"}

// world is one side of the comparison: dfs, or ext4.
type world struct {
	roots [2]string // the folder on each mount
	fds   [slots]int
}

// step is one call. It returns what a program would see of it.
type step struct {
	text string
	run  func(w *world) (any, error)
}

// generator makes steps. It looks at ext4 to make most of them succeed.
type generator struct {
	*rand.Rand
	judge  *world
	mounts [slots]int  // of each descriptor
	isDir  [slots]bool // as opened
}

// Random runs a program that a seed decides, one call at a time, on both mounts in turn and on ext4. It compares each result and
// each errno, and the trees at the end. A timer sends the program signals meanwhile.
func Random(t *testing.T, f Folders, seed uint64, steps int) {
	f = f.below(t, fmt.Sprint("seed ", seed))
	tested, judge := newWorld(f.A, f.B), newWorld(f.Judge, f.Judge)
	defer tested.close()
	defer judge.close()
	defer Signals(signalEvery)()
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0)), judge: judge}
	var history []string
	compare := func(s step) {
		want := outcome(s.run(judge))
		history = append(history[max(0, len(history)-stepsShown):], s.text+" = "+want)
		if f.Stuck != nil {
			defer time.AfterFunc(stuckAfter, f.Stuck).Stop()
		}
		began := time.Now()
		if got := outcome(s.run(tested)); got != want {
			t.Fatalf("seed %d: %s = %s after %v; on ext4, after the steps before:\n%s", seed, s.text, got, time.Since(began), strings.Join(history, "\n"))
		}
	}
	for range steps {
		compare(g.next())
	}
	for mount := range tested.roots {
		compare(step{fmt.Sprint("tree on mount ", mount), func(w *world) (any, error) { return tree(w.roots[mount]) }})
	}
	must(t, errors.Join(os.RemoveAll(f.B), os.RemoveAll(f.Judge)))
}

// Signals sends the calling goroutine's thread a signal at each interval, until the result is called.
func Signals(every time.Duration) (stop func()) {
	runtime.LockOSThread()
	caught := make(chan os.Signal, 1)
	signal.Notify(caught, unix.SIGALRM)
	thread, end, ended := unix.Gettid(), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		ticker := time.NewTicker(every)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				_ = unix.Tgkill(os.Getpid(), thread, unix.SIGALRM)
			case <-end:
				return
			}
		}
	}()
	return func() {
		close(end)
		<-ended
		signal.Stop(caught)
		runtime.UnlockOSThread()
	}
}

func outcome(value any, err error) string {
	var errno unix.Errno
	switch {
	case errors.As(err, &errno):
		return unix.ErrnoName(errno)
	case err != nil:
		return err.Error()
	}
	return fmt.Sprint(value)
}

func newWorld(a, b string) *world {
	w := &world{roots: [2]string{a, b}}
	for i := range w.fds {
		w.fds[i] = -1
	}
	return w
}

func (w *world) closeSlot(slot int) error {
	fd := w.fds[slot]
	if w.fds[slot] = -1; fd < 0 {
		return nil
	}
	return unix.Close(fd)
}

func (w *world) close() {
	for slot := range w.fds {
		_ = w.closeSlot(slot)
	}
}

// describe returns what stat(2) must show on any file system.
func describe(st *unix.Stat_t) string {
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		return fmt.Sprintf("%o, %d links", st.Mode, st.Nlink)
	}
	return fmt.Sprintf("%o, %d links, %d bytes", st.Mode, st.Nlink, st.Size)
}

// tree describes all below a folder.
func tree(root string) (lines []string, err error) {
	err = filepath.WalkDir(root, func(path string, e os.DirEntry, err error) error {
		var st unix.Stat_t
		var data []byte
		if err == nil {
			err = unix.Lstat(path, &st)
		}
		if err == nil && e.Type().IsRegular() {
			data, err = os.ReadFile(path)
		}
		lines = append(lines, fmt.Sprintf("%s: %s, %x", strings.TrimPrefix(path, root), describe(&st), crc32.ChecksumIEEE(data)))
		return err
	})
	return lines, err
}

// list returns the sorted names in a folder.
func list(dir int, path string) ([]string, error) {
	fd, err := unix.Openat(dir, path, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), path)
	defer f.Close()
	all, err := f.Readdirnames(-1)
	slices.Sort(all)
	return all, err
}

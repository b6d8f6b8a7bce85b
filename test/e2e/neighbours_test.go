package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Programs that share no file still meet in a mount: their inodes have neighbouring numbers, and prefetches, commits and
// recalls take several at once. Each program here makes one call after the other, on any of three mounts, so each result is known.
func TestProgramsBesideEachOtherSeeTheirChangesOnAllMounts(t *testing.T) {
	t.Parallel()
	a, b := onTwoMounts(t)
	mounts := []string{a, b, filepath.Join(shared.get(t).mount(t).dir, filepath.Base(a))}
	end := time.Now().Add(*callsFor)
	var wg sync.WaitGroup
	for i := range 8 {
		p := &neighbour{mounts: mounts, folder: strconv.Itoa(i), files: map[string][]byte{}, rand: rand.New(rand.NewPCG(*callsSeed, uint64(i)))}
		mkdir(t, p.path(""))
		wg.Go(func() {
			for round := 0; !t.Failed() && (round < 150 || time.Now().Before(end)); round++ {
				name := strconv.Itoa(round)
				if err := errors.Join(p.handOver(name), p.change(), p.look()); err != nil {
					t.Errorf("program %d, round %d: %v", i, round, err)
				}
			}
		})
	}
	wg.Wait()
}

// neighbour is one of those programs, with what its folder must hold.
type neighbour struct {
	mounts []string
	folder string
	files  map[string][]byte
	rand   *rand.Rand
}

// path returns a name on any mount.
func (p *neighbour) path(name string) string {
	return filepath.Join(p.mounts[p.rand.IntN(len(p.mounts))], p.folder, name)
}

func (p *neighbour) names() []string { return slices.Sorted(maps.Keys(p.files)) }

func (p *neighbour) anyName() string { return p.names()[p.rand.IntN(len(p.files))] }

func (p *neighbour) record() []byte {
	return bytes.Repeat([]byte{byte(1 + p.rand.IntN(255))}, 1+p.rand.IntN(6000))
}

// handOver appends to a new file, which a reader has opened before.
func (p *neighbour) handOver(name string) error {
	p.files[name] = nil
	flags := os.O_RDWR | os.O_CREATE | os.O_APPEND | p.rand.IntN(2)*unix.O_DIRECT
	writer, err := os.OpenFile(filepath.Join(p.mounts[0], p.folder, name), flags, 0o644)
	if err != nil {
		return err
	}
	defer writer.Close()
	reader, err := os.OpenFile(p.path(name), flags, 0o644)
	if err != nil {
		return err
	}
	defer reader.Close()
	p.files[name] = p.record()
	if _, err := writer.Write(p.files[name]); err != nil {
		return err
	}
	return p.compare(reader, name)
}

func (p *neighbour) compare(f *os.File, name string) error {
	var got bytes.Buffer
	got.Grow(16 << 10)
	_, err := io.Copy(&got, f)
	if want := p.files[name]; err == nil && !bytes.Equal(got.Bytes(), want) {
		return fmt.Errorf("%s has %d bytes, which are not the %d that were written", f.Name(), got.Len(), len(want))
	}
	return err
}

// change leaves between one and nine files.
func (p *neighbour) change() error {
	name, other := p.anyName(), p.anyName()
	switch kind := p.rand.IntN(4); {
	case len(p.files) > 8 || kind == 0 && name != other:
		delete(p.files, name)
		return os.Remove(p.path(name))
	case kind == 1 && name != other:
		dir := p.path("")
		p.files[other] = p.files[name]
		delete(p.files, name)
		return os.Rename(filepath.Join(dir, name), filepath.Join(dir, other))
	case kind == 2:
		p.files[name] = p.files[name][:len(p.files[name])/2]
		return os.Truncate(p.path(name), int64(len(p.files[name])))
	}
	p.files[name] = p.record()
	return os.WriteFile(p.path(name), p.files[name], 0o644)
}

// look reads one file, and now and then lists all.
func (p *neighbour) look() error {
	name := p.anyName()
	f, err := os.Open(p.path(name))
	if err != nil {
		return err
	}
	if err := errors.Join(p.compare(f, name), f.Close()); err != nil || p.rand.IntN(4) > 0 {
		return err
	}
	entries, err := os.ReadDir(p.path(""))
	if err == nil && !slices.EqualFunc(entries, p.names(), func(e os.DirEntry, name string) bool {
		info, err := e.Info()
		return err == nil && e.Name() == name && info.Size() == int64(len(p.files[name]))
	}) {
		return fmt.Errorf("the names or sizes of %v are not those of %v", entries, p.names())
	}
	return err
}

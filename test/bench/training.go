package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"dfs/internal/wait"
)

// The workloads of training a model. Each checks the bytes that it reads.

const (
	loaders       = 4 // threads of a program
	sampleBytes   = 20_000
	sampleFolders = 20
	rangeBytes    = 256 << 10
)

func trainingGroups() []group {
	return []group{
		{name: "epochs", extra: true, start: prepare(writeSamples), steps: []step{
			{name: "epoch-first", unit: "file", cold: true, doing: epoch(1)},
			{name: "epoch-second", unit: "file", doing: epoch(2)},
		}},
		{name: "ranges", extra: true, start: prepare(seqWrite), steps: []step{{name: "random-ranges", unit: "MB", cold: true, doing: readRanges}}},
		{name: "python", extra: true, start: copyModules, steps: []step{{name: "import-cold", unit: "module", cold: true, doing: importModules}}},
	}
}

// rankGroups need a mount for each rank.
func rankGroups() []group {
	return []group{
		{name: "model", extra: true, start: prepare(seqWrite), steps: []step{{name: "model-load", unit: "MB", cold: true, doing: onAll(loadModel)}}},
		{name: "checkpoint", extra: true, steps: []step{{name: "checkpoint-save", unit: "MB", doing: onAll(saveShard), check: onAll(readShard)}}},
	}
}

// byLoaders calls fn for each number below n. Each thread takes one run of them.
func byLoaders(ctx context.Context, n int, fn func(i int) error) error {
	g, ctx := errgroup.WithContext(ctx)
	for thread := range loaders {
		from, to := thread*n/loaders, (thread+1)*n/loaders
		g.Go(func() error { return repeat(ctx, to-from, func(i int) error { return fn(from + i) }) })
	}
	return g.Wait()
}

func (b *bench) samples() int { return b.size(10_000, 1000) }

func (b *bench) sample(i int) string {
	return b.path(fmt.Sprintf("%d/%d", i*sampleFolders/b.samples(), i))
}

func writeSamples(ctx context.Context, b *bench, _ any) (float64, error) {
	return 0, byLoaders(ctx, b.samples(), func(i int) error {
		return cmp.Or(os.MkdirAll(filepath.Dir(b.sample(i)), 0o755), os.WriteFile(b.sample(i), piece(0, i, sampleBytes), 0o644))
	})
}

func epoch(seed uint64) action {
	return func(ctx context.Context, b *bench, _ any) (float64, error) {
		order := rand.New(rand.NewPCG(seed, 0)).Perm(b.samples())
		return float64(len(order)), byLoaders(ctx, len(order), func(i int) error { return holds(b.sample(order[i]), piece(0, order[i], sampleBytes)) })
	}
}

// readRanges reads a quarter of a large file.
func readRanges(ctx context.Context, b *bench, _ any) (float64, error) {
	f, err := os.Open(b.path("stream"))
	if err != nil {
		return 0, err
	}
	defer f.Close()
	order := rand.New(newRand()).Perm(int(b.streamBytes() / rangeBytes))
	n := len(order) / 4
	buffers := sync.Pool{New: func() any { return new([rangeBytes]byte) }}
	return float64(n) * rangeBytes / 1e6, byLoaders(ctx, n, func(i int) error {
		buf, off := buffers.Get().(*[rangeBytes]byte), int64(order[i])*rangeBytes
		defer buffers.Put(buf)
		_, err := f.ReadAt(buf[:], off)
		return cmp.Or(err, checkPages(buf[:], off))
	})
}

// loadModel touches each page of a mapped file.
func loadModel(ctx context.Context, p peer) (float64, error) {
	f, err := os.Open(p.path("stream"))
	if err != nil {
		return 0, err
	}
	defer f.Close()
	size := int((&bench{options: p.options}).streamBytes())
	if info, err := f.Stat(); err != nil || info.Size() != int64(size) {
		return 0, cmp.Or(err, errors.New("this mount shows another size of the model"))
	}
	mem, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ, unix.MAP_PRIVATE)
	if err != nil {
		return 0, err
	}
	err = byLoaders(ctx, size/mib, func(i int) error {
		// A plain page fault would keep one of Go's few processors while it waits.
		part := mem[i*mib:][:mib]
		if err := unix.Madvise(part, unix.MADV_POPULATE_READ); err != nil {
			return err
		}
		return checkPages(part, int64(i)*mib)
	})
	return float64(size) / 1e6, errors.Join(err, unix.Munmap(mem))
}

func (p peer) shard(suffix string) stripes {
	return stripes{p.path("rank-%d%s", p.id, suffix), p.id, p.share(512, 128), mib, 0, 1}
}

// saveShard writes and syncs a rank's part of a checkpoint, and renames it into place.
func saveShard(ctx context.Context, p peer) (float64, error) {
	work, err := p.shard(".new").write(ctx)
	return work, cmp.Or(err, os.Rename(p.shard(".new").path, p.shard("").path))
}

func readShard(ctx context.Context, p peer) (float64, error) { return p.shard("").read(ctx) }

// importer imports a part of Python's standard library from the folder in its argument, or from its usual place. It prints
// that folder, and each module's source and compiled file.
const importer = `
import os, sys
top = sys.argv[1] or os.path.dirname(os.__file__)
sys.path.insert(0, top)
import argparse, asyncio, concurrent.futures.process, doctest, email.mime.multipart, email.policy, http.server, json
import logging.handlers, multiprocessing.pool, tarfile, unittest.mock, urllib.request, xml.dom.minidom, xml.etree.ElementTree, zipfile
print(top)
for m in list(sys.modules.values()):
    if (getattr(m, "__cached__", None) or "").startswith(top):
        print(m.__file__[len(top) + 1:], m.__cached__[len(top) + 1:])
`

func runImporter(ctx context.Context, from string) (top string, files []string, err error) {
	out, err := output(ctx, "/", "python3", "-I", "-S", "-B", "-c", importer, from)
	top, rest, _ := strings.Cut(out, "\n")
	return top, strings.Fields(rest), err
}

func copyModules(ctx context.Context, b *bench) (any, error) {
	top, files, err := runImporter(ctx, "")
	if err != nil {
		return nil, err
	}
	slices.Sort(files)
	files = slices.DeleteFunc(slices.Compact(files), func(name string) bool { return stat(filepath.Join(top, name)) != nil })
	err = command(ctx, top, nil, "cp", slices.Concat([]string{"--preserve=timestamps", "--parents"}, files, []string{b.dir})...)
	wait.For(ctx, 2*time.Second) // no installation is younger
	return nil, err
}

func importModules(ctx context.Context, b *bench, _ any) (float64, error) {
	_, files, err := runImporter(ctx, b.dir)
	if err == nil && len(files) == 0 {
		err = errors.New("python3 has imported no module from the folder")
	}
	return float64(len(files) / 2), err
}

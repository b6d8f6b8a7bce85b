package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"dfs/internal/wait"
)

// Files with a past, each beside a new file with the same bytes: a disk image, and a log whose lines were synced one by one.
func pastGroups() []group {
	return []group{{name: "past", start: makePast, steps: []step{
		{name: "image-new-4k", unit: "read", cold: true, doing: readImage("new")},
		{name: "image-aged-4k", unit: "read", cold: true, doing: readImage("aged")},
		{name: "log-plain-read", unit: "MB", cold: true, doing: readLogs("plain")},
		{name: "log-synced-read", unit: "MB", cold: true, doing: readLogs("synced")},
	}}, {name: "fresh-log", extra: true, start: prepare(writeFreshLogs), steps: []step{
		{name: "log-whole-read", unit: "MB", cold: true, doing: readFreshLog("whole")},
		{name: "log-fresh-read", unit: "MB", cold: true, doing: readFreshLog("fresh")},
	}}}
}

const (
	pastLogs      = 8 // one log takes too little time to measure
	pastLineBytes = 100

	// pastRest is the time that a file system gets to tidy up. dfs begins after 20 s, and rewrites 16 MiB a second.
	pastRest = 45 * time.Second
)

func (b *bench) imageBytes() int64 { return int64(b.size(128, 16)) * mib }

func (b *bench) logLines() []byte { return randomLines(b.size(1000, 200)) }

func (b *bench) freshLines() []byte { return randomLines(b.size(4200, 420)) }

func randomLines(n int) []byte {
	buf := make([]byte, n*pastLineBytes)
	_, _ = newRand().Read(buf)
	return buf
}

// makePast writes the files, and lets them rest.
func makePast(ctx context.Context, b *bench) (any, error) {
	if err := writeImage(b, "new", 0); err != nil {
		return nil, err
	}
	if err := writeImage(b, "aged", b.size(100_000, 12_500)); err != nil {
		return nil, err
	}
	lines := b.logLines()
	for i := range pastLogs {
		if err := writeLog(b.path(fmt.Sprint("plain", i)), lines, len(lines)); err != nil {
			return nil, err
		}
	}
	for i := range pastLogs {
		if err := writeLog(b.path(fmt.Sprint("synced", i)), lines, pastLineBytes); err != nil {
			return nil, err
		}
	}
	wait.For(ctx, pastRest)
	return nil, ctx.Err()
}

// writeImage writes a file in order, and then overwrites random pages, with a sync after each hundred.
func writeImage(b *bench, name string, overwrites int) error {
	f, err := os.Create(b.path(name))
	if err != nil {
		return err
	}
	defer f.Close()
	buf, source := make([]byte, mib), newRand()
	for off := int64(0); off < b.imageBytes(); off += mib {
		fill(buf, source, off)
		if _, err := f.Write(buf); err != nil {
			return err
		}
	}
	rng := rand.New(source)
	for i := range overwrites {
		if i%100 == 0 {
			if err := fdatasync(f); err != nil {
				return err
			}
		}
		off := rng.Int64N(b.imageBytes()/page) * page
		fill(buf[:page], source, off)
		if _, err := f.WriteAt(buf[:page], off); err != nil {
			return err
		}
	}
	if err := f.Sync(); err != nil {
		return err
	}
	return f.Close()
}

// writeLog appends so many bytes at a time, and syncs each write.
func writeLog(path string, data []byte, each int) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer f.Close()
	for ; len(data) > 0; data = data[each:] {
		if _, err := f.Write(data[:each]); err != nil {
			return err
		}
		if err := fdatasync(f); err != nil {
			return err
		}
	}
	return f.Close()
}

func readImage(name string) action {
	return func(_ context.Context, b *bench, _ any) (float64, error) {
		return readPages(b.path(name), b.imageBytes(), b.size(4000, 500))
	}
}

func readLogs(name string) action {
	return func(_ context.Context, b *bench, _ any) (float64, error) {
		want := b.logLines()
		for i := range pastLogs {
			path := b.path(fmt.Sprint(name, i))
			got, err := os.ReadFile(path)
			if err != nil {
				return 0, err
			}
			if !bytes.Equal(got, want) {
				return 0, fmt.Errorf("%s has other bytes than were written", path)
			}
		}
		return float64(pastLogs*len(want)) / 1e6, nil
	}
}

// writeFreshLogs writes a log at once, and one line by line, which is read before a file system can tidy it up.
func writeFreshLogs(_ context.Context, b *bench, _ any) (float64, error) {
	lines := b.freshLines()
	if err := writeLog(b.path("whole"), lines, len(lines)); err != nil {
		return 0, err
	}
	return 0, writeLog(b.path("fresh"), lines, pastLineBytes)
}

func readFreshLog(name string) action {
	return func(_ context.Context, b *bench, _ any) (float64, error) {
		want := b.freshLines()
		return float64(len(want)) / 1e6, holds(b.path(name), want)
	}
}

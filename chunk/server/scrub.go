package server

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"path/filepath"
	"sync"
	"time"

	"dfs"
	"dfs/internal/disk"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

// Times and limits of the scrub.
const (
	defaultScrubEvery = 7 * 24 * time.Hour
	scrubLook         = time.Minute      // between checks whether the setting has changed
	scrubSave         = time.Minute      // between notes of the progress
	scrubSpare        = 1.25             // the scrub reads so much faster than it has to
	scrubSlack        = 10 * time.Minute // a scrub that ends less than this after the next one is due is not late

	scrubName     = "scrub" // file in a data folder
	scrubVersion  = 1
	scrubBytesMax = 1 << 20
)

// scrubbed is the progress of the scrub. A file keeps it, so that a restarted server goes on. Otherwise a
// server that gets a new version every week would never finish.
type scrubbed struct {
	Version int         `json:"version"`
	Began   int64       `json:"began"` // Unix seconds when the present scrub began, or the last one
	Over    bool        `json:"over"`
	After   dfs.ChunkID `json:"after"` // fragments up to this chunk were read
	Bytes   uint64      `json:"bytes"` // size of the fragments that were read
	// Disks has After for each data folder that is further.
	Disks map[string]dfs.ChunkID `json:"disks,omitempty"`
}

// scrub reads all fragments that should be here, again and again. So it finds damage while the other servers
// still have whole fragments.
func (s *Server) scrub(ctx context.Context) {
	at := s.loadScrub(time.Now())
	for ctx.Err() == nil {
		if at.Over {
			if !s.untilScrub(ctx, time.Unix(at.Began, 0)) {
				return
			}
			at = scrubbed{Began: time.Now().Unix()}
			s.saveScrub(at)
		}
		err := s.scrubOn(ctx, &at)
		if at.Over = err == nil; at.Over {
			at.Disks = nil
			s.logger.Info("scrub finished", "bytes", at.Bytes, "took", time.Since(time.Unix(at.Began, 0)))
		}
		s.saveScrub(at)
		if err != nil && !wait.For(ctx, repairRetry) {
			return
		}
	}
}

// scrubOn reads the rest of the present scrub, on all disks at once.
func (s *Server) scrubOn(ctx context.Context, at *scrubbed) error {
	run := newScrubRun(*at, &s.scrubPace)
	err := s.expected(ctx, at.After, func(page []*metapb.Fragment) error {
		for _, f := range page {
			if info, ok := s.store.Peek(dfs.ChunkID(f.Chunk)); ok {
				run.add(info.Dir, f)
			} else {
				s.inspect(ctx, f, func(int) error { return nil }) // it has the fragment restored
			}
		}
		return ctx.Err()
	})
	if err != nil || len(run.dirs()) == 0 {
		return err
	}
	began := time.Unix(at.Began, 0)
	due := func() time.Time { return began.Add(s.scrubEvery()) }
	s.repairs.scrubbing(func() *metapb.Scrub { return run.report(due()) })
	defer s.repairs.scrubbing(nil)
	var wg sync.WaitGroup
	for _, dir := range run.dirs() {
		wg.Go(func() { s.scrubDisk(ctx, run, dir, due) })
	}
	wg.Wait()
	*at = run.progress()
	return ctx.Err()
}

// scrubDisk reads the fragments of one data folder.
func (s *Server) scrubDisk(ctx context.Context, run *scrubRun, dir string, due func() time.Time) {
	pace := func(n int) error {
		p, _, _ := s.scrubPace.of(dir)
		return p.Wait(ctx, time.Now(), n, func() int64 {
			rate, left := run.rest(dir)
			return s.inTime(rate, left, time.Until(due()))
		})
	}
	for f := run.next(dir); f != nil; f = run.next(dir) {
		if _, still := s.store.Peek(dfs.ChunkID(f.Chunk)); still { // the list may be days old
			s.inspect(ctx, f, pace)
		}
		if ctx.Err() != nil {
			return
		}
		if run.read(dir) {
			s.saveScrub(run.progress())
		}
	}
}

// inTime returns the rate while programs use the server: a part of the full rate, or as much as the scrub needs
// to read the rest in time.
func (s *Server) inTime(rate int64, left uint64, until time.Duration) int64 {
	if !s.busy.is(time.Now()) || until <= 0 {
		return rate
	}
	needed := scrubSpare * float64(left) / until.Seconds()
	return min(rate, max(rate/busyShare, busyLeast, int64(min(needed, float64(rate)))))
}

// loadScrub reads the progress of the scrub. A new server begins its first scrub after the usual time between
// two of them.
func (s *Server) loadScrub(now time.Time) (at scrubbed) {
	d := s.disk()
	for _, dir := range s.store.Dirs() { // the folders may be in another order than before
		b, err := disk.ReadFile(d, filepath.Join(dir, scrubName), scrubBytesMax)
		var x scrubbed
		if err == nil {
			err = json.Unmarshal(b, &x)
		}
		switch {
		case err == nil && x.Version == scrubVersion && x.Began <= now.Unix() && x.Began >= at.Began:
			at = x
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			s.logger.Warn("progress of the scrub cannot be read: the scrub may start over", "dir", dir, "err", err)
		}
	}
	if at.Version == 0 {
		at = scrubbed{Began: now.Unix(), Over: true}
		s.saveScrub(at)
	}
	return at
}

// saveScrub writes the progress of the scrub to the first data folder that takes it.
func (s *Server) saveScrub(at scrubbed) {
	at.Version = scrubVersion
	b, err := json.Marshal(at)
	if err == nil {
		for _, dir := range s.store.Dirs() {
			if err = disk.WriteFile(s.disk(), filepath.Join(dir, scrubName), append(b, '\n')); err == nil {
				return
			}
		}
	}
	s.logger.Warn("progress of the scrub cannot be saved: after a restart the scrub repeats some work", "err", err)
}

// scrubbing sets the function that returns the progress of the scrub for each report. nil means that none is under way.
func (m *repairs) scrubbing(report func() *metapb.Scrub) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.scrub = report
}

// scrubEvery returns the time between the beginnings of two scrubs.
func (s *Server) scrubEvery() time.Duration {
	return time.Duration(s.Map().Setting("scrub-every", int64(s.cfg.ScrubEvery)))
}

// untilScrub waits for the next scrub. It returns false when ctx ends.
func (s *Server) untilScrub(ctx context.Context, began time.Time) bool {
	for {
		left := time.Until(began.Add(s.scrubEvery()))
		if !wait.For(ctx, min(left, scrubLook)) {
			return false
		}
		if left <= scrubLook {
			return true
		}
	}
}

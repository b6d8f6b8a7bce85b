package server

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"path/filepath"
	"time"

	"dfs"
	"dfs/internal/disk"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

// Times and limits of the scrub.
const (
	defaultScrubRate  = 32 << 20 // bytes a second
	defaultScrubEvery = 7 * 24 * time.Hour
	scrubLook         = time.Minute // between checks whether the setting has changed
	scrubSave         = time.Minute // between notes of the progress
	scrubSpare        = 1.25        // the scrub reads so much faster than it has to

	scrubName     = "scrub" // file in a data folder
	scrubVersion  = 1
	scrubBytesMax = 4096
)

// scrubbed is the progress of the scrub. A file keeps it, so that a restarted server goes on. Otherwise a
// server that gets a new version every week would never finish.
type scrubbed struct {
	Version int         `json:"version"`
	Began   int64       `json:"began"` // Unix seconds when the present scrub began, or the last one
	Over    bool        `json:"over"`
	After   dfs.ChunkID `json:"after"` // fragments up to this chunk were read
	Bytes   uint64      `json:"bytes"` // size of these fragments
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
		s.repairs.scrubbed(0, 0, 0)
		if at.Over = err == nil; at.Over {
			s.logger.Info("scrub finished", "bytes", at.Bytes, "took", time.Since(time.Unix(at.Began, 0)))
		}
		s.saveScrub(at)
		if err != nil && !wait.For(ctx, repairRetry) {
			return
		}
	}
}

// scrubOn reads the rest of the present scrub.
func (s *Server) scrubOn(ctx context.Context, at *scrubbed) error {
	began, before, saved := time.Now(), at.Bytes, time.Now()
	rate, left := s.rate("scrub-rate", s.cfg.ScrubRate), s.expectedBytes(ctx, at.After)
	total := before + left
	due := time.Unix(at.Began, 0).Add(s.scrubEvery())
	p := &pacer{rate: func() int64 { return s.inTime(rate(), total-min(at.Bytes, total), time.Until(due)) }}
	return s.expected(ctx, at.After, func(page []*metapb.Fragment) error {
		for _, f := range page {
			if left > 0 {
				s.repairs.scrubbed(at.Bytes, total, float64(at.Bytes-before)/max(time.Since(began).Seconds(), 1e-3))
			}
			s.inspect(ctx, f, p)
			if ctx.Err() != nil {
				return ctx.Err()
			}
			at.After, at.Bytes = dfs.ChunkID(f.Chunk), at.Bytes+uint64(f.End)
			if time.Since(saved) >= scrubSave {
				saved = time.Now()
				s.saveScrub(*at)
			}
		}
		return nil
	})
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

// expectedBytes returns how much the scrub has to read behind a chunk, or 0 if that is not known.
func (s *Server) expectedBytes(ctx context.Context, after dfs.ChunkID) (total uint64) {
	err := s.expected(ctx, after, func(page []*metapb.Fragment) error {
		for _, f := range page {
			total += uint64(f.End)
		}
		return ctx.Err()
	})
	if err != nil {
		return 0
	}
	return total
}

// scrubbed notes the progress of the scrub for the next report. A total of 0 means that no scrub is under way.
func (m *repairs) scrubbed(bytes, total uint64, perSecond float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.scrub = nil; total > 0 {
		m.scrub = &metapb.Scrub{Done: bytes, Total: total, PerSecond: uint64(perSecond)}
	}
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

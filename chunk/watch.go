package chunk

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"dfs"
)

// Times and limits for watching the disks.
const (
	hangAfter = 10 * time.Second // a disk hangs if an operation takes longer, unless configured otherwise

	syncsMin   = 4                     // syncs that Condition needs to know how long one takes
	probeAbove = 20 * time.Millisecond // an idle disk is probed if its syncs took longer
	probeAfter = 10 * time.Second      // since the last sync
	probeIdle  = 30 * time.Second      // any disk is probed after so long without a sync
	probeName  = "probe"               // the file that the probe writes

	judgeEvery = 10 * time.Second // GiveUp ignores the time before if more has passed between two calls
)

// ErrHung says that a disk does not answer. The store asks nothing of it until it answers.
var ErrHung = errors.New("the disk does not answer")

// Condition is the state of a store's disks.
type Condition struct {
	Sync       time.Duration // the usual time of a sync on the slowest disk; 0: not known
	Hung       []string      // data folders whose disk does not answer
	Unreadable []string      // data folders whose disk could not be read at Open, or fails since
	Away       bool          // a disk cannot be read, and is not given up yet
	Dead       time.Duration // how long no disk can be read; 0: one can
	Frozen     time.Duration // how long no disk can be written; 0: one can
}

// Condition returns the state of the disks.
func (s *Store) Condition() Condition {
	c := Condition{Unreadable: slices.Clone(s.broken), Frozen: 1<<63 - 1}
	reads := false
	now := time.Now()
	for _, v := range s.volumes {
		switch {
		case v.hung.Load():
			c.Hung = append(c.Hung, v.dir)
		case !v.works(), v.refuses(now):
			c.Unreadable = append(c.Unreadable, v.dir)
		}
		reads = reads || v.reads()
		c.Away = c.Away || !v.reads() && !v.broken.Load()
		c.Frozen = min(c.Frozen, v.idle(now))
		if d, n := v.fs.SyncTime(now); n >= syncsMin {
			c.Sync = max(c.Sync, d, time.Microsecond) // 0 means that it is not known
		}
	}
	if !reads {
		c.Dead = c.Frozen
	}
	return c
}

// Hung returns an error while the disk of a chunk does not answer.
func (s *Store) Hung(id dfs.ChunkID) error {
	if c := s.peek(id); c != nil {
		return c.volume.answers()
	}
	return nil
}

// Away reports whether the whole disk of a chunk cannot be read. That says nothing about the fragment's bytes.
func (s *Store) Away(id dfs.ChunkID) bool {
	c := s.peek(id)
	return c != nil && !c.volume.reads()
}

// Denied reports whether this process may not open the file of a chunk. That says nothing about its bytes either.
func (s *Store) Denied(id dfs.ChunkID) bool {
	c := s.peek(id)
	if c == nil {
		return false
	}
	file, _, err := c.open()
	if err == nil {
		file.Close()
	}
	return errors.Is(err, os.ErrPermission)
}

// answers returns an error while the disk hangs.
func (v *volume) answers() error {
	if v.hung.Load() {
		return fmt.Errorf("data folder %s: %w: %w", v.dir, ErrHung, dfs.EIO)
	}
	return nil
}

// every calls fn at each interval, until the store is closed.
func (s *Store) every(interval time.Duration, fn func()) {
	t := time.NewTicker(interval)
	defer t.Stop()
	for {
		select {
		case <-s.stop:
			return
		case <-t.C:
			fn()
		}
	}
}

// look keeps the free space of a volume up to date.
func (s *Store) look(v *volume) {
	failed, frozen := v.failed.Load(), v.frozen.Load()
	err := v.look()
	if frozen && !v.frozen.Load() {
		s.thaw(v)
		v.refusals.succeeded()
	}
	if err != nil && !failed && !frozen {
		s.logger.Error("data folder does not work", "dir", v.dir, "err", err)
	}
	if err == nil {
		v.probe(time.Now())
	}
}

// thaw closes the files of a disk that was read-only: they were opened for reading only.
func (s *Store) thaw(v *volume) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, c := range s.fragments {
		if c.volume == v {
			s.files.forget(c)
		}
	}
}

// probe syncs a file on an idle disk. So the server finds out when a slow one is fast again, and when one fails
// that gets no new chunks.
func (v *volume) probe(now time.Time) {
	median, _ := v.fs.SyncTime(now)
	last, took := v.fs.LastSync()
	wasSlow := max(median, took) >= probeAbove && now.Sub(last) >= probeAfter
	if !wasSlow && min(now.Sub(last), now.Sub(v.opened)) < probeIdle || v.broken.Load() {
		return
	}
	if err := v.try(); err != nil {
		v.suspectAfter(err)
	}
}

// idle returns how long a volume has not worked.
func (v *volume) idle(now time.Time) time.Duration {
	since := v.since.Load()
	if since == 0 || v.works() {
		return 0
	}
	return max(now.Sub(time.Unix(0, since)), 1)
}

// GiveUp gives up the data folders whose disks have not worked for the given time, if another disk has. The
// folders stay out of use until the next Open. It returns their chunks, which the server then restores in
// another folder. One goroutine calls it every few seconds.
func (s *Store) GiveUp(after time.Duration) (failing []dfs.ChunkID) {
	now := time.Now()
	if !slices.ContainsFunc(s.volumes, (*volume).works) || now.Sub(s.judged) > judgeEvery {
		s.others = now // if all disks failed, or the process stood still, no single disk is to blame
	}
	s.judged = now
	for _, v := range s.volumes {
		if min(v.idle(now), now.Sub(s.others)) < max(after, 1) || v.broken.Swap(true) {
			continue
		}
		s.logger.Error("data folder given up: its disk has not worked for too long; restoring its fragments elsewhere", "dir", v.dir, "for", after)
		failing = append(failing, s.chunksOn(v)...)
	}
	return failing
}

// watch finds disks that do not answer within limit, and notes since when a disk does not work.
func (s *Store) watch(limit time.Duration) {
	for _, v := range s.volumes {
		now := time.Now()
		if v.works() {
			v.since.Store(0)
		} else {
			v.since.CompareAndSwap(0, now.UnixNano())
		}
		op, name, d := v.fs.Longest(now)
		hung := d >= limit
		if v.hung.Swap(hung) == hung {
			continue
		}
		if hung {
			s.logger.Error("disk does not answer", "dir", v.dir, "operation", op.String(), "file", name, "for", d.Round(time.Millisecond))
		} else {
			s.logger.Info("disk answers again", "dir", v.dir)
		}
	}
}

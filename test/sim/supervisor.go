package sim

import (
	"time"

	"dfs/internal/disk"
)

// supervisor starts daemons again that have ended by themselves, as systemd does. A broken disk stays broken. run.mu
// guards its maps.
type supervisor struct {
	*run
	rules   map[*daemon][]disk.Rule
	removes map[*daemon][]func()  // of the rules, from the present disk
	ended   map[*daemon]time.Time // when it has last ended by itself, or refused to start
}

const restartAfter = 2 * time.Second

func (r *run) newSupervisor() *supervisor {
	return &supervisor{run: r, rules: map[*daemon][]disk.Rule{}, removes: map[*daemon][]func(){}, ended: map[*daemon]time.Time{}}
}

// work goes on until the programs end.
func (s *supervisor) work() {
	for ; !s.over.Load(); time.Sleep(pollInterval) {
		s.mu.Lock()
		for _, d := range s.cluster.daemons() {
			if err := d.failure(); err != nil {
				s.logger.Info("a daemon has ended", "node", d.name, "err", err)
				s.cluster.stop(nil, false, d)
				s.ended[d] = time.Now()
			}
			if !d.runs() && time.Since(s.ended[d]) >= restartAfter {
				s.startLocked(d)
			}
		}
		s.mu.Unlock()
	}
}

// failure returns why a daemon must not go on.
func (d *daemon) failure() error {
	switch {
	case d.master != nil:
		return d.master.Err()
	case d.chunk != nil:
		return d.chunk.Err()
	}
	return nil
}

func (s *supervisor) startLocked(d *daemon) {
	s.applyLocked(d)
	if err := s.cluster.tryStart(d); err != nil {
		s.logger.Info("a daemon does not start", "node", d.name, "err", err)
		s.ended[d] = time.Now()
	}
}

func (s *supervisor) applyLocked(d *daemon) {
	for _, remove := range s.removes[d] {
		remove()
	}
	s.removes[d] = nil
	for _, rule := range s.rules[d] {
		s.removes[d] = append(s.removes[d], d.disk.Fail(rule))
	}
}

// setRules replaces the faults of a daemon's disks.
func (s *supervisor) setRules(d *daemon, rules []disk.Rule) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rules[d] = rules
	s.applyLocked(d)
}

// restart kills a daemon and starts it at once, on another disk unless that is nil.
func (s *supervisor) restart(d *daemon, on *disk.Mem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cluster.stop(nil, false, d); on != nil {
		d.disk = on
	}
	s.startLocked(d)
}

func (s *supervisor) diskOf(d *daemon) *disk.Mem {
	s.mu.Lock()
	defer s.mu.Unlock()
	return d.disk
}

// serves reports whether a daemon runs, and is in no loop of restarts.
func (s *supervisor) serves(d *daemon) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return d.runs() && time.Since(s.ended[d]) > 3*restartAfter
}

package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs"
	"dfs/auth"
	"dfs/internal/base/virtualtime"
	"dfs/internal/disk"
	"dfs/meta"
	"dfs/meta/integrity/masterdir"
	"dfs/meta/raft/replica"
	"dfs/meta/store"
	"dfs/proto/adminpb"
	"dfs/rpc"
)

// ward is masters in virtual time, with certificates, whose folders a test damages. The first one leads at first.
type ward struct {
	t       *testing.T
	network *rpc.MemNetwork
	token   *auth.Token
	disks   []*disk.Mem
	masters []*Server // nil: stopped
	rows    uint64
}

func inWard(t *testing.T, masters int, test func(*ward)) {
	virtualtime.Test(t, func(t *testing.T) {
		w := &ward{t: t, network: rpc.NewMemNetwork()}
		defer func() {
			for i := range w.masters {
				w.stop(i)
			}
		}()
		w.add()
		text, err := w.masters[0].FirstToken(t.Context(), time.Hour)
		w.ok(err)
		w.token, _, err = auth.CutToken(text + "@master-1")
		w.ok(err)
		for range masters - 1 {
			w.add()
		}
		w.awaitVoters()
		w.write(40)
		time.Sleep(8 * time.Second) // for the notes
		test(w)
	})
}

func (w *ward) ok(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func wardName(i int) string { return fmt.Sprint("master-", i+1) }

func (w *ward) config(host string, mem *disk.Mem) Config {
	cfg := Config{Name: host, Dir: "/m", FS: mem, Segment: 256 << 10, Security: SecurityRequired, FormatLevel: 12}
	on(w.t, w.network)(&cfg)
	return cfg
}

func (w *ward) add() {
	mem := disk.NewMem()
	cfg := w.config(wardName(len(w.masters)), mem)
	if cfg.Bootstrap = len(w.masters) == 0; !cfg.Bootstrap {
		cfg.Join, cfg.Token = []string{w.leader().Addr()}, w.token
	}
	s, err := Start(w.t.Context(), cfg)
	w.ok(err)
	w.disks, w.masters = append(w.disks, mem), append(w.masters, s)
}

// start starts a master again, without --join.
func (w *ward) start(i int) (err error) {
	w.masters[i], err = Start(w.t.Context(), w.config(wardName(i), w.disks[i]))
	return err
}

func (w *ward) stop(i int) {
	if s := w.masters[i]; s != nil {
		w.masters[i] = nil
		w.ok(s.Abandon())
	}
}

// await waits a minute at most. Meanwhile it restarts the masters that end, as systemd does.
func (w *ward) await(what string, so func() bool) {
	w.t.Helper()
	for began := time.Now(); !so(); time.Sleep(250 * time.Millisecond) {
		for i, s := range w.masters {
			if s != nil && s.Err() != nil {
				w.t.Logf("%s has ended: %v", s.Name(), s.Err())
				w.stop(i)
				w.ok(w.start(i))
			}
		}
		if time.Since(began) > time.Minute {
			w.t.Fatalf("no %s: %v", what, w.status())
		}
	}
}

func (w *ward) leading() *Server {
	for _, s := range w.masters {
		if s != nil && s.leading.Load() != nil {
			return s
		}
	}
	return nil
}

func (w *ward) leader() (s *Server) {
	w.await("leader", func() bool { s = w.leading(); return s != nil })
	return s
}

func (w *ward) status() (st *adminpb.StatusReply) {
	if s := w.leading(); s != nil {
		st, _ = s.Status(w.t.Context(), &adminpb.StatusRequest{})
	}
	return st
}

func (w *ward) says(code, text string) bool {
	return slices.ContainsFunc(w.status().GetReasons(), func(r *adminpb.HealthReason) bool { return r.Code == code && strings.Contains(r.Message, text) })
}

func (w *ward) awaitReason(code string, i int) {
	w.t.Helper()
	w.await(code, func() bool { return w.says(code, wardName(i)) })
}

// awaitVoters also asks each master, because the leader may not have noticed a quick restart yet.
func (w *ward) awaitVoters() {
	w.t.Helper()
	w.await("vote of all masters", func() bool {
		if slices.ContainsFunc(w.masters, func(s *Server) bool { return s == nil || s.node.Status().Leader == 0 }) {
			return false
		}
		all := w.status().GetMasters()
		return len(all) == len(w.masters) && !slices.ContainsFunc(all, func(m *adminpb.Master) bool { return !m.Alive || m.Role == "learner" })
	})
}

// awaitRefill waits until a master is named, and sound again.
func (w *ward) awaitRefill(i int) {
	w.t.Helper()
	w.awaitReason("MASTER_DAMAGED", i)
	w.await("refill", func() bool { return w.says("MASTER_DAMAGED", wardName(i)+" was damaged") })
	w.awaitVoters()
	if !w.kept(i) {
		w.t.Error("the damaged files are not kept")
	}
}

func (w *ward) kept(i int) bool {
	_, err := w.disks[i].Stat("/m/damaged/meta/rows")
	return err == nil
}

// write adds rows that no duty reads, one in each entry of the log.
func (w *ward) write(rows int) {
	for range rows {
		w.rows++
		var value []byte
		for range 100 {
			value = fmt.Append(value, newID())
		}
		w.ok(w.leader().carry(w.t.Context(), &meta.SetXattr{Ino: 1, Name: fmt.Sprint("user.", w.rows%50), Value: value[:1000]}))
	}
}

// largest returns the largest file with a text in its name, without the zeros at its end.
func (w *ward) largest(i int, dir, text string) (name string, data []byte) {
	entries, err := w.disks[i].ReadDir(dir)
	w.ok(err)
	for _, e := range entries {
		if b, _ := disk.ReadFile(w.disks[i], path.Join(dir, e.Name), 1<<30); strings.Contains(e.Name, text) && len(b) > len(data) {
			name, data = path.Join(dir, e.Name), b
		}
	}
	return name, bytes.TrimRight(data, "\x00")
}

func (w *ward) flip(i int, dir, text string) {
	w.ok(w.masters[i].node.Compact(1000))
	time.Sleep(time.Millisecond) // Pebble's compactions end
	name, data := w.largest(i, dir, text)
	at := len(data) / 2
	if text == ".log" {
		at = 4096 + 16 // in the first record. The middle may be padding, or a large last record, which a start mends from its twin.
	}
	w.ok(w.disks[i].Flip(name, int64(at), 1))
}

// falsify gives a master a row that the others lack, under a right checksum.
func (w *ward) falsify(i int) {
	w.stop(i)
	rows, err := store.OpenSmall(w.disks[i], "/m/meta")
	w.ok(err)
	b := rows.Batch()
	w.ok(errors.Join(b.Set([]byte("~"), []byte("false")), rows.Commit(b, rows.Position()), rows.Close(), w.start(i)))
	w.awaitVoters()
}

// findings collects the replies of a check.
type findings struct {
	adminpb.Admin_CheckServer
	ctx  context.Context
	text string
}

func (f *findings) Context() context.Context { return f.ctx }

func (f *findings) Send(r *adminpb.CheckReply) error {
	for _, x := range r.Findings {
		f.text += x.Text + "\n"
	}
	return nil
}

func (w *ward) check() string {
	out := &findings{ctx: w.t.Context()}
	w.ok(w.leader().Check(&adminpb.CheckRequest{}, out))
	return out.text
}

func (w *ward) isWhole() {
	w.t.Helper()
	if text := w.check(); text != "" {
		w.t.Errorf("the check says: %s", text)
	}
}

func TestMasterWithAFlippedBitRefills(t *testing.T) {
	for _, c := range []struct {
		dir, file string
		master    int
		restarts  bool
	}{
		{"/m/meta/rows", ".sst", 0, false},
		{"/m/meta/rows", "OPTIONS", 1, false},
		{"/m/meta/rows", "MANIFEST", 0, true},
		{"/m/raft", ".log", 2, false},
		{"/m/raft", ".log", 2, true},
	} {
		t.Run(fmt.Sprint(c.file, ",restarts=", c.restarts), func(t *testing.T) {
			inWard(t, 3, func(w *ward) {
				if w.flip(c.master, c.dir, c.file); c.restarts {
					w.stop(c.master)
					w.ok(w.start(c.master))
				}
				w.awaitRefill(c.master)
				w.isWhole()
			})
		})
	}
}

func TestCheckNamesADamagedFollower(t *testing.T) {
	inWard(t, 3, func(w *ward) {
		w.flip(1, "/m/meta/rows", ".sst")
		w.flip(2, "/m/meta/rows", ".sst")
		if text := w.check(); !strings.Contains(text, "master-2 is damaged") || !strings.Contains(text, "master-3 is damaged") {
			w.t.Errorf("the check says %q", text)
		}
		w.awaitRefill(1)
		w.awaitRefill(2)
		time.Sleep(30 * time.Second)
		w.awaitReason("MASTER_REFILLED", 1)
		w.ok(disk.RemoveAll(w.disks[1], "/m/damaged"))
		w.await("end of the note", func() bool { return !w.says("MASTER_REFILLED", "master-2") })
	})
}

func TestDamageDoesNotSpreadToANewMaster(t *testing.T) {
	inWard(t, 3, func(w *ward) {
		w.flip(0, "/m/meta/rows", ".sst")
		w.add()
		w.awaitRefill(0)
		if w.isWhole(); w.kept(3) {
			w.t.Error("the new master has got the damage")
		}
	})
}

func TestMasterWithOtherRowsRefills(t *testing.T) {
	for _, leader := range []string{"master-1", "master-2"} {
		t.Run(leader+" leads", func(t *testing.T) {
			inWard(t, 3, func(w *ward) {
				w.falsify(1)
				_, err := w.leader().TransferLeader(w.t.Context(), &adminpb.TransferLeaderRequest{Name: leader})
				w.ok(err)
				w.awaitRefill(1)
				if w.isWhole(); w.kept(0) || w.kept(2) {
					w.t.Error("a sound master was refilled")
				}
			})
		})
	}
}

func TestDifferenceWithoutAMajorityStopsDeletions(t *testing.T) {
	inWard(t, 3, func(w *ward) {
		w.falsify(1)
		w.stop(2)
		if text := w.check(); !strings.Contains(text, "master-1, master-2 differ") {
			w.t.Errorf("the check says %q", text)
		}
		w.awaitReason("MASTERS_DIFFER", 1)
		w.awaitReason("DELETIONS_STOPPED", 0)
		w.ok(w.start(2))
		w.awaitRefill(1)
		w.await("deletions", func() bool { return !w.says("DELETIONS_STOPPED", "") && !w.says("MASTERS_DIFFER", "") })
	})
}

func TestRowsAgreeWhileTheyChange(t *testing.T) {
	inWard(t, 3, func(w *ward) {
		s, done := w.leader(), make(chan struct{})
		go func() {
			defer close(done)
			w.write(500)
		}()
		for range 10 {
			if problems, err := s.scrubber.Check(w.t.Context()); err != nil || len(problems) > 0 {
				w.t.Errorf("%v, %v", problems, err)
			}
		}
		<-done
		time.Sleep(time.Second)
		idle := s.node.Applied()
		if w.isWhole(); s.node.Applied() != idle {
			w.t.Error("a comparison of idle masters has written to the log")
		}
	})
}

func TestFollowerOnAnOldFolderRefills(t *testing.T) {
	inWard(t, 3, func(w *ward) {
		old := w.disks[1].Kill()
		w.write(5)
		time.Sleep(time.Millisecond)
		w.stop(1)
		w.disks[1] = old
		w.ok(w.start(1))
		w.awaitRefill(1)
		w.isWhole()
	})
}

// Only master-1 and master-2 have the last changes. Without master-1, the other two would elect a leader that lacks them.
func TestMasterOnAnOldFolderDoesNotVote(t *testing.T) {
	inWard(t, 3, func(w *ward) {
		old := w.disks[1].Kill()
		w.write(5)
		time.Sleep(8 * time.Second)
		w.stop(2)
		w.write(5)
		w.stop(0)
		w.stop(1)
		w.disks[1] = old
		w.ok(errors.Join(w.start(1), w.start(2)))
		time.Sleep(10 * time.Second)
		if err := w.masters[1].node.Err(); !errors.Is(err, replica.ErrUnfit) || w.leading() != nil {
			w.t.Fatalf("master-2 says %v; a master leads: %v", err, w.leading() != nil)
		}
		w.stop(1)
		if err := w.start(1); !errors.Is(err, store.ErrDamaged) || w.kept(1) {
			w.t.Fatalf("a start without a majority: %v", err)
		}
		w.ok(errors.Join(w.start(0), w.start(1)))
		w.awaitRefill(1)
		w.isWhole()
	})
}

func TestDamagedMasterStaysWhileTheMajorityNeedsIt(t *testing.T) {
	inWard(t, 3, func(w *ward) {
		w.stop(2)
		w.flip(1, "/m/raft", ".log")
		w.awaitReason("MASTER_DAMAGED", 1)
		time.Sleep(10 * time.Second)
		w.ok(w.masters[1].Err())
		w.write(1)
		w.ok(w.start(2))
		w.awaitRefill(1)
	})
}

func TestDamagedMasterIsNotMadeTheOnlyOne(t *testing.T) {
	inWard(t, 2, func(w *ward) {
		w.flip(1, "/m/meta/rows", ".sst")
		w.check()
		if _, err := w.leader().RemoveMaster(w.t.Context(), &adminpb.RemoveMasterRequest{Name: wardName(0)}); !strings.Contains(fmt.Sprint(err), "damaged") {
			w.t.Errorf("the removal of the sound master: %v", err)
		}
		w.stop(1)
		s, err := masterdir.OpenSurvivor(w.disks[1], "/m")
		if store.IsDamage(err) { // the replay has met the bit
			return
		}
		w.ok(err)
		if w.ok(s.Close()); s.Unfit == "" {
			w.t.Error("the plan of a recovery has no warning")
		}
	})
}

func TestSingleMasterKeepsItsDamagedLog(t *testing.T) {
	inWard(t, 1, func(w *ward) {
		w.write(2)
		name, data := w.largest(0, "/m/raft", ".log")
		w.ok(w.disks[0].Flip(name, int64(bytes.Index(data, fmt.Append(nil, "user.", w.rows-1))), 1)) // the last entry has a twin
		w.awaitReason("MASTER_DAMAGED", 0)
		w.stop(0)
		_, before := w.largest(0, "/m/raft", ".log")
		if text := fmt.Sprint(w.start(0)); !strings.Contains(text, "dfs meta restore") || strings.Contains(text, "\n") {
			w.t.Errorf("the start says %q", text)
		}
		if _, after := w.largest(0, "/m/raft", ".log"); !bytes.Equal(before, after) {
			w.t.Error("the start has changed the log")
		}
		s, err := masterdir.OpenSurvivor(w.disks[0], "/m")
		w.ok(err)
		if !strings.Contains(s.Unfit, "are lost") {
			w.t.Errorf("the plan warns of %q", s.Unfit)
		}
		_, err = s.Recover(time.Hour, "test")
		w.ok(errors.Join(err, s.Close(), w.start(0)))
		w.ok(w.leader().node.LocalRead(func(v meta.View) error {
			_, err := v.GetXattr(dfs.Cred{}, dfs.RootIno, fmt.Sprint("user.", w.rows-2))
			return err
		}))
		w.isWhole()
	})
}

func TestCopyOfARunningMasterIsRefused(t *testing.T) {
	inWard(t, 3, func(w *ward) {
		elsewhere := func(i int) *Server {
			cfg := w.config("elsewhere", w.disks[i].Kill())
			cfg.Name = wardName(i)
			s, err := Start(w.t.Context(), cfg)
			w.ok(err)
			time.Sleep(5 * time.Second)
			return s
		}
		for i := range 2 {
			s := elsewhere(i)
			if w.ok(s.Abandon()); !strings.Contains(fmt.Sprint(s.Err()), "already") || w.status().Masters[i].Addr != w.masters[i].Addr() {
				w.t.Errorf("the copy says %v: %v", s.Err(), w.status().Masters)
			}
			w.awaitReason("MASTER_COPIED", i)
		}
		w.stop(1)
		w.masters[1] = elsewhere(1)
		w.ok(w.masters[1].Err())
		w.awaitVoters()
	})
}

// The power fails at each change of a name while the master sets its files aside.
func TestInterruptedRefillGoesOn(t *testing.T) {
	inWard(t, 3, func(w *ward) {
		w.flip(1, "/m/raft", ".log")
		w.stop(1)
		var crashes []*disk.Mem
		mem := w.disks[1]
		remove := mem.Fail(disk.Rule{Op: disk.OpRename, Path: "*", Do: func() {
			if _, err := mem.Stat("/m/unfit"); err == nil {
				crashes = append(crashes, mem.Crash(rand.New(rand.NewPCG(1, uint64(len(crashes))))))
			}
		}})
		w.ok(w.start(1))
		if remove(); len(crashes) < 4 {
			w.t.Fatalf("only %d steps", len(crashes))
		}
		for _, crashed := range crashes {
			w.stop(1)
			w.disks[1] = crashed
			w.ok(w.start(1))
			w.awaitRefill(1)
		}
		w.isWhole()
	})
}

// unreadLog is a disk on which reads of the Raft log hang, once it has a channel.
type unreadLog struct {
	disk.FS
	until atomic.Pointer[chan struct{}]
}

func (d *unreadLog) OpenFile(name string, flag int) (disk.File, error) {
	if c := d.until.Load(); c != nil && path.Dir(name) == "/m/raft" && path.Ext(name) == ".log" {
		<-*c
	}
	return d.FS.OpenFile(name, flag)
}

func (d *unreadLog) Open(name string) (disk.File, error) { return d.OpenFile(name, os.O_RDONLY) }

func TestCheckNamesAMasterThatCannotVerify(t *testing.T) {
	inWard(t, 3, func(w *ward) {
		w.stop(1)
		cfg, d, thawed := w.config(wardName(1), nil), &unreadLog{FS: w.disks[1]}, make(chan struct{})
		defer close(thawed)
		cfg.FS = d
		s, err := Start(w.t.Context(), cfg)
		w.ok(err)
		w.masters[1] = s
		w.awaitVoters()
		d.until.Store(&thawed)
		if text := w.check(); !strings.Contains(text, "master-2 runs, but could not verify") {
			w.t.Errorf("the check says %q", text)
		}
	})
}

func TestNewLeaderWithOtherRowsDeletesNothing(t *testing.T) {
	inWard(t, 3, func(w *ward) {
		w.falsify(1)
		s := w.masters[1]
		_, _ = w.leader().TransferLeader(w.t.Context(), &adminpb.TransferLeaderRequest{Name: s.Name()}) // it may end at once
		for began := time.Now(); s.Err() == nil; time.Sleep(10 * time.Millisecond) {
			if s.leading.Load() != nil && s.group.Guard().Allows() || time.Since(began) > time.Minute {
				w.t.Fatalf("after %v it leads, and may delete", time.Since(began))
			}
		}
		w.awaitRefill(1)
	})
}

// Two masters go back together, and use the same term and indexes for other changes.
func TestMasterAppliesNoEntryOfAnotherHistory(t *testing.T) {
	t.Run("longer", func(t *testing.T) { meetAnotherHistory(t, 8*time.Second, 30) })
	// So soon, the third master has not saved how long the logs of the others were.
	t.Run("shorter", func(t *testing.T) { meetAnotherHistory(t, time.Millisecond, 1) })
}

func meetAnotherHistory(t *testing.T, pause time.Duration, changes int) {
	inWard(t, 3, func(w *ward) {
		restart := func(masters int, between func()) {
			for i := range w.masters {
				w.stop(i)
			}
			between()
			for i := range masters {
				w.ok(w.start(i))
			}
		}
		var old []*disk.Mem
		restart(3, func() { old = []*disk.Mem{w.disks[0].Kill(), w.disks[1].Kill()} })
		w.write(10)
		time.Sleep(pause)
		applied, term := w.masters[2].node.Applied(), w.leader().node.Status().Term
		restart(2, func() { copy(w.disks, old) })
		for w.leader().node.Status().Term < term { // the first history had a split vote
			restart(2, func() {})
		}
		w.write(changes)
		w.ok(w.start(2))
		w.awaitReason("MASTERS_DIFFER", 2)
		w.write(31 - changes)
		if time.Sleep(10 * time.Second); w.masters[2].node.Applied() > applied || w.kept(2) {
			w.t.Errorf("it has gone from entry %d to %d", applied, w.masters[2].node.Applied())
		}
	})
}

// The other history has a later term, and is shorter at first.
func TestMasterWithTheNewestChangesIsNotOverwritten(t *testing.T) {
	inWard(t, 3, func(w *ward) {
		w.write(1)
		time.Sleep(8 * time.Second)
		leader := slices.Index(w.masters, w.leader())
		others, old := []int{(leader + 1) % 3, (leader + 2) % 3}, map[int]*disk.Mem{}
		for _, i := range others {
			w.stop(i)
			old[i] = w.disks[i].Kill()
			w.ok(w.start(i))
			time.Sleep(3 * time.Second)
		}
		for range 20 {
			w.write(1)
		}
		w.stop(others[0])
		w.stop(others[1])
		applied := w.masters[leader].node.Applied()
		w.stop(leader)
		for _, i := range others {
			w.disks[i] = old[i]
			w.ok(w.start(i))
		}
		w.write(1)
		w.ok(w.start(leader))
		w.awaitReason("MASTERS_DIFFER", leader)
		for range 40 {
			w.write(1)
		}
		time.Sleep(time.Minute)
		w.awaitReason("MASTERS_DIFFER", leader)
		if now := w.masters[leader].node.Applied(); now > applied || w.kept(leader) {
			w.t.Errorf("it has gone from entry %d to %d", applied, now)
		}
	})
}

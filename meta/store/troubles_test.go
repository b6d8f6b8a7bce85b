package store

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"time"

	"dfs/internal/base/virtualtime"
	"dfs/internal/disk"
	"dfs/internal/disk/disktest"
)

// openLogged opens a store with one row, and returns its log.
func openLogged(t *testing.T, mem *disk.Mem) (*Store, *bytes.Buffer) {
	t.Helper()
	log := &bytes.Buffer{}
	s, err := Open(mem, "/m/meta", slog.New(slog.NewTextHandler(log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	put(t, s, 1, map[string]string{"k": "1"})
	return s, log
}

// The disk is full for a while. The rows reach it in the end, Pebble does not start its flush over, and the log gets
// one line in ten seconds.
func TestFullDiskIsWaitedFor(t *testing.T) {
	for _, what := range []string{"write *.sst", "write *MANIFEST*"} {
		t.Run(what, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				mem := disk.NewMem()
				s, log := openLogged(t, mem)
				disktest.Fail(t, mem, what+" err=ENOSPC times=25")
				begun := time.Now()
				if err := s.Flush(); err != nil {
					t.Fatal(err)
				}
				if at := s.Flushed(); at != 1 {
					t.Errorf("the rows are on the disk up to change %d, want 1", at)
				}
				if took := time.Since(begun); took != 25*troublePause {
					t.Errorf("25 refusals took %v, want %v", took, 25*troublePause)
				}
				mustClose(t, s)
				if lines := strings.Count(log.String(), "level=ERROR"); lines != 3 {
					t.Errorf("25 s of refusals are %d lines in the log, want 3:\n%.2000s", lines, log)
				}
			})
		})
	}
}

// A store whose disk refuses all writes tries once a second. Close ends it, and reports the unwritten rows.
func TestStoreOnADiskThatRefusesAllCloses(t *testing.T) {
	for _, rule := range []string{"write *.sst err=EIO", "sync *.sst err=EIO", "open *.sst err=EROFS", "open *.sst err=ENOENT", "write *.sst err=ENOSPC"} {
		t.Run(rule, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				mem := disk.NewMem()
				s, log := openLogged(t, mem)
				heal := disktest.Fail(t, mem, rule)
				flushed := make(chan error, 1)
				go func() { flushed <- s.Flush() }()
				time.Sleep(25 * time.Second)
				begun := time.Now()
				if err := s.Close(); !errors.Is(err, errNotWritten) {
					t.Errorf("Close: %v, want %v", err, errNotWritten)
				}
				if err := <-flushed; !errors.Is(err, errNotWritten) {
					t.Errorf("Flush: %v, want %v", err, errNotWritten)
				}
				if took := time.Since(begun); took > time.Second {
					t.Errorf("closing took %v", took)
				}
				if lines := strings.Count(log.String(), "level=ERROR"); lines != 3 {
					t.Errorf("25 s of refusals are %d lines in the log, want 3:\n%.2000s", lines, log)
				}
				heal()
				again, err := Open(mem, "/m/meta", nil)
				if err != nil {
					t.Fatal(err)
				}
				if at := again.Position().Index; at != 0 {
					t.Errorf("the rows are at change %d, want 0: the raft log has the rest", at)
				}
				mustClose(t, again)
			})
		})
	}
}

// The store reports tables that can no longer be read, and does not read them again and again.
func TestDamagedTablesAreReported(t *testing.T) {
	mem := disk.NewMem()
	s, _ := openLogged(t, mem)
	if err := s.Flush(); err != nil {
		t.Fatal(err)
	}
	put(t, s, 2, map[string]string{"k": "2"})
	heal := disktest.Fail(t, mem, "read *.sst err=EIO")
	if err := s.Flush(); err != nil {
		t.Fatal(err)
	}
	s.mu.RLock()
	db := s.db
	s.mu.RUnlock()
	compacted := make(chan error, 1)
	go func() { compacted <- db.Compact(t.Context(), []byte{0}, []byte{0xff}, false) }()
	select {
	case err := <-s.Damaged():
		if !errors.Is(err, syscall.EIO) {
			t.Errorf("reported %v, want %v", err, syscall.EIO)
		}
	case <-time.After(10 * time.Second):
		t.Error("no damage was reported")
	}
	heal()
	<-compacted // Pebble tries again until then
	if err := s.Abandon(); err != nil {
		t.Error(err)
	}
}

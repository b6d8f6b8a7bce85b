// Package store keeps the rows of a meta.State in Pebble. A Commit is not synced, because the Raft log is the durable
// log. Each Commit has the index of the log entry up to which the rows are. After a crash the store is as some earlier
// Commit left it, and the log is applied again from there. Flushed returns the oldest index that this can be.
//
// View holds Store.mu shared, Commit and Install hold it exclusively, so that a View sees the rows between two commits.
//
// Lock order:
//
//	Store.opened > Store.mu > Store.frozenMu, frozen.mu > tombstones.mu
package store

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"

	"dfs"
	"dfs/internal/base/longmutex"
	"dfs/internal/disk"
	"dfs/meta"
)

// Bytes that Pebble keeps in memory. CacheBytes is the default, and includes the memtables. With these, a master with five million files stays below 1 GiB.
const (
	CacheBytes    = 192 << 20
	memtableBytes = 32 << 20
	memtables     = 4
)

// Bounds of the work beside commits and reads.
const (
	compactionsMax = 8 // at once
	// A table that is not open costs a lookup several more reads. So the open ones grow with the cache.
	cachePerTable = 192 << 10
	tablesMin     = 1000
	tablesMax     = 16 << 10
)

// compactions returns how many compactions may run at once. Pebble uses more than one only while it is behind.
// Half of the cores stay for requests.
func compactions() (least, most int) { return 1, min(max(runtime.GOMAXPROCS(0)/2, 2), compactionsMax) }

// The bytes for a store that is read once from end to end, where keeping rows is of no use.
const (
	smallCacheBytes    = 8 << 20
	smallMemtableBytes = 8 << 20
)

// The folder of a store has Pebble's folder. During the installation of a snapshot it also has the new one and the
// old one.
const (
	currentDir  = "rows"
	incomingDir = "rows.new"
	outgoingDir = "rows.old"
)

// formatVersion is the version of Pebble's files. It is fixed, so that a newer Pebble writes what the program
// before it can read. A store with a higher version could not be opened by that program again.
const formatVersion = pebble.FormatValueSeparation

// rowPrefix comes before each key of meta, so that the store's own rows never meet them.
const rowPrefix = 'r'

// positionKey is the store's own row, with the position of the rows in the log.
var positionKey = []byte("position")

// Position is how far in the Raft log the rows are, and the members of the group there.
type Position struct {
	Index     uint64
	Term      uint64
	Time      dfs.Time // the latest of all commands up to here
	ConfState []byte   // raftpb.ConfState
}

const positionVersion = 1

func (p Position) encode() []byte {
	b := []byte{positionVersion}
	b = binary.AppendUvarint(b, p.Index)
	b = binary.AppendUvarint(b, p.Term)
	b = binary.AppendVarint(b, p.Time.Sec)
	b = binary.AppendUvarint(b, uint64(p.Time.Nsec))
	return append(b, p.ConfState...)
}

// errFormat is the cause when the store's own row cannot be read.
var errFormat = errors.New("unknown or damaged format")

func decodePosition(b []byte) (Position, error) {
	if len(b) == 0 || b[0] != positionVersion {
		return Position{}, fmt.Errorf("position row: %w", errFormat)
	}
	b = b[1:]
	whole := true
	take := func() uint64 {
		v, n := binary.Uvarint(b)
		whole = whole && n > 0
		b = b[max(n, 0):]
		return v
	}
	p := Position{Index: take(), Term: take()}
	sec, n := binary.Varint(b)
	whole = whole && n > 0
	b = b[max(n, 0):]
	nsec := take()
	if !whole || nsec >= 1e9 {
		return Position{}, fmt.Errorf("position row: %w", errFormat)
	}
	p.Time, p.ConfState = dfs.Time{Sec: sec, Nsec: uint32(nsec)}, bytes.Clone(b)
	return p, nil
}

// Store is the rows on the disk of one master.
type Store struct {
	fs       disk.FS
	reads    disk.Watch
	dir      string
	logger   *slog.Logger
	cache    int64  // bytes
	memtable uint64 // bytes
	troubles *troubles
	installs atomic.Uint64
	flushed  atomic.Uint64 // index up to which the rows survive a crash

	// opened is held shared to keep db open over a wait for the disk, and exclusively to close db. With mu in its place,
	// the next Commit would wait too, and all reads behind that Commit.
	opened longmutex.RWMutex

	mu       longmutex.RWMutex
	options  []byte // the file that Pebble has written for db
	db       *pebble.DB
	position Position

	lastRows int    // that the last batch has met, up to a bound: the next one is likely to need as many
	recent   recent // written under mu by the goroutine with the only batch, which reads it without

	tombstones tombstones

	frozenMu sync.Mutex
	frozen   map[*frozen]struct{} // open readers; new ones need mu too
}

// Open opens the store in a folder, and makes it if there is none. The rows are at Position. That may be earlier
// than when the last process ended.
func Open(fs disk.FS, dir string, logger *slog.Logger) (*Store, error) {
	return OpenCached(fs, dir, logger, 0)
}

// OpenCached is Open with a cache of so many bytes; 0: CacheBytes.
func OpenCached(fs disk.FS, dir string, logger *slog.Logger, cacheBytes int64) (*Store, error) {
	return open(fs, dir, logger, cmp.Or(cacheBytes, CacheBytes), memtableBytes)
}

// OpenSmall is Open for reading all rows once, in order, with little memory.
func OpenSmall(fs disk.FS, dir string) (*Store, error) {
	return open(fs, dir, nil, smallCacheBytes, smallMemtableBytes)
}

func open(fs disk.FS, dir string, logger *slog.Logger, cache int64, memtable uint64) (*Store, error) {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	if err := disk.MkdirSync(fs, dir); err != nil {
		return nil, err
	}
	if err := finishInstall(fs, dir); err != nil {
		return nil, err
	}
	s := &Store{fs: fs, dir: dir, logger: logger, cache: cache, memtable: memtable, troubles: newTroubles(dir, logger)}
	db, err := s.open()
	if err != nil {
		return nil, err
	}
	s.db = db
	if s.position, err = readPosition(db); err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", dir, err), db.Close())
	}
	s.flushed.Store(s.position.Index)
	return s, nil
}

// finishInstall completes what a crash in Install has left. A whole new store takes its place, and a partial one is
// removed.
func finishInstall(fs disk.FS, dir string) error {
	current, outgoing := filepath.Join(dir, currentDir), filepath.Join(dir, outgoingDir)
	if _, err := fs.Stat(current); errors.Is(err, os.ErrNotExist) {
		if err := fs.Rename(outgoing, current); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	if err := fs.SyncDir(dir); err != nil { // durable before the old store is removed
		return err
	}
	return errors.Join(disk.RemoveAll(fs, outgoing), disk.RemoveAll(fs, filepath.Join(dir, incomingDir)))
}

// +checklocks:s.mu
func (s *Store) open() (*pebble.DB, error) {
	cache := pebble.NewCache(s.cache)
	defer cache.Unref() // the DB has its own reference
	opts := &pebble.Options{
		FS:                          &patientFS{FS: measuredFS{pebbleFS(s.fs), s}, troubles: s.troubles},
		Cache:                       cache,
		DisableWAL:                  true, // the Raft log is applied again instead
		MemTableSize:                s.memtable,
		MaxOpenFiles:                int(min(max(s.cache/cachePerTable, tablesMin), tablesMax)),
		CompactionConcurrencyRange:  compactions,
		MemTableStopWritesThreshold: memtables,
		FormatMajorVersion:          formatVersion,
		Logger:                      pebbleLogger{s.logger},
		EventListener: &pebble.EventListener{
			BackgroundError: s.troubles.hear,
			DataCorruption:  func(i pebble.DataCorruptionInfo) { s.troubles.note(i.Details) }, // the default is a panic
		},
	}
	for i := range opts.Levels {
		opts.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
	}
	dir := filepath.Join(s.dir, currentDir)
	if err := errors.Join(verifyManifest(s.fs, dir), s.dropBadOptions(dir, opts)); err != nil {
		return nil, fmt.Errorf("open the metadata store in %s: %w", s.dir, err)
	}
	db, err := pebble.Open(dir, opts)
	if err != nil {
		return nil, fmt.Errorf("open the metadata store in %s: %w", s.dir, AsDamage(err))
	}
	_, s.options = readOptions(s.fs, dir)
	return db, nil
}

func readPosition(db *pebble.DB) (Position, error) {
	b, closer, err := db.Get(positionKey)
	if errors.Is(err, pebble.ErrNotFound) {
		return Position{}, nil
	}
	if err != nil {
		return Position{}, err
	}
	defer closer.Close()
	return decodePosition(b)
}

// Position returns the position of the rows in the log.
func (s *Store) Position() Position {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.position
}

// Flushed returns the index of the log up to which the rows survive a crash. The log keeps later entries.
func (s *Store) Flushed() uint64 { return s.flushed.Load() }

// Flush makes all earlier commits durable.
func (s *Store) Flush() error {
	s.opened.RLock()
	defer s.opened.RUnlock()
	db, index := s.current()
	if err := s.flush(db); err != nil {
		return err
	}
	s.raiseFlushed(index)
	return nil
}

// current returns the database and the index of its rows, to a caller that holds opened.
func (s *Store) current() (*pebble.DB, uint64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.db, s.position.Index
}

// errNotWritten is the cause when the disk accepts no writes while the store is being closed.
var errNotWritten = errors.New("the disk does not accept them")

// flush writes the rows to the disk, however long that takes. It gives up only while the store is being closed.
func (s *Store) flush(db *pebble.DB) error {
	flushed, err := db.AsyncFlush()
	if err != nil {
		return fmt.Errorf("flush %s: %w", s.dir, err)
	}
	select {
	case <-flushed:
		return nil
	case <-s.troubles.gaveUp:
		return fmt.Errorf("write the latest rows to %s, which are in the raft log too: %w", s.dir, errNotWritten)
	}
}

// Damaged returns the error when Pebble's own work has met a table that cannot be read. Pebble would try that work for
// ever, so the store has to be closed.
func (s *Store) Damaged() <-chan error { return s.troubles.damaged }

func (s *Store) raiseFlushed(index uint64) {
	for {
		old := s.flushed.Load()
		if old >= index || s.flushed.CompareAndSwap(old, index) {
			return
		}
	}
}

// View calls fn with the rows as they are between two commits. fn must not keep the Reader.
func (s *Store) View(fn func(meta.Reader) error) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r := reader{src: s.db, recent: &s.recent}
	defer r.close()
	return fn(&r)
}

// Frozen calls fn with the present rows and their position. fn may take long, because commits continue meanwhile.
// When Install replaces the rows, reads fail with ErrReplaced. fn must not keep the Reader.
func (s *Store) Frozen(fn func(meta.Reader, Position) error) error {
	f := &frozen{}
	s.mu.RLock()
	db := s.db
	f.snapshot, f.passed = db.NewSnapshot(), func(it *pebble.Iterator, lo, hi []byte) { s.tombstones.passed(db, it, lo, hi) }
	p := s.position
	s.frozenMu.Lock()
	if s.frozen == nil {
		s.frozen = map[*frozen]struct{}{}
	}
	s.frozen[f] = struct{}{}
	s.frozenMu.Unlock()
	s.mu.RUnlock()
	err := fn(f, p)
	s.frozenMu.Lock()
	delete(s.frozen, f)
	s.frozenMu.Unlock()
	return errors.Join(err, f.end())
}

// thaw ends all readers of frozen rows, because Pebble panics when it is closed under a reader.
//
// +checklocks:s.mu
func (s *Store) thaw() error {
	s.frozenMu.Lock()
	list := slices.Collect(maps.Keys(s.frozen))
	s.frozenMu.Unlock()
	var errs []error
	for _, f := range list {
		errs = append(errs, f.end())
	}
	return errors.Join(errs...)
}

// Commit makes a batch visible, with p as the position of the rows. It closes the batch.
func (s *Store) Commit(b *Batch, p Position) error {
	b.cursors.close()
	if err := errors.Join(b.failed, b.pass(0, math.MaxUint8), b.batch.Set(positionKey, p.encode(), nil)); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := b.batch.Commit(pebble.NoSync); err != nil {
		return fmt.Errorf("commit to %s: %w", s.dir, err)
	}
	b.remember()
	s.position, s.lastRows = p, min(len(b.rows), 2048)
	return b.batch.Close()
}

// Checkpoint writes the present rows into a new folder, for Install, and returns their position. It shares files
// with the store, so it costs little.
func (s *Store) Checkpoint(dir string) (Position, error) {
	// A checkpoint has only what is in tables, because there is no write-ahead log.
	if err := s.Flush(); err != nil {
		return Position{}, err
	}
	s.opened.RLock()
	defer s.opened.RUnlock()
	db, _ := s.current()
	if err := db.Checkpoint(dir); err != nil {
		return Position{}, fmt.Errorf("checkpoint of %s: %w", s.dir, err)
	}
	// Commits and flushes have gone on, so only the checkpoint knows its position.
	p, err := s.positionIn(dir, func(meta.Reader) error { return nil })
	return p, errors.Join(err, disk.RemoveAll(s.fs, filepath.Join(dir, "LOCK")))
}

// Incoming makes an empty folder for the files of a snapshot, on the store's disk.
func (s *Store) Incoming() (string, error) {
	dir := filepath.Join(s.dir, incomingDir)
	if err := disk.RemoveAll(s.fs, dir); err != nil {
		return "", err
	}
	return dir, s.fs.MkdirAll(dir)
}

// IncomingPosition returns the position of the checkpoint in the Incoming folder. It fails when the checkpoint
// cannot be opened, or when check refuses its rows. It changes nothing.
func (s *Store) IncomingPosition(check func(meta.Reader) error) (Position, error) {
	return s.positionIn(filepath.Join(s.dir, incomingDir), check)
}

func (s *Store) positionIn(dir string, check func(meta.Reader) error) (p Position, err error) {
	db, err := pebble.Open(dir, &pebble.Options{
		FS: pebbleFS(s.fs), ReadOnly: true, ErrorIfNotExists: true, FormatMajorVersion: formatVersion, Logger: pebbleLogger{s.logger},
		DisableTableStats: true,
		EventListener:     &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}}, // the read fails
	})
	if err != nil {
		return Position{}, fmt.Errorf("a snapshot cannot be opened: %w", err)
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	r := reader{src: db}
	defer r.close()
	if err := check(&r); err != nil {
		return Position{}, err
	}
	return readPosition(db)
}

// Install replaces all rows by those of the checkpoint in the Incoming folder, whose files are synced. A crash
// leaves the old rows or the new ones.
func (s *Store) Install() (Position, error) {
	current, incoming, outgoing := filepath.Join(s.dir, currentDir), filepath.Join(s.dir, incomingDir), filepath.Join(s.dir, outgoingDir)
	s.opened.Lock()
	defer s.opened.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := errors.Join(s.thaw(), s.tombstones.closeDB(s.db)); err != nil {
		return Position{}, fmt.Errorf("close %s: %w", s.dir, err)
	}
	err := s.fs.Rename(current, outgoing)
	if err == nil {
		err = s.fs.Rename(incoming, current)
	}
	if err == nil {
		err = s.fs.SyncDir(s.dir)
	}
	if err != nil {
		return Position{}, fmt.Errorf("install a snapshot in %s: %w", s.dir, err)
	}
	s.recent = recent{}
	s.installs.Add(1)
	if s.db, err = s.open(); err != nil {
		return Position{}, err
	}
	if s.position, err = readPosition(s.db); err != nil {
		return Position{}, err
	}
	s.flushed.Store(s.position.Index)
	return s.position, disk.RemoveAll(s.fs, outgoing)
}

// Metrics returns Pebble's bytes on disk and in memory.
func (s *Store) Metrics() (disk, memory uint64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	m := s.db.Metrics()
	return m.DiskSpaceUsage(), uint64(m.BlockCache.Size) + m.MemTable.Size
}

// GiveUp ends all waiting for the disk. Close or Abandon must follow.
func (s *Store) GiveUp() { s.troubles.end() }

// Close flushes and closes the store, so that the next start needs little of the log.
func (s *Store) Close() error {
	s.troubles.end()
	s.opened.Lock()
	defer s.opened.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	return errors.Join(s.flush(s.db), s.tombstones.closeDB(s.db))
}

// Abandon closes the store as a crash would: what was not flushed is lost. For tests.
func (s *Store) Abandon() error {
	s.troubles.end()
	s.opened.Lock()
	defer s.opened.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tombstones.closeDB(s.db)
}

// pebbleLogger passes Pebble's messages to slog.
type pebbleLogger struct{ l *slog.Logger }

func (p pebbleLogger) Infof(format string, args ...any) { p.l.Debug(fmt.Sprintf(format, args...)) }
func (p pebbleLogger) Errorf(format string, args ...any) {
	p.l.Error(fmt.Sprintf(format, args...))
}

// Pebble calls Fatalf when it cannot continue, because its state in memory may be wrong.
func (p pebbleLogger) Fatalf(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	p.l.Error(text)
	panic("metadata store: " + text)
}

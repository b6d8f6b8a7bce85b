package append

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/internal/activity"
	"dfs/internal/wait"
	"dfs/rpc"
)

// Bounds of an appender.
const (
	windowBytes   = 16 << 20        // of records of one lane that have no answer yet
	windowRecords = 64              // the same, in records
	windowTime    = time.Second / 4 // what the servers store in this time may double windowBytes: a hard disk then syncs less often
	gatherBelow   = 128 << 10       // less than this waits to be packed while gatherRecords have no answer yet
	gatherRecords = 2
	bigPiece      = 256 << 10 // a piece from this size on is a record of its own, and is not copied

	commitPieces = 2048    // in one Commit
	commitBytes  = 8 << 20 // start a Commit, see pacing.bytes: at a high rate, a delay would tie up the write buffer
	commitsMax   = 2       // Commits under way: the leader works on one while the reply to the other is on its way

	idsLow = 16  // request more chunk numbers when so few are left
	idsMax = 512 // keep so many numbers whose servers do not fit now

	tick        = 100 * time.Millisecond // between checks of what is timed
	fullPause   = time.Second            // until the appender tries a layout without room again
	fullAside   = 10 * time.Second       // until it tries a full server again, while enough servers have room
	fullRetry   = time.Minute            // until a chunk without such a server is replaced, while a program writes on and on
	chunkIdle   = 30 * time.Second       // seal an open chunk after this time without a write
	sealAfter   = time.Second            // a finished chunk's seal waits so long for a Commit to go with
	sealTimeout = time.Second            // for sending a seal to the chunk servers
)

// ErrClosed is the failure of pieces that were not committed before Close.
var ErrClosed = errors.New("append: closed")

// ErrExpired is the error of Masters.Commit when the session has ended.
var ErrExpired = errors.New("the session has expired")

// ErrGone is the failure of pieces whose file has no name, and is not open for the masters.
var ErrGone = fmt.Errorf("the file has been removed: %w", dfs.EIO)

// Masters is what an appender needs from its session. All methods may be called at once, and block
// until ctx ends.
type Masters interface {
	// ChunkIDs returns unused chunk numbers [from, to) for the session that it names.
	ChunkIDs(ctx context.Context) (session dfs.SessionID, from, to uint64, err error)
	// Report reports to the leader that a server does not answer, and waits for the decision: whether
	// the server is up, and the epoch of the map that says so.
	Report(ctx context.Context, server dfs.NodeID, reason string) (up bool, epoch dfs.Epoch, err error)
	// Refresh fetches the cluster map and passes it to SetMap before it returns.
	Refresh(ctx context.Context) error
	// Commit makes written bytes part of files. It takes effect once, however often it is sent. The
	// error is ErrExpired, a verdict, or that of ctx.
	Commit(ctx context.Context, batch *Batch) (Result, error)
}

// Batch is one Commit.
type Batch struct {
	Session dfs.SessionID
	Files   []FileCommit
	Chunks  []ChunkCommit
	Lazy    bool // all pieces were acknowledged, and no caller waits for the Commit
}

// FileCommit is one file's part of a Batch.
type FileCommit struct {
	Ino      dfs.Ino
	Extents  []dfs.Extent // in the order in which they were written
	SizeMin  uint64
	Mtime    dfs.Time // of the last write; zero: a program has set it since
	Ctime    dfs.Time // of the last write, if that was made under a lease
	KillSuid bool
	Seq      uint64 // of the last piece, see dfs.Intent; 0: later pieces will not be acknowledged early
	Prev     uint64 // the same, of the piece before the first

	Move bool         // the bytes are those of Was
	Was  []dfs.Extent // where they are now
}

// ChunkCommit is one chunk's part of a Batch.
type ChunkCommit struct {
	Chunk     dfs.ChunkID
	Committed uint32       // bytes of each fragment file that are on disk
	Servers   []dfs.NodeID // by position: the server that has them; 0: none
	Sealed    bool
}

// Result is the leader's reply to a Batch.
type Result struct {
	Stale bool                  // the leader has refused the whole Batch: write again in new chunks
	Attr  *dfs.Attr             // of the file, if there was one only; nil then says that the file is gone
	Attrs map[dfs.Ino]*dfs.Attr // of the files, if there were many; the leader may leave some out
}

// Owner learns what has become of a file's pieces. Its methods are called one at a time for each
// file, before Wait returns.
type Owner interface {
	// Committed says that the oldest pieces are part of the file now, at extents. attr is the file
	// after that; nil if the leader has not sent it.
	Committed(pieces []*Piece, extents []dfs.Extent, attr *dfs.Attr)
	// Failed says that the oldest pieces will never be committed.
	Failed(pieces []*Piece, err error)
}

// Piece is a run of bytes of one file. From Submit until the Owner has learnt what has become of
// it, the appender owns the piece and one hold of its Buffer.
type Piece struct {
	Off      int64
	Data     []byte // in Buffer; 1 byte to dfs.RecordBytes; never changes again
	Buffer   *Buffer
	Layout   dfs.Layout
	Mtime    dfs.Time // of the last write in it; zero: a program has set it since
	Ctime    dfs.Time // of the last write in it, if that was made under a lease
	KillSuid bool     // the write takes set-id bits away
	More     bool     // the owner is about to submit the next piece
	Area     dfs.Ino  // of the file; no record has bytes of two areas, because a mount may read one of them only

	// Was says where the bytes are now, if the piece only brings them to another place. If the file
	// has other bytes there when the piece is committed, nothing changes.
	Was []dfs.Extent
	// Spare is how many fragments it must get beyond those that a read needs. Wait fails with redundancy.ErrLess otherwise.
	Spare int

	file  *File
	lane  *lane
	seq   uint64
	state pieceState // +checklocks:file.a.mu
	rec   *record    // in states sent, ready and committing
	start int        // in the record's payload

	// The leader may have carried out a Commit of it, whose reply is lost. So the next Commit has
	// this file alone, and its reply says what the file is then.
	outcomeUnknown bool // guarded by file.a.mu

	// Its place in the intents, see intent.go. Guarded by file.a.mu.
	stamp, prev uint64   // dfs.Intent's Seq and Prev
	hasIntent   bool     // the record has an intent of it
	acked       bool     // an fsync has reported it as durable
	owed        []*chunk // chunks that it was in when it was acknowledged, if it is written again
}

type pieceState uint8

const (
	queued     pieceState = iota // waits for a record
	sent                         // in a record without an answer
	ready                        // on disk at all servers
	committing                   // in a Batch
	doomed                       // will fail, with those before it
	discarded                    // the owner is learning that it has failed
)

// File is the pieces of one file, in order.
type File struct {
	a     *Appender
	ino   dfs.Ino
	owner Owner

	disk activity.Busy // the disks of chunk servers, with records of the file

	pieces  []*Piece  // +checklocks:a.mu — not yet committed
	next    uint64    // +checklocks:a.mu — sequence of the next piece, from 1
	done    uint64    // +checklocks:a.mu — pieces up to this are committed or have failed
	changed wait.News // done grows, a Commit has ended or the layout is full
	stream  stream    // guarded by a.mu
	listed  bool      // +checklocks:a.mu — in a.ready

	tracked bool          // +checklocks:a.mu — its records carry intents
	stamp   uint64        // +checklocks:a.mu — of the piece submitted last
	mark    uint64        // +checklocks:a.mu — stamp of the last piece that the leader has committed; 0: it has none
	marked  dfs.SessionID // +checklocks:a.mu — the session of mark
	awaited []uint64      // +checklocks:a.mu — for each caller that waits for a commit, its last piece
	paused  int           // +checklocks:a.mu — callers that let no Commit of it begin
	doomed  uint64        // +checklocks:a.mu — pieces up to this fail
	doom    error         // +checklocks:a.mu — with this
	failing bool          // +checklocks:a.mu — the owner is learning that pieces have failed

	unwanted uint64 // +checklocks:a.mu — pieces up to this do not wait for room
	discard  error  // +checklocks:a.mu — they fail with this
}

// Config is what an appender works with.
type Config struct {
	Masters Masters
	Pool    *rpc.Pool
	Logger  *slog.Logger
	Host    string // this machine's name in the cluster

	// Skipped tells the leader that a slow server gets no new chunks for a time. It may be nil.
	Skipped func(context.Context, dfs.NodeID, time.Duration)

	// Crowded is for many callers near the servers that each wait for a few bytes. They share fewer, larger records and
	// Commits. That costs a caller up to a round trip, and saves the servers syncs.
	Crowded bool
}

// Appender writes for one session after another. It is safe for concurrent use.
type Appender struct {
	cautious atomic.Bool

	cfg    Config
	ctx    context.Context // ends at Close
	cancel context.CancelFunc
	wg     wait.Group

	key uint64 // of all appends; a chunk server wants it before it seals a chunk for a client

	kick   wait.Kick // wakes pumpLoop
	commit wait.Kick // wakes commitLoop
	timed  wait.Kick // wakes tickLoop

	commitTurn chan struct{} // has an element during a Commit for which the next one waits

	mu       sync.Mutex
	closed   bool
	session  dfs.SessionID   // of ids and chunks
	cluster  *dfs.ClusterMap // nil before the first
	mapNews  wait.News       // cluster changes
	ids      []uint64        // chunk numbers, oldest first
	granting bool            // a request for more is under way
	queues   map[dfs.Layout]*layoutQueue
	lanes    []*lane            // of all queues
	disks    map[dfs.NodeID]int // of the servers that have answered
	chains   chains
	links    map[linkKey]*link
	suspects map[dfs.NodeID]*suspect
	full     map[dfs.NodeID]time.Time // servers without room, until then
	retried  map[dfs.NodeID]time.Time // see retryEarly
	paces    map[dfs.NodeID]*pace     // of servers that are slower than the rest
	closing  []*chunk                 // finished chunks that the masters have not sealed yet
	files    map[*File]struct{}       // that have pieces
	ready    []*File                  // whose first piece is ready
	stale    int                      // Batches refused as stale since the last success
	stamps   uint64                   // counts pieces
	alone    int                      // so many Commits have one file each, to find the file that is refused
	pacing   pacing
	stats    Stats

	gathering bool // a Push follows in a moment
}

// Stats counts what an appender did.
type Stats struct {
	Records     uint64 // appended, each to all servers of its chunk
	Bytes       uint64 // payload of them
	Sent        uint64 // payload that the client has sent for them, with copies and parity
	Pieces      uint64 // committed
	Commits     uint64
	Early       uint64 // waits for durable bytes that ended before the Commit
	Rewritten   uint64 // pieces that had to be written again
	ServerFails uint64 // streams that broke or stalled
	ServerSlow  uint64 // times that a server was left out because it was slow
	Links       uint64 // streams that were opened to servers
	Lanes       uint64 // opened beside the first of a layout

	AppendTime time.Duration // sum of the times from a record's sending to its last answer
	CommitTime time.Duration // of all Commits
}

// New starts an appender. It needs a session (Reset) and a map (SetMap) to work.
func New(cfg Config) *Appender {
	ctx, cancel := context.WithCancel(context.Background())
	a := &Appender{
		cfg: cfg, ctx: ctx, cancel: cancel, key: rand.Uint64() | 1,
		kick: wait.NewKick(), commit: wait.NewKick(), timed: wait.NewKick(), commitTurn: make(chan struct{}, 1),
		queues: map[dfs.Layout]*layoutQueue{}, links: map[linkKey]*link{},
		files: map[*File]struct{}{}, suspects: map[dfs.NodeID]*suspect{}, full: map[dfs.NodeID]time.Time{},
		disks: map[dfs.NodeID]int{}, paces: map[dfs.NodeID]*pace{}, retried: map[dfs.NodeID]time.Time{},
	}
	a.wg.Go(a.pumpLoop)
	for range commitsMax {
		a.wg.Go(a.commitLoop)
	}
	a.wg.Go(a.tickLoop)
	return a
}

// Close stops the appender. Pieces that are not committed fail with ErrClosed: wait for them
// before.
func (a *Appender) Close() error {
	a.mu.Lock()
	if a.closed {
		a.mu.Unlock()
		return nil
	}
	a.closed = true
	links := a.links
	a.links = map[linkKey]*link{}
	a.mu.Unlock()
	a.cancel()
	for _, l := range links {
		l.fail(ErrClosed)
	}
	a.wg.Wait()
	return nil
}

// Seal seals the open chunks on the chunk servers. The masters seal them when the
// session is closed, which follows.
func (a *Appender) Seal() {
	a.mu.Lock()
	chunks := slices.Clone(a.closing)
	for _, l := range a.lanes {
		if l.chunk != nil {
			chunks = append(chunks, l.chunk)
			l.chunk = nil
		}
	}
	a.closing = nil
	a.mu.Unlock()
	var wg sync.WaitGroup
	for _, c := range chunks {
		wg.Go(func() { a.sendSeal(c) })
	}
	wg.Wait()
}

// Empty reports whether no piece is left.
func (a *Appender) Empty() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.files) == 0
}

// Stats returns what the appender has done so far.
func (a *Appender) Stats() Stats {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.stats
}

// NewFile returns an empty queue for one file.
func (a *Appender) NewFile(ino dfs.Ino, owner Owner) *File {
	return &File{a: a, ino: ino, owner: owner, next: 1}
}

// Submit queues pieces behind earlier ones, and returns the sequence of the last one, for Wait.
// Call Push or PushSoon afterwards, when you hold no lock.
func (f *File) Submit(pieces ...*Piece) uint64 {
	a := f.a
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(pieces) > 0 {
		a.files[f] = struct{}{}
	}
	for _, p := range pieces {
		a.stamps++
		p.file, p.seq, p.state, p.stamp, p.prev = f, f.next, queued, a.stamps, f.stamp
		f.next++
		f.stamp = p.stamp
		f.pieces = append(f.pieces, p)
		l := a.laneLocked(p)
		p.lane = l
		l.queue = append(l.queue, p)
		l.queuedBytes += len(p.Data)
	}
	return f.next - 1
}

// DiskTime returns how long the disks of chunk servers have worked on records of the file so far.
func (f *File) DiskTime() time.Duration { return f.disk.Total() }

// Last returns the sequence of the last piece, 0 if there was none.
func (f *File) Last() uint64 {
	f.a.mu.Lock()
	defer f.a.mu.Unlock()
	return f.next - 1
}

// Wait waits until all pieces up to seq are committed, or have failed and the Owner knows. ENOSPC:
// the servers have no room now, and the appender keeps the pieces and tries again.
func (f *File) Wait(ctx context.Context, seq uint64) error {
	defer f.hasten(seq)()
	_, err := f.wait(ctx, seq, false)
	return err
}

// Done reports whether Wait would succeed at once.
func (f *File) Done(seq uint64) bool {
	f.a.mu.Lock()
	defer f.a.mu.Unlock()
	return f.done >= seq
}

// wait is Wait. With early, it also ends when the pieces can be acknowledged before they are
// committed, and then reports true.
func (f *File) wait(ctx context.Context, seq uint64, early bool) (durable bool, err error) {
	a := f.a
	for {
		a.mu.Lock()
		if f.done >= seq {
			a.mu.Unlock()
			return false, nil
		}
		if early && a.durableLocked(f, seq) {
			a.mu.Unlock()
			return true, nil
		}
		if early && f.writtenLocked(seq) {
			a.commit.Wake() // it is durable only once it is committed
		}
		if a.closed {
			a.mu.Unlock()
			return false, ErrClosed
		}
		if l := a.queues[f.pieces[0].Layout]; f.pieces[0].state == queued && time.Now().Before(l.fullUntil) {
			err := l.refusal
			a.mu.Unlock()
			return false, err
		}
		changed := f.changed.Next()
		a.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return false, fmt.Errorf("writing back inode %d: %s: %w", f.ino, a.trouble(), context.Cause(ctx))
		case <-a.ctx.Done():
			return false, ErrClosed
		}
	}
}

// Discard drops the pieces that are not in a record yet, and the others if they then find no room.
// The Owner learns that they have failed with err.
func (f *File) Discard(err error) {
	f.a.mu.Lock()
	f.unwanted, f.discard = f.next-1, err
	report := f.discardLocked()
	f.a.mu.Unlock()
	if report != nil {
		report()
	}
}

// discardLocked takes the file's first pieces off the queue, if they are unwanted. Unless report is nil, call it without the lock.
//
// +checklocks:f.a.mu
func (f *File) discardLocked() (report func()) {
	n := 0
	for n < len(f.pieces) && f.pieces[n].state == queued && f.pieces[n].seq <= f.unwanted {
		n++
	}
	if n == 0 {
		return nil
	}
	if n < len(f.pieces) && f.pieces[n].seq <= f.unwanted { // it is in another chunk, and must not be committed behind a gap
		f.doomLocked(f.unwanted, f.discard)
		return nil
	}
	gone, err := slices.Clone(f.pieces[:n]), f.discard
	for _, p := range gone {
		p.lane.drop(p)
		p.releaseOwed()
		p.state = discarded
	}
	return func() { f.a.finish(f, gone, func() { f.owner.Failed(gone, err) }) }
}

// finish calls notify, which reports the file's first pieces to their owner, and then drops them.
func (a *Appender) finish(f *File, pieces []*Piece, notify func()) {
	notify()
	a.mu.Lock()
	f.pieces = f.pieces[len(pieces):]
	if len(f.pieces) == 0 {
		f.pieces = nil
		delete(a.files, f)
	}
	f.done = pieces[len(pieces)-1].seq
	f.changed.Wake()
	a.readyLocked(f)
	a.failLocked(f)
	a.mu.Unlock()
	for _, p := range pieces {
		p.rec = nil
		p.Buffer.Drop()
	}
}

// readyLocked queues f for the next Commit if its first piece is on disk.
//
// +checklocks:a.mu
func (a *Appender) readyLocked(f *File) {
	if len(f.pieces) == 0 || f.pieces[0].state != ready {
		return
	}
	if !f.listed {
		f.listed = true
		a.ready = append(a.ready, f)
	}
	a.dueLocked(f)
}

// Full reports whether the servers of a layout had no room a moment ago.
func (a *Appender) Full(l dfs.Layout) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	ln := a.queues[l]
	return ln != nil && time.Now().Before(ln.fullUntil)
}

// trouble says why pieces are waiting, for a log.
func (a *Appender) trouble() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, l := range a.lanes {
		if l.trouble != "" && len(l.queue) > 0 {
			return l.trouble
		}
	}
	for id, s := range a.suspects {
		if s.reporting {
			return fmt.Sprintf("chunk server %s does not answer", id)
		}
	}
	return "no answer yet"
}

// SetMap sets the cluster map, unless it has a newer one.
func (a *Appender) SetMap(m *dfs.ClusterMap) {
	a.mu.Lock()
	if a.cluster != nil && m.Epoch <= a.cluster.Epoch {
		a.mu.Unlock()
		return
	}
	a.cluster = m
	a.mapNews.Wake()
	for _, l := range a.lanes {
		l.failures, l.retryAt = 0, time.Time{}
		if l.chunk != nil {
			a.refitLocked(l.chunk)
		}
	}
	var away []*link
	for id, l := range a.links {
		if s := m.Server(id.server); s == nil || s.State != dfs.ServerUp && s.State != dfs.ServerDrain || s.Addr != l.addr {
			away = append(away, l)
			delete(a.links, id)
		}
	}
	a.mu.Unlock()
	for _, l := range away {
		l.fail(errAway)
	}
	a.kick.Wake()
}

// Reset begins to write for another session. Pieces that the last one has not committed are written
// again.
func (a *Appender) Reset(session dfs.SessionID) {
	a.mu.Lock()
	if a.session == session {
		a.mu.Unlock()
		return
	}
	a.session, a.ids = session, nil
	for _, c := range a.closing {
		a.breakLocked(c)
	}
	a.closing = nil // the masters have sealed them with their session
	for _, l := range a.lanes {
		if l.chunk != nil {
			a.breakLocked(l.chunk)
		}
		l.fullUntil, l.retryAt, l.failures = time.Time{}, time.Time{}, 0
	}
	for _, f := range a.ready {
		f.listed = false
	}
	a.ready = nil
	for f := range a.files {
		var again []*Piece
		for _, p := range f.pieces {
			if p.state == ready {
				again = append(again, p)
			}
		}
		a.requeueLocked(again)
	}
	a.mu.Unlock()
	a.kick.Wake()
}

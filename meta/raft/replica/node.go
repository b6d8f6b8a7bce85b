package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/internal/base/longmutex"
	"dfs/internal/clock"
	"dfs/internal/disk"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/feed"
	"dfs/meta/store"
)

// Times are in ticks, except for the tick itself. A follower without a message for one to two election timeouts
// becomes a candidate.
const (
	DefaultTick    = 50 * time.Millisecond
	electionTicks  = 16
	heartbeatTicks = 2
)

// Bounds.
const (
	queueMax          = 4096     // proposals, and messages, that wait for raft's goroutine
	batchCommandsMax  = 1024     // commands in one entry
	batchBytesMax     = 4 << 20  // approximate bytes of commands in one entry
	messageBytesMax   = 1 << 20  // entries in one message
	inflightMax       = 256      // unanswered messages to one follower
	inflightBytesMax  = 16 << 20 // and their bytes: raft's goroutine may have to read them from the backlog at once
	applyBytesMax     = 4 << 20  // bytes of entries handed to the applier at once
	applyQueueMax     = 16       // such hand-overs that wait
	uncommittedMax    = 64 << 20 // bytes of proposals under way; more are refused as busy
	compactBytes      = 64 << 20 // bytes of entries applied between two compactions
	compactEntriesMax = 200_000  // entries applied between two compactions
	heardMax          = 256      // remembered senders of messages
	keepEntries       = 5_000    // entries kept for followers that lag a little
	keepBytes         = 32 << 20 // and their bytes, because they are in memory too
	holdBytes         = 96 << 20 // bytes of entries kept for a follower that gets a snapshot
)

// Message is a message of Raft between masters. A transport only carries it.
type Message = raftpb.Message

// IsSnapshot reports whether a message belongs to the files of a checkpoint.
func IsSnapshot(m *Message) bool { return m.GetType() == raftpb.MsgSnap }

// Transport carries messages to other masters. Send must not block, and drops what it cannot take. Messages to one
// node keep their order.
type Transport interface {
	Send(messages []*Message)
	// SendSnapshot carries a message for which IsSnapshot holds, with the files in the folder dir, to the
	// Node.ReceiveSnapshot of another master.
	SendSnapshot(ctx context.Context, message *Message, dir string) error
}

// Config configures a node.
type Config struct {
	ID           dfs.NodeID
	Dir          string        // a folder of the node's own
	FS           disk.FS       // nil: the operating system's
	LogFS        disk.FS       // FS for the log, so that the caller can measure it; nil: FS
	Bootstrap    bool          // make a new group with this node as its only voter; fails if there is one in Dir
	Transport    Transport     // nil: a group of one
	Logger       *slog.Logger  // nil: none
	Tick         time.Duration // 0: DefaultTick
	Level        uint32        // format level that the program understands; 0: meta.Level
	Clock        clock.Clock   // of read leases; nil: the machine's
	SegmentBytes int64         // of the log's files; 0: SegmentBytes
	Reserve      uint64        // bytes of the disk that the backlog leaves free; 0: 1 GiB
	CacheBytes   int64         // of the rows; 0: store.CacheBytes
	FeedBytes    int           // of the latest events; 0: feed.DefaultBytes

	// Committed is called for each Commit that this node applies, and must not wait; may be nil.
	Committed func(*meta.Commit)

	apply func(meta.Table, meta.Command) (meta.Reply, error) // nil: that of the memo; tests have their own
}

// These errors are failures: the caller may send the request again under the same name.
var (
	ErrStopped = errors.New("this master has stopped")
	ErrBusy    = errors.New("this master has too many changes under way: try again")
	// ErrUnknown says that this master lost leadership before it knew the outcome.
	ErrUnknown = errors.New("leadership was lost meanwhile: it is not known whether the change was made")
	ErrExists  = errors.New("holds the data of a cluster already")
)

// NotLeaderError names the leader, if one is known.
type NotLeaderError struct{ Leader dfs.NodeID }

func (e *NotLeaderError) Error() string {
	if e.Leader == 0 {
		return "no master leads now"
	}
	return fmt.Sprintf("master %v leads", e.Leader)
}

// Node is the replica on one master. It is safe for concurrent use.
type Node struct {
	cfg       Config
	logger    *slog.Logger
	store     *store.Store
	raft      *raft.RawNode    // of the goroutine run
	storage   *storage         // of the goroutine run
	heard     map[uint64]int64 // of the goroutine run: the time, by Config.Clock, of each member's last message
	stamped   stamp            // of the goroutine run
	forkedAt  uint64           // of the goroutine run: the commit index when a leader contradicted it; 0: none has
	quiet     bool             // of the goroutine run: only proposals and acknowledgements have come since the last Ready
	proposals chan *proposal
	received  *inbox
	control   chan func()
	applies   chan applyJob
	ctx       context.Context
	cancel    context.CancelFunc
	wg        wait.Group
	voteAfter int64 // by Config.Clock; the node gives no vote before

	reads     readIndexes
	lease     atomic.Pointer[lease]
	status    atomic.Pointer[Status]
	applied   waterline
	level     atomic.Uint32 // of the rows
	raised    bool          // of the applier: the level changes within a batch
	memo      meta.Memo     // of the applier
	notes     meta.Notes    // of the applier
	events    *feed.Log
	incoming  chan struct{} // held while a snapshot is received
	compactAt compaction
	marks     marks
	trashed   atomic.Pointer[dfs.Use] // see TrashGrowth; only the applier writes it

	// use is held shared by users of the store outside the node's own goroutines, and exclusively to close the
	// store.
	use    longmutex.RWMutex
	closed bool

	followMu  sync.Mutex
	followers map[*Follower]struct{}

	mu       sync.Mutex
	waiting  map[uint64][]*proposal // by id of the batch
	changed  wait.News              // Status has changed
	failure  error                  // why the node has stopped
	sendings map[uint64]uint64      // indexes of snapshots under way, by receiver
	resends  map[uint64]resend
}

// Start opens the node's state, and takes part in the group. A node without state waits until a leader adds it,
// unless it bootstraps a group.
func Start(cfg Config) (*Node, error) {
	if cfg.FS == nil {
		cfg.FS = disk.OS()
	}
	if cfg.Clock == nil {
		cfg.Clock = clock.Boot
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Tick == 0 {
		cfg.Tick = DefaultTick
	}
	if cfg.SegmentBytes == 0 {
		cfg.SegmentBytes = SegmentBytes
	}
	if cfg.Level == 0 {
		cfg.Level = meta.Level
	}
	if cfg.ID == 0 {
		return nil, errors.New("a master needs an id that is not 0")
	}
	// A process that was killed while it sent checkpoints has left them, with the space that they take.
	if err := disk.RemoveAll(cfg.FS, filepath.Join(cfg.Dir, outgoingDir)); err != nil {
		return nil, err
	}
	// The store cannot open without writing. On a disk without a free byte, it needs the space of these segments.
	if err := removeFreeSegments(cfg.FS, filepath.Join(cfg.Dir, "raft")); err != nil {
		return nil, err
	}
	rows, err := store.OpenCached(cfg.FS, filepath.Join(cfg.Dir, RowsDir), cfg.Logger, cfg.CacheBytes)
	if err != nil {
		return nil, err
	}
	n := &Node{
		cfg: cfg, logger: cfg.Logger, store: rows, events: feed.NewLog(cmp.Or(cfg.FeedBytes, feed.DefaultBytes)),
		proposals: make(chan *proposal, queueMax), received: newInbox(),
		control: make(chan func()), incoming: make(chan struct{}, 1), applies: make(chan applyJob, applyQueueMax),
		heard: map[uint64]int64{}, waiting: map[uint64][]*proposal{}, sendings: map[uint64]uint64{}, resends: map[uint64]resend{},
		marks: marks{readers: make(chan func(meta.Reader, store.Position))},
	}
	if err := n.open(); err != nil {
		return nil, errors.Join(err, rows.Close())
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.wg.Go(n.run)
	n.wg.Go(n.applier)
	n.wg.Go(n.watchRows)
	return n, nil
}

// watchRows stops the node when its rows can no longer be read from the disk.
func (n *Node) watchRows() {
	select {
	case err := <-n.store.Damaged():
		n.fail(err)
	case <-n.ctx.Done():
	}
}

// open brings store, log and raft together.
func (n *Node) open() error {
	if err := n.readLevel(); err != nil {
		return fmt.Errorf("%s: %w", n.cfg.Dir, err)
	}
	p := n.store.Position()
	if n.cfg.Bootstrap {
		if p.Index != 0 {
			return fmt.Errorf("%s %w: start without --bootstrap", n.cfg.Dir, ErrExists)
		}
		// Rows may be missing while there is a log. Then the node had a group before.
		used, err := hasLog(n.cfg.FS, filepath.Join(n.cfg.Dir, "raft"))
		if err != nil {
			return err
		}
		if used {
			return fmt.Errorf("%s %w: it has a raft log, and the rows are missing", n.cfg.Dir, ErrExists)
		}
		if p, err = n.bootstrap(); err != nil {
			return err
		}
	}
	s, err := openStorage(cmp.Or(n.cfg.LogFS, n.cfg.FS), filepath.Join(n.cfg.Dir, "raft"), n.cfg.SegmentBytes, p)
	if err != nil {
		return err
	}
	if n.storage = s; s.wal.mended {
		n.logger.Warn("the last record of the raft log was torn or damaged, and is restored from its second copy")
	}
	n.loadForked()
	n.events.Restart(p.Index)
	n.applied.set(p.Index)
	n.raft, err = raft.NewRawNode(&raft.Config{
		ID: uint64(n.cfg.ID), ElectionTick: electionTicks, HeartbeatTick: heartbeatTicks,
		Storage: s, Applied: p.Index,
		MaxSizePerMsg: messageBytesMax, MaxCommittedSizePerReady: applyBytesMax, MaxUncommittedEntriesSize: uncommittedMax,
		MaxInflightMsgs: inflightMax, MaxInflightBytes: inflightBytesMax, CheckQuorum: true, PreVote: true, ReadOnlyOption: raft.ReadOnlySafe,
		DisableProposalForwarding: true, StepDownOnRemoval: true, Logger: raftLogger{n.logger},
	})
	if err != nil {
		return errors.Join(err, s.wal.close())
	}
	if !n.cfg.Bootstrap {
		n.voteAfter = n.cfg.Clock() + int64(electionTicks*n.cfg.Tick)
	}
	n.publish(n.raft.BasicStatus().SoftState)
	if n.cfg.Bootstrap || n.alone() {
		// This node is the only voter, so it need not wait for an election.
		return n.raft.Campaign()
	}
	return nil
}

// RowsDir is the folder of the rows in a node's folder.
const RowsDir = "meta"

// First returns the position of the first rows of a group, with id as its only voter and without a log. Its terms
// are greater than term.
func First(id dfs.NodeID, term uint64) (store.Position, error) {
	conf, err := proto.Marshal(&raftpb.ConfState{Voters: []uint64{uint64(id)}})
	return store.Position{Index: 1, Term: term, ConfState: conf}, err
}

// bootstrap makes the store of a group with this node as its only voter.
func (n *Node) bootstrap() (store.Position, error) {
	p, err := First(n.cfg.ID, 1)
	if err != nil {
		return store.Position{}, err
	}
	if err := n.store.Commit(n.store.Batch(), p); err != nil {
		return store.Position{}, err
	}
	return p, n.store.Flush()
}

// alone reports whether this node is the only voter.
func (n *Node) alone() bool {
	voters := n.raft.Status().Config.Voters.IDs()
	_, me := voters[uint64(n.cfg.ID)]
	return me && len(voters) == 1
}

// Close stops the node, and waits for all its goroutines.
func (n *Node) Close() error { return n.end(n.store.Close) }

// end stops everything, and closes the store after its last reader.
func (n *Node) end(closeStore func() error) error {
	n.cancel()
	n.store.GiveUp() // goroutines and callers may wait for space on the disk
	n.wg.Wait()
	n.failWaiting(ErrStopped)
	n.use.Lock()
	defer n.use.Unlock()
	if n.closed {
		return nil
	}
	n.closed = true
	return errors.Join(n.storage.wal.close(), closeStore())
}

// using calls fn while the store is open.
func (n *Node) using(fn func() error) error {
	n.use.RLock()
	defer n.use.RUnlock()
	if n.closed {
		return ErrStopped
	}
	return fn()
}

// Abandon stops the node as a crash would: it syncs nothing more. For tests.
func (n *Node) Abandon() error { return n.end(n.store.Abandon) }

// Done is closed when the node has stopped. Err then says why.
func (n *Node) Done() <-chan struct{} { return n.ctx.Done() }

// Err returns why the node has stopped by itself; nil while it works, and after Close.
func (n *Node) Err() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.failure
}

// fail stops the node, because its disk or its state cannot be trusted any more.
func (n *Node) fail(err error) {
	n.mu.Lock()
	if n.failure == nil && n.ctx.Err() == nil {
		n.failure = err
		n.logger.Error("this master has to stop", "err", err)
	}
	n.mu.Unlock()
	n.cancel()
	n.failWaiting(ErrStopped)
}

// run owns raft and the log.
func (n *Node) run() {
	ticker := time.NewTicker(n.cfg.Tick)
	defer ticker.Stop()
	for n.ctx.Err() == nil {
		if err := n.handleReady(); err != nil {
			n.fail(err)
			return
		}
		// Each proposal costs a sync. The handover that cures a slow disk must not queue behind them.
		select {
		case fn := <-n.control:
			n.quiet = false
			fn()
			continue
		default:
		}
		n.quiet = true
		select {
		case <-n.ctx.Done():
		case <-ticker.C:
			n.quiet = false
			n.raft.Tick()
			n.askLease()
			n.trimBacklog()
		case m := <-n.received.messages:
			n.step(n.received.taken(m))
			n.stepMore()
		case p := <-n.proposals:
			n.propose(p)
		case fn := <-n.control:
			n.quiet = false
			fn()
		case <-n.reads.wake():
			n.askReads()
		}
	}
}

// stepMore takes the messages that wait already, so that one sync covers them all.
func (n *Node) stepMore() {
	for range queueMax {
		select {
		case m := <-n.received.messages:
			n.step(n.received.taken(m))
		default:
			return
		}
	}
}

func (n *Node) step(m *raftpb.Message) {
	if !n.fitFor(m) || n.wouldOverwrite(m) {
		return
	}
	if m.GetType() != raftpb.MsgAppResp {
		n.quiet = false
	}
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote:
		if n.cfg.Clock() < n.voteAfter {
			return // this node may have confirmed a read lease before it was restarted
		}
	case raftpb.MsgTransferLeader:
		// A follower asks for leadership, and raft forwards that. The election that follows ignores read leases,
		// and this leader would continue to use its own: see Transfer.
		return
	}
	// A member that looks for votes does not hear the leader, for instance because the leader has yet to accept its new address.
	if _, known := n.heard[m.GetFrom()]; (known || len(n.heard) < heardMax) && m.GetType() != raftpb.MsgPreVote {
		n.heard[m.GetFrom()] = n.cfg.Clock()
	}
	if err := n.raft.Step(m); err != nil && !errors.Is(err, raft.ErrProposalDropped) {
		n.logger.Debug("raft refused a message", "type", m.GetType(), "from", dfs.NodeID(m.GetFrom()), "err", err)
	}
}

// handleReady carries out what raft asks for, until it asks for nothing more.
func (n *Node) handleReady() error {
	for n.raft.HasReady() {
		rd := n.raft.Ready()
		if rd.SoftState != nil {
			n.publish(*rd.SoftState)
		}
		// The leader sends its entries while it writes them (Raft thesis, 10.2.1). All other messages say that
		// something is on disk, so they wait for the write.
		early, late := split(rd.Messages, n.Status().Leading)
		n.send(n.worthwhile(early, rd.CommittedEntries))
		if !raft.IsEmptySnap(rd.Snapshot) {
			if installed, err := n.install(rd); err != nil || !installed {
				return err
			}
		}
		if len(rd.Entries) > 0 || !raft.IsEmptyHardState(rd.HardState) {
			if err := n.storage.save(rd.HardState, rd.Entries, rd.MustSync); err != nil {
				return err
			}
		}
		n.send(late)
		n.answerReads(rd.ReadStates)
		if len(rd.CommittedEntries) > 0 {
			confs, err := n.applyConfChanges(rd.CommittedEntries)
			if err != nil {
				return err
			}
			if !n.hand(applyJob{entries: rd.CommittedEntries, confs: confs}) {
				return nil
			}
		}
		n.raft.Advance(rd)
	}
	return nil
}

// hand gives the applier a job. It returns false when the node stops.
func (n *Node) hand(job applyJob) bool {
	select {
	case n.applies <- job:
		return true
	case <-n.ctx.Done():
		return false
	}
}

func split(messages []*raftpb.Message, leading bool) (early, late []*raftpb.Message) {
	if !leading {
		return nil, messages
	}
	for _, m := range messages {
		switch m.GetType() {
		case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
			early = append(early, m)
		default:
			late = append(late, m)
		}
	}
	return early, late
}

// worthwhile leaves out messages that only send a follower a higher commit index. The next entries or heartbeat
// say the same, and proposers wait at the leader. That saves half of all messages when changes come one by one.
//
// Two kinds without entries are sent. One may find out what a follower has. The other announces a change of the
// membership: a removed node hears nothing later, and the next election may need an added one.
func (n *Node) worthwhile(messages []*raftpb.Message, committed []*raftpb.Entry) []*raftpb.Message {
	change := func(e *raftpb.Entry) bool { return e.GetType() != raftpb.EntryNormal }
	if !n.quiet || slices.ContainsFunc(committed, change) {
		return messages
	}
	kept := messages[:0]
	for _, m := range messages {
		if m.GetType() != raftpb.MsgApp || len(m.Entries) > 0 || !n.replicates(m.GetTo()) {
			kept = append(kept, m)
		}
	}
	return kept
}

// replicates reports whether a follower takes entries as they come, so that raft need not find out what it has.
func (n *Node) replicates(id uint64) (yes bool) {
	n.raft.WithProgress(func(other uint64, _ raft.ProgressType, p tracker.Progress) {
		yes = yes || other == id && p.State == tracker.StateReplicate
	})
	return yes
}

// send hands messages to the transport; snapshots go their own way.
func (n *Node) send(messages []*raftpb.Message) {
	if n.cfg.Transport == nil || len(messages) == 0 {
		return
	}
	plain := messages[:0:0]
	for _, m := range messages {
		if m.GetType() == raftpb.MsgSnap {
			n.sendSnapshot(m)
		} else {
			plain = append(plain, m)
		}
	}
	if len(plain) > 0 {
		n.cfg.Transport.Send(plain)
	}
}

// Step takes a message from another master. It drops the message when too many wait, and raft sends it again.
func (n *Node) Step(m *raftpb.Message) {
	if raft.IsLocalMsg(m.GetType()) {
		return // only raft itself makes these
	}
	n.received.put(m)
}

// Unreachable notes that messages to a node were lost.
func (n *Node) Unreachable(id dfs.NodeID) {
	n.later(func() {
		n.raft.ReportUnreachable(uint64(id))
		delete(n.heard, uint64(id)) // until its next message
	})
}

// later has raft's goroutine run fn. fn is lost when the node stops.
func (n *Node) later(fn func()) {
	select {
	case n.control <- fn:
	case <-n.ctx.Done():
	}
}

// do has raft's goroutine run fn, and waits for it.
func (n *Node) do(ctx context.Context, fn func()) error {
	done := make(chan struct{})
	select {
	case n.control <- func() { defer close(done); fn() }:
	case <-ctx.Done():
		return ctx.Err()
	case <-n.ctx.Done():
		return ErrStopped
	}
	<-done // raft's goroutine finishes each function that it has begun
	return nil
}

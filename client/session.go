package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/client/journal"
	"dfs/internal/nonce"
	"dfs/internal/throttle"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

// Bounds of a session.
const (
	pendingMax  = 16 << 10 // changes without a reply; the masters keep the replies to 65536
	inodesLow   = 12       // request more inode numbers when so many of the first grant are left
	inodesShare = 4        // request more when this part of a later grant is left
	ttlMin      = 100 * time.Millisecond
	beatPause   = 200 * time.Millisecond // after a heartbeat that has failed
)

// errExpired says that the session has ended, and that nothing was done under it.
var errExpired = errors.New("the session has expired")

// errUnknown says that the session has ended while the reply to a change was lost.
var errUnknown = errors.New("the session expired before the reply came: the masters may have made the change or not")

// session is one registration with the masters.
type session struct {
	id     dfs.SessionID
	ttl    time.Duration
	over   context.Context // ends when another session has taken its place
	finish context.CancelFunc
	reader atomic.Bool   // it has promised to change nothing in memory: see announce
	writes atomic.Bool   // it, or an earlier session of the client, has asked to end that promise
	phase  atomic.Uint64 // see metapb.HeartbeatRequest

	throttle throttle.Throttle

	mu       sync.Mutex
	next     uint64           // sequence number of the next change, from 1
	low      uint64           // every reply below this has arrived, or no caller waits for it
	journal  *journal.Journal // has next; nil: it is not of this session
	pending  map[uint64]struct{}
	room     wait.News // low moves
	inodes   []idRange // unused inode numbers
	inodeLow uint64    // request more below this
	granting bool
	granted  chan struct{} // closed when a request for more has ended
	chunks   idRange       // the first grant, until the appender takes it
}

// newSession returns the session that the leader has opened. writes says that it is no reader.
func newSession(reply *metapb.OpenSessionReply, writes bool) *session {
	over, finish := context.WithCancel(context.Background()) //nolint:tidy // of the session, not of the call
	s := &session{
		id: dfs.SessionID(reply.Session), ttl: max(time.Duration(reply.TtlNanos), ttlMin),
		next: 1, low: 1, over: over, finish: finish, pending: map[uint64]struct{}{}, inodeLow: inodesLow,
		chunks: idRange{reply.Chunks.GetFrom(), reply.Chunks.GetTo()},
	}
	s.reader.Store(!writes)
	s.writes.Store(writes)
	if r := reply.Inodes; r != nil && r.From < r.To {
		s.inodes = []idRange{{r.From, r.To}}
	}
	return s
}

// openSession registers this client.
func (fs *FS) openSession(ctx context.Context) (*session, error) {
	last := fs.link.current.Load()
	writes := last != nil && last.writes.Load() // files may be open for writing
	req := &metapb.OpenSessionRequest{Host: fs.cfg.Host, Mountpoint: fs.cfg.Mountpoint, Version: fs.cfg.Version, Nonce: nonce.New(!writes), Restrict: uint32(fs.cfg.Restrict), Understands: features, Volume: fs.cfg.Volume}
	if last == nil { // a cluster with several masters is meant to go on without any one machine
		if _, err := fs.link.masters.Leader(ctx); err == nil && len(fs.link.masters.Addrs()) > 2 {
			fs.app.BeCautious()
		}
	}
	if fs.app.Cautious() {
		req.Nonce = nonce.Cautious(req.Nonce)
	}
	var reply *metapb.OpenSessionReply
	err := fs.link.masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		reply, err = metapb.NewMetaClient(conn).OpenSession(ctx, req)
		return err
	})
	if err != nil {
		return nil, notAdmitted(fs, err)
	}
	s := newSession(reply, writes)
	if last == nil {
		fs.cfg.Restrict |= dfs.Restrictions(reply.Restrict) // an admission may allow less than the certificate
	}
	if fs.link.isWithdrawn() {
		fs.link.revoked.Store(nil)
	}
	if reply.Area != 0 {
		fs.link.root.Store(reply.Area)
	}
	if fs.cfg.OnSession != nil {
		fs.cfg.OnSession(s.id)
	}
	return s, nil
}

// closeSession ends the session for good. A heartbeat must not take it for expired then, and open
// another one.
func (k *link) closeSession(ctx context.Context, clean func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, min(k.life.opTimeout, 5*time.Second))
	defer cancel()
	k.renewMu.Lock()
	k.leaving = true
	renewal := k.renewal
	k.renewMu.Unlock()
	if renewal != nil {
		select {
		case <-renewal.done:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	s := k.current.Load()
	return k.masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := metapb.NewMetaClient(conn).CloseSession(ctx, &metapb.CloseSessionRequest{Session: uint64(s.id), Clean: clean()})
		return err
	})
}

// sleep waits for d, or until Close.
func (lf *life) sleep(d time.Duration) { wait.For(lf.ctx, d) }

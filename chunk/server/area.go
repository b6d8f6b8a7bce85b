package server

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/auth"
	"dfs/proto/chunkpb"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// A mount can be limited to an area, a part of the tree. The masters know which chunks and records belong to its files,
// so the server asks the leader once for each chunk. Records never change, and neither do the answers.
// Only a node can lose a right: the leader then has the server forget, and a server that misses this asks again in time.

// usesMax is how many chunks of such mounts the server remembers.
const usesMax = 16 << 10

// nodeUseMax is how long an answer about a node counts.
const nodeUseMax = time.Minute

type useKey struct {
	certificate uint64
	node        string // the name of a node; else empty
	chunk       dfs.ChunkID
}

// use is what a mount may do with a chunk.
type use struct {
	writes  bool
	records map[uint32]bool // it may read
	asked   time.Time       // for the oldest of these answers
}

// uses remembers the leader's answers.
type uses struct {
	mu     sync.Mutex
	known  map[useKey]use // +checklocks:mu
	forgot uint64         // counts the calls of forget
}

// +checklocks:u.mu
func (u *uses) getLocked(key useKey) use {
	k := u.known[key]
	if key.node != "" && time.Since(k.asked) > nodeUseMax {
		return use{}
	}
	return k
}

// question is when the server has asked the leader.
type question struct {
	at     time.Time
	forgot uint64
}

func (u *uses) ask() question {
	u.mu.Lock()
	defer u.mu.Unlock()
	return question{time.Now(), u.forgot}
}

func (u *uses) forget(node string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.forgot++
	maps.DeleteFunc(u.known, func(key useKey, _ use) bool { return key.node == node })
}

// allows reports whether the mount may read a record, or write the chunk for record 0.
func (u *uses) allows(key useKey, record uint32) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	k := u.getLocked(key)
	return k.writes || record != 0 && k.records[record]
}

// learn remembers an answer, unless it may be from before a withdrawal.
func (u *uses) learn(key useKey, q question, r *metapb.MayUseReply) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if key.node != "" && q.forgot != u.forgot {
		return
	}
	if len(u.known) >= usesMax {
		clear(u.known)
	}
	if u.known == nil {
		u.known = map[useKey]use{}
	}
	k := u.getLocked(key)
	if k.records == nil {
		k.records, k.asked = map[uint32]bool{}, q.at
	}
	k.writes = k.writes || r.Writes
	for _, record := range r.Records {
		k.records[record] = true
	}
	u.known[key] = k
}

// mayUseNow reports whether mayUse would agree without asking the leader.
func (s *Server) mayUseNow(caller auth.Identity, chunk dfs.ChunkID, record uint32) bool {
	return caller.Area == 0 || s.uses.allows(useKey{caller.ID, caller.Node, chunk}, record)
}

// mayUse refuses a record that is outside the caller's area, or a chunk that the caller does not write (record 0).
func (s *Server) mayUse(ctx context.Context, caller auth.Identity, chunk dfs.ChunkID, record uint32, ino, at uint64) error {
	if s.mayUseNow(caller, chunk, record) {
		return nil
	}
	key := useKey{caller.ID, caller.Node, chunk}
	ctx, cancel := context.WithTimeout(ctx, callerTimeout)
	defer cancel()
	allowed := false
	err := s.masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		q := s.uses.ask()
		r, err := metapb.NewClusterClient(conn).MayUse(ctx, &metapb.MayUseRequest{
			Certificate: caller.ID, Area: uint64(caller.Area), Chunk: uint64(chunk), Ino: ino, At: at, Node: caller.Role == auth.Node,
		})
		if err == nil {
			s.uses.learn(key, q, r)
			allowed = r.Writes || record != 0 && slices.Contains(r.Records, record)
		}
		return err
	})
	switch {
	case err != nil:
		return fmt.Errorf("cannot ask the masters what the caller may use: %w: %w", err, dfs.EAGAIN)
	case !allowed:
		return fmt.Errorf("the caller's certificate does not allow this part of chunk %s: %w", chunk, dfs.ENOENT)
	}
	return nil
}

// Forget makes the server ask the leader again what a node may use.
func (s *Server) Forget(ctx context.Context, req *chunkpb.ForgetRequest) (*chunkpb.ForgetReply, error) {
	if err := s.fromMaster(ctx); err != nil {
		return nil, err
	}
	s.uses.forget(req.Node)
	return &chunkpb.ForgetReply{}, nil
}

// mayRead is mayUse for a read.
func (s *Server) mayRead(ctx context.Context, req *chunkpb.ReadRequest) error {
	return s.mayUse(ctx, rpc.Identity(ctx), dfs.ChunkID(req.Chunk), req.Record, req.Ino, req.At)
}

// A client on this machine reads fragment files by itself. It needs a secret for that, which the server sends only to
// programs that may read everything.
//
// errNoSecret is the answer to other programs.
var errNoSecret = errors.New("this cluster hands out files only to programs with a certificate")

type filesSecret [16]byte

func newFilesSecret() (s filesSecret) {
	_, _ = rand.Read(s[:]) // it never fails
	return s
}

// secretFor returns the secret for a caller; nil if it may not have it.
func (s *Server) secretFor(ctx context.Context) []byte {
	caller := rpc.Identity(ctx)
	if caller.Area != 0 || caller.Role == auth.Stranger && !(guard{s}).Open() || caller.Role == auth.Viewer {
		return nil
	}
	return s.secret[:]
}

// cutSecret checks the secret behind a request for a file, and takes it off. Clients of a cluster that is open need none.
func (s *Server) cutSecret(key []byte) ([]byte, error) {
	n := len(key) - len(s.secret)
	switch {
	case n > 0 && subtle.ConstantTimeCompare(key[n:], s.secret[:]) == 1:
		return key[:n], nil
	case (guard{s}).Open():
		return key, nil
	}
	return nil, errNoSecret
}

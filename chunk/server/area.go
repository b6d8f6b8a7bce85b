package server

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"sync"

	"google.golang.org/grpc"

	"dfs"
	"dfs/auth"
	"dfs/proto/chunkpb"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// A mount can be limited to an area, a part of the tree. The masters know which chunks and records belong to its files,
// so the server asks the leader once for each chunk. Records never change, and neither do the answers.

// usesMax is how many chunks of such mounts the server remembers.
const usesMax = 16 << 10

type useKey struct {
	certificate uint64
	chunk       dfs.ChunkID
}

// use is what a mount may do with a chunk.
type use struct {
	writes  bool
	records map[uint32]bool // it may read
}

// uses remembers the leader's answers.
type uses struct {
	mu    sync.Mutex
	known map[useKey]use
}

// allows reports whether the mount may read a record, or write the chunk for record 0.
func (u *uses) allows(key useKey, record uint32) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	k := u.known[key]
	return k.writes || record != 0 && k.records[record]
}

func (u *uses) learn(key useKey, r *metapb.MayUseReply) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.known) >= usesMax {
		clear(u.known)
	}
	if u.known == nil {
		u.known = map[useKey]use{}
	}
	k := u.known[key]
	if k.records == nil {
		k.records = map[uint32]bool{}
	}
	k.writes = k.writes || r.Writes
	for _, record := range r.Records {
		k.records[record] = true
	}
	u.known[key] = k
}

// mayUse refuses a record that is outside the caller's area, or a chunk that the caller does not write (record 0).
func (s *Server) mayUse(ctx context.Context, caller auth.Identity, chunk dfs.ChunkID, record uint32, ino, at uint64) error {
	key := useKey{caller.ID, chunk}
	if caller.Area == 0 || s.uses.allows(key, record) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, callerTimeout)
	defer cancel()
	err := s.masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		r, err := metapb.NewClusterClient(conn).MayUse(ctx, &metapb.MayUseRequest{
			Certificate: caller.ID, Area: uint64(caller.Area), Chunk: uint64(chunk), Ino: ino, At: at,
		})
		if err == nil {
			s.uses.learn(key, r)
		}
		return err
	})
	switch {
	case err != nil:
		return fmt.Errorf("cannot ask the masters what the caller may use: %w: %w", err, dfs.EAGAIN)
	case !s.uses.allows(key, record):
		return fmt.Errorf("the caller's certificate does not allow this part of chunk %s: %w", chunk, dfs.ENOENT)
	}
	return nil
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

package server

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/internal/disk"
	"dfs/internal/wait"
	"dfs/proto/authpb"
)

// A chunk server remembers which certificates are revoked. So it refuses them before it has reached a master, and masters
// that were restored from an older backup learn them again.

// revokedFile is in each data folder.
const revokedFile = "revoked"

// Times and bounds of revocations.
const (
	revokedRetry = 5 * time.Second
	revokedLook  = time.Minute
	revokedPart  = 4096 // in one request
)

// revocations are ids of certificates. A stored map is never changed.
type revocations struct {
	known atomic.Pointer[map[uint64]bool] // nil: none
	kick  wait.Kick                       // wakes rememberRevoked
}

func (r *revocations) has(id uint64) bool {
	known := r.known.Load()
	return known != nil && (*known)[id]
}

// revokedList is the content of the file.
type revokedList struct {
	Version int      `json:"version"` // 1
	Revoked []uint64 `json:"revoked"`
}

func decodeRevoked(b []byte) (*revokedList, error) {
	var l revokedList
	err := json.Unmarshal(b, &l)
	if err == nil && l.Version != 1 {
		err = errors.New("the list of revoked certificates is of a later version: use that version of dfs")
	}
	return &l, err
}

func (s *Server) openRevoked() error {
	known := map[uint64]bool{}
	for _, dir := range s.store.Dirs() {
		l, err := disk.Load(s.disk(), filepath.Join(dir, revokedFile), decodeRevoked)
		if err != nil {
			return err
		}
		if l != nil {
			for _, id := range l.Revoked {
				known[id] = true
			}
		}
	}
	s.revoked.known.Store(&known)
	if len(known) > 0 {
		if err := s.keepRevoked(known); err != nil {
			s.logger.Warn("the revoked certificates cannot be copied to all data folders", "err", err)
		}
	}
	return nil
}

func (s *Server) keepRevoked(known map[uint64]bool) error {
	b, err := json.Marshal(revokedList{Version: 1, Revoked: slices.Sorted(maps.Keys(known))})
	if err != nil {
		return err
	}
	return s.writeToAll(revokedFile, b)
}

// rememberRevoked keeps the list in line with the cluster map, and reports revocations that the masters lack.
func (s *Server) rememberRevoked(ctx context.Context) {
	for next := time.Duration(0); s.revoked.kick.Wait(ctx, next); {
		next = revokedLook
		if err := s.compareRevoked(ctx); err != nil && ctx.Err() == nil {
			s.logger.Warn("revoked certificates cannot be compared with the masters'; trying again", "err", err)
			next = revokedRetry
		}
	}
}

func (s *Server) compareRevoked(ctx context.Context) error {
	m := s.clusterMap.Load()
	if m == nil {
		return nil
	}
	known := map[uint64]bool{}
	if old := s.revoked.known.Load(); old != nil {
		known = maps.Clone(*old)
	}
	var lacks []uint64
	for id := range known {
		if !m.Revoked(id) {
			lacks = append(lacks, id)
		}
	}
	n := len(known)
	for name := range m.Settings {
		if text, ok := strings.CutPrefix(name, dfs.RevokedPrefix); ok {
			if id, err := strconv.ParseUint(text, 16, 64); err == nil {
				known[id] = true
			}
		}
	}
	if len(known) > n {
		if err := s.keepRevoked(known); err != nil {
			return err
		}
		s.revoked.known.Store(&known)
	}
	for part := range slices.Chunk(lacks, revokedPart) {
		ctx, cancel := context.WithTimeout(ctx, reportTimeout)
		err := s.masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
			_, err := authpb.NewAuthClient(conn).Remember(ctx, &authpb.RememberRequest{Revoked: part})
			return err
		})
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}

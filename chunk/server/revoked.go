package server

import (
	"context"
	"encoding/json"
	"errors"
	"hash/crc32"
	"maps"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/disk"
	"dfs/internal/wait"
	"dfs/object"
	"dfs/proto/authpb"
)

// A chunk server remembers which certificates are revoked. So it refuses them before it has reached a master, and masters
// that were restored from an older backup learn them again. It does the same for the last removed access keys of S3.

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
	keys  object.Removed                  // after the start, only rememberRevoked uses it
}

func (r *revocations) has(id uint64) bool {
	known := r.known.Load()
	return known != nil && (*known)[id]
}

// revokedList is the content of the file.
type revokedList struct {
	Version int            `json:"version"` // 1
	Revoked []uint64       `json:"revoked"`
	Keys    object.Removed `json:"keys,omitempty"`
	// Checksum keeps a flipped digit from revoking another certificate. Versions up to 0.3.0 write none.
	Checksum uint32 `json:"checksum,omitempty"`
}

func (l revokedList) sum() uint32 {
	l.Checksum = 0
	b, _ := json.Marshal(l) // all its fields can be encoded
	return crc32.ChecksumIEEE(b)
}

func decodeRevoked(b []byte) (*revokedList, error) {
	var l revokedList
	err := json.Unmarshal(b, &l)
	if err == nil && l.Version != 1 {
		err = errors.New("the list of revoked certificates is of a later version: use that version of dfs")
		if l.Version = 1; l.Checksum != l.sum() { // else that digit is damaged
			err = disk.Intact{Err: err}
		}
	}
	if err == nil && l.Checksum != 0 && l.Checksum != l.sum() {
		err = errors.New("the list of revoked certificates is damaged: remove it, and the server gets it from the masters again")
	}
	return &l, err
}

func (s *Server) openRevoked() error {
	known, keys := map[uint64]bool{}, object.Removed{}
	for _, dir := range s.store.Dirs() {
		l, err := disk.LoadSpared(s.disk(), filepath.Join(dir, revokedFile), decodeRevoked)
		if err != nil {
			return err
		}
		if l != nil {
			for _, id := range l.Revoked {
				known[id] = true
			}
			maps.Copy(keys, l.Keys)
		}
	}
	s.revoked.known.Store(&known)
	if s.revoked.keys = keys; len(known)+len(keys) > 0 {
		if err := s.keepRevoked(known, keys); err != nil {
			s.logger.Warn("the revoked certificates cannot be copied to all data folders", "err", err)
		}
	}
	return nil
}

func (s *Server) keepRevoked(known map[uint64]bool, keys object.Removed) error {
	l := revokedList{Version: 1, Revoked: slices.Sorted(maps.Keys(known)), Keys: keys}
	l.Checksum = l.sum()
	b, err := json.Marshal(l)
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
	n := len(known)
	certificates, keys := object.Revocations(m)
	for _, id := range certificates {
		known[id] = true
	}
	maps.Copy(keys, s.revoked.keys)
	for _, serial := range keys.Surplus() {
		delete(keys, serial)
	}
	if len(known) > n || !maps.Equal(keys, s.revoked.keys) {
		if err := s.keepRevoked(known, keys); err != nil {
			return err
		}
		s.revoked.known.Store(&known)
		s.revoked.keys = keys
	}
	lacks := slices.DeleteFunc(slices.AppendSeq(slices.Collect(maps.Keys(known)), maps.Keys(keys)), m.Revoked)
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

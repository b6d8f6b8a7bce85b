package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/auth"
	"dfs/internal/disk"
	"dfs/internal/wait"
	"dfs/proto/chunkpb"
	"dfs/rpc"
)

// certificateFile is in Config.KeyDir, or else in each data folder.
const certificateFile = "certificate.pem"

// guard decides by the cluster map what callers may do.
type guard struct{ s *Server }

var _ rpc.Guard = guard{}

func (g guard) Open() bool { return rpc.Open(g.s.clusterMap.Load(), g.s.ring) }

func (g guard) Revoked(caller auth.Identity) bool {
	return g.s.clusterMap.Load().Revoked(caller.ID) || g.s.revoked.has(caller.ID)
}

func (g guard) Admit(caller auth.Identity, method string, _ any) error {
	if caller.Restrict&dfs.ReadOnly != 0 && (method == chunkpb.Chunk_Append_FullMethodName || method == chunkpb.Chunk_Seal_FullMethodName) {
		return status.Error(codes.PermissionDenied, "the certificate of this mount allows no writes")
	}
	if g.s.revoked.has(caller.ID) {
		return rpc.ErrRevoked
	}
	return rpc.Admit(g.s.clusterMap.Load(), caller, method)
}

// openKeys reads the server's certificate, if it has one.
func (s *Server) openKeys() error {
	s.ring = auth.NewRing()
	defer func() { s.pool.Secure(s.ring) }()
	dirs := s.store.Dirs()
	if s.cfg.KeyDir != "" {
		if err := disk.MkdirSync(s.disk(), s.cfg.KeyDir); err != nil {
			return fmt.Errorf("the folder for the key: %w", err)
		}
		dirs = append([]string{s.cfg.KeyDir}, dirs...)
	}
	for _, dir := range dirs {
		ring, err := disk.LoadSpared(s.disk(), filepath.Join(dir, certificateFile), auth.DecodeRing)
		if err != nil {
			return err
		}
		// A folder that was away may have the certificate of an older authority. The map says which ones count.
		for _, k := range ring.All() {
			if dir == s.cfg.KeyDir && k.ID != uint64(s.store.Node()) { // with empty data folders this is a new server
				continue
			}
			if !s.ring.Trusts(k.AuthorityID()) {
				s.ring = auth.NewRing(append(slices.Clone(s.ring.All()), k)...)
			}
		}
	}
	if len(s.ring.All()) > 0 {
		if err := s.keepKeys(); err != nil {
			s.logger.Warn("the certificate cannot be stored in all its folders, or removed from the others", "err", err)
		}
	}
	return nil
}

func (s *Server) keepKeys() error {
	b, err := s.ring.Encode()
	if err != nil {
		return err
	}
	if s.cfg.KeyDir == "" {
		return s.writeToAll(certificateFile, b)
	}
	own := filepath.Join(s.cfg.KeyDir, certificateFile)
	if err := disk.WriteSpared(s.disk(), own, b); err != nil {
		return err
	}
	// The key may read from all servers, so a disk that leaves the machine must not have it.
	for _, dir := range s.store.Dirs() {
		if filepath.Clean(dir) == filepath.Clean(s.cfg.KeyDir) {
			continue
		}
		for _, name := range []string{certificateFile + disk.SpareSuffix, certificateFile} {
			if err := s.disk().Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				s.logger.Warn("a data folder may still have the private key", "dir", dir, "err", err)
			}
		}
	}
	return disk.WriteSpared(s.disk(), own, b) // it writes nothing, unless a data folder is the same one under another name
}

// certificate gets a certificate from the masters. It returns nil if the cluster has none.
func (s *Server) certificate(ctx context.Context, masters []string, token *auth.Token) (*auth.Keys, error) {
	e := rpc.Enroll{
		Masters: masters, Token: token, Role: auth.Chunk, ID: s.store.Node(), Name: s.cfg.Name, Host: s.cfg.Host,
		Dialer: s.cfg.Dialer, Daemon: s.pool, ReadFile: s.cfg.ReadFile, Have: s.ring,
	}
	return e.Get(ctx)
}

// enroll gets the first certificate, if the cluster has some. It returns false when the server ends.
func (s *Server) enroll(ctx context.Context) bool {
	if !s.cfg.Token.Renews(s.ring) {
		return true
	}
	keys, err := s.certificate(ctx, s.cfg.Masters, s.cfg.Token)
	if errors.Is(err, auth.ErrForeign) && len(s.ring.All()) > 0 {
		s.logger.Warn("ignoring the token, because the masters have another certificate authority than it names")
		return true
	}
	if err == nil && keys != nil {
		s.ring.Add(keys)
		err = s.keepKeys()
	}
	if err != nil && ctx.Err() == nil {
		s.Fail(fmt.Errorf("the masters refuse this server: %w", err))
	}
	return err == nil
}

// ErrShutOut matches the error of a server that the cluster has revoked. No restart helps.
var ErrShutOut = errors.New("the certificate of this server is revoked for good")

// errRevoked ends a server whose certificate is revoked. The certificate names the id of the data folders, so no token helps.
func (s *Server) errRevoked() error {
	return fmt.Errorf("%w: run 'dfs servers remove %s'; if 'dfs check --lost --quick=false' lists no file, start it with empty folders and a token of 'dfs auth token'", ErrShutOut, s.cfg.Name)
}

// refusalsEvery is the time between log lines about refused calls, so that strangers cannot fill the log.
const refusalsEvery = time.Minute

// logRefusals writes refused calls to the log of this process.
func (s *Server) logRefusals(ctx context.Context) {
	for wait.For(ctx, refusalsEvery) {
		for r, n := range s.grpc.Refused() {
			s.logger.Info("security", "by", fmt.Sprintf("%s %016x on %s", r.Caller.Role, r.Caller.ID, r.Host), "what", "refused: "+r.Why, "times", n)
		}
	}
}

// followSecurity gets certificates while the server runs.
func (s *Server) followSecurity(ctx context.Context) {
	save := func() error {
		s.mapChanged.Wake() // another authority has another key for gossip
		return s.keepKeys()
	}
	k := rpc.Keeper{
		Ring: s.ring, Map: s.clusterMap.Load, Changed: s.mapSecures, Save: save, Ended: s.grpc.Recheck, Logger: s.logger,
		Join: func(ctx context.Context, _ string) (*auth.Keys, error) {
			return s.certificate(ctx, s.masters.Addrs(), nil)
		},
	}
	k.Run(ctx)
}

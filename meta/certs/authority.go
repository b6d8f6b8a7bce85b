package certs

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/auth"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/proto/authpb"
	"dfs/rpc"
)

// Each master has the key of the authority, so that each can lead. The key is never in the replicated state: that only
// says which authority counts. A master that lacks its key gets it from another one.

const (
	fetchTimeout = 2 * time.Second // of the key, from one master
	followQuiet  = 10              // tries before the log says that the key is missing
)

// Follow keeps the certificates of this master in line with the replicated state.
func (s *Service) Follow() {
	last, wasOpen := "", false
	for tries := 1; s.ctx.Err() == nil; tries++ {
		m, changed := s.group.NextMap()
		open := m.Security().Newest() != "" && !m.Security().Required
		if open && !wasOpen {
			s.cfg.Logger.Warn("this cluster lets in programs without a certificate: 'dfs auth require' closes it")
		}
		wasOpen = open
		if err := s.useNewest(s.ctx); err != nil && s.ctx.Err() == nil {
			if text := err.Error(); text != last && tries > followQuiet {
				last = text
				s.cfg.Logger.Warn("this master cannot sign certificates yet; trying again", "err", err)
			}
			wait.For(s.ctx, retryAfter)
			continue
		}
		last, tries = "", 0
		select {
		case <-changed:
		case <-s.ctx.Done():
		}
	}
}

// useNewest makes this master sign by the newest authority, and forget those that have ended.
func (s *Service) useNewest(ctx context.Context) error {
	security := s.group.Map().Security()
	newest := security.Newest()
	if newest == "" {
		return nil
	}
	s.files.Lock()
	defer s.files.Unlock()
	if a := s.authority.Load(); a == nil || a.ID() != newest || !s.ring.Trusts(newest) {
		a := s.authorityOf(newest)
		if a == nil {
			var err error
			if a, err = s.fetchAuthority(ctx, newest, s.group.Known()); err != nil {
				return err
			}
		}
		if err := s.useAuthority(a); err != nil {
			return err
		}
	}
	if err := errors.Join(s.KeepLocalKeys(), s.dropNext()); err != nil {
		return err
	}
	if s.ring.Retain(s.group.Cluster(), security) {
		s.cfg.Server().Recheck()
		return s.writeKeys(s.ring)
	}
	return nil
}

// authorityOf returns the authority with an id, if this master has its key.
func (s *Service) authorityOf(id string) *auth.Authority {
	for _, a := range []*auth.Authority{s.authority.Load(), s.next.Load()} {
		if a != nil && a.ID() == id {
			return a
		}
	}
	return nil
}

// fetchAuthority gets the key of an authority from the first master that has it.
func (s *Service) fetchAuthority(ctx context.Context, id string, masters []string) (*auth.Authority, error) {
	errs := []error{fmt.Errorf("no master has given this one the key of authority %s", id)}
	for _, addr := range masters {
		a, err := s.fetchFrom(ctx, id, addr)
		if err == nil {
			return a, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
	}
	return nil, errors.Join(errs...)
}

func (s *Service) fetchFrom(ctx context.Context, id, addr string) (*auth.Authority, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	conn, err := s.group.Pool().ConnToMaster(addr)
	if err != nil {
		return nil, err
	}
	envelope, err := auth.NewEnvelope()
	if err != nil {
		return nil, err
	}
	req := &authpb.AuthorityRequest{Authority: id, Address: envelope.Address()}
	if k := s.ring.Of(s.group.Cluster()); k != nil {
		req.PublicKey, req.Signature = k.Public(), k.SignAddress(req.Address)
	}
	r, err := authpb.NewAuthClient(conn).Authority(ctx, req)
	if err != nil {
		return nil, err
	}
	a, err := envelope.Open(r.Sealed)
	if err == nil && a.ID() != id {
		err = errors.New("it has sent another authority")
	}
	return a, err
}

// Authority hands the key that signs certificates to another master.
func (s *Service) Authority(ctx context.Context, req *authpb.AuthorityRequest) (*authpb.AuthorityReply, error) {
	own := s.authorityOf(req.Authority)
	if own == nil {
		return nil, status.Error(codes.NotFound, "this master does not have the key")
	}
	if err := s.fromMember(ctx, req); err != nil {
		return nil, err
	}
	sealed, err := own.Seal(req.Address)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	return &authpb.AuthorityReply{Sealed: sealed}, nil
}

// fromMember refuses a caller that is no master of the cluster. A master with a certificate proves that it has the private
// key which the cluster knows of it: a thief of the old authority can make a certificate, but not that proof.
func (s *Service) fromMember(ctx context.Context, req *authpb.AuthorityRequest) error {
	denied := func(why string) error {
		return status.Error(codes.PermissionDenied, "only a master may have the key that signs certificates: "+why)
	}
	caller := rpc.Identity(ctx)
	id := dfs.NodeID(caller.ID)
	if caller.Role == auth.Stranger {
		if id = rpc.Caller(ctx); !s.trustsStrangers() {
			return denied("the caller has no certificate")
		}
	} else if caller.Role != auth.Master {
		return denied("the caller is a " + caller.Role.String())
	}
	addr, known := "", (*authpb.Certificate)(nil)
	err := s.group.Node().LocalRead(func(v meta.View) error {
		masters, err := v.Masters()
		for _, m := range masters {
			if m.ID == id && id != 0 {
				addr = m.Addr
			}
		}
		if err == nil {
			known, err = certificate(v, uint64(id))
		}
		return err
	})
	switch {
	case err != nil:
		return s.group.Failure(err)
	case addr == "":
		return denied("the cluster does not list the caller")
	case known.Revoked != 0:
		return denied("its certificate is revoked")
	case len(known.Fingerprint) > 0:
		public := ed25519.PublicKey(req.PublicKey)
		if sum := auth.Fingerprint(public); string(sum[:]) != string(known.Fingerprint) || !auth.SignedAddress(public, req.Address, req.Signature) {
			return denied("the caller does not have the private key of that master")
		}
		return nil
	}
	return s.cfg.Callers.Check(ctx, id, addr)
}

// Hold makes sure that this master has the key of an authority, before the cluster uses it.
func (s *Service) Hold(ctx context.Context, req *authpb.HoldRequest) (*authpb.HoldReply, error) {
	if err := s.group.FromLeader(ctx); err != nil {
		return nil, err
	}
	s.files.Lock()
	defer s.files.Unlock()
	if s.authorityOf(req.Authority) == nil {
		next, err := s.fetchAuthority(ctx, req.Authority, []string{s.group.AddrOf(s.group.Node().Status().Leader)})
		if err != nil {
			return nil, rpc.Unavailable("%v", err)
		}
		if err := s.keepNext(next); err != nil {
			return nil, err
		}
	}
	return s.holds(req.Authority), nil
}

// holds says which certificate of an authority this master has.
func (s *Service) holds(authority string) *authpb.HoldReply {
	out := &authpb.HoldReply{Host: s.cfg.Host}
	for _, k := range s.ring.All() {
		if k.AuthorityID() == authority {
			sum := auth.Fingerprint(k.Public())
			out.Fingerprint = sum[:]
		}
	}
	return out
}

// needAuthority returns the key that signs certificates.
func (s *Service) needAuthority() (*auth.Authority, error) {
	newest := s.group.Map().Security().Newest()
	if newest == "" {
		return nil, status.Error(codes.FailedPrecondition, "this cluster has no certificates: run 'dfs auth enable'")
	}
	if a := s.authority.Load(); a != nil && a.ID() == newest {
		return a, nil
	}
	return nil, rpc.Unavailable("this master does not have the key that signs certificates yet")
}

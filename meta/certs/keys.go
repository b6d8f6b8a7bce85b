package certs

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"

	"dfs/auth"
	"dfs/internal/disk"
	"dfs/meta"
	"dfs/rpc"
)

// Files in a master's folder, each for its owner only.
const (
	AuthorityFile   = "authority.pem"      // the key that signs certificates
	nextFile        = "authority.next.pem" // the key that may take its place, while 'dfs auth enable' runs
	certificateFile = "certificate.pem"    // the master's own; two while a new authority replaces the old one
	adminFile       = rpc.AdminFile        // for the dfs command on this machine
)

// openKeys reads the certificates of this master. The first master of a new cluster makes them.
func (s *Service) openKeys() error {
	ring, err := disk.MendSpared(s.cfg.FS, filepath.Join(s.cfg.Dir, certificateFile), auth.DecodeRing)
	if err != nil {
		return err
	}
	if ring == nil {
		ring = auth.NewRing()
	}
	s.ring = ring
	s.local = &localKeys{fs: s.cfg.FS, dir: s.cfg.Dir, written: map[string]string{}}
	s.group.Pool().Secure(ring)
	next, err := disk.MendSpared(s.cfg.FS, filepath.Join(s.cfg.Dir, nextFile), auth.DecodeAuthority)
	if err != nil {
		return err
	}
	s.next.Store(next)
	authority, err := disk.MendSpared(s.cfg.FS, filepath.Join(s.cfg.Dir, AuthorityFile), auth.DecodeAuthority)
	switch {
	case err != nil:
		return err
	case len(ring.All()) > 0:
		if authority == nil {
			return nil // it comes from another master
		}
		s.authority.Store(authority)
		return nil
	case authority != nil: // a restored master has only this
		return s.useAuthority(authority)
	case !s.cfg.Bootstrap:
		return nil
	}
	exists := false
	err = s.group.Node().LocalRead(func(v meta.View) (err error) { exists, err = v.Bootstrapped(); return err })
	if err != nil || exists { // an older version has made this cluster
		return err
	}
	authority, err = auth.NewAuthority(s.group.Cluster())
	if err != nil {
		return err
	}
	return s.useAuthority(authority)
}

// useAuthority makes an authority the one that signs certificates here, this master's own too.
func (s *Service) useAuthority(a *auth.Authority) error {
	if err := s.writeAuthority(AuthorityFile, a); err != nil {
		return err
	}
	if !s.ring.Trusts(a.ID()) {
		keys, err := s.ownKeys(a)
		if err == nil {
			err = s.keepKeys(keys)
		}
		if err != nil {
			return err
		}
	}
	s.authority.Store(a)
	return s.KeepLocalKeys()
}

// ownKeys makes this master's certificate. It keeps the private key that the master has.
func (s *Service) ownKeys(a *auth.Authority) (*auth.Keys, error) {
	i := auth.Identity{ID: uint64(s.cfg.ID), Role: auth.Master, Cluster: s.group.Cluster()}
	have := s.ring.Of(i.Cluster)
	if have == nil {
		return a.Issue(i)
	}
	certificate, err := a.Sign(have.Public(), i)
	if err != nil {
		return nil, err
	}
	return have.Renewed(certificate, a.Certificate())
}

// keepKeys adds keys of this master to those that it has.
func (s *Service) keepKeys(keys *auth.Keys) error {
	ring := auth.NewRing(s.ring.All()...)
	ring.Add(keys)
	if err := s.writeKeys(ring); err != nil {
		return err
	}
	s.ring.Add(keys)
	return nil
}

func (s *Service) writeKeys(ring *auth.Ring) error {
	b, err := ring.Encode()
	if err != nil {
		return err
	}
	return disk.WriteSpared(s.cfg.FS, filepath.Join(s.cfg.Dir, certificateFile), b)
}

func (s *Service) writeAuthority(name string, a *auth.Authority) error {
	b, err := a.Encode()
	if err != nil {
		return err
	}
	return disk.WriteSpared(s.cfg.FS, filepath.Join(s.cfg.Dir, name), b)
}

// KeepLocalKeys gives root of this machine its certificates.
func (s *Service) KeepLocalKeys() error {
	return s.local.keep(s.authority.Load(), s.group.Map(), s.cfg.ID)
}

// keepNext keeps an authority that is to take the place of the one that signs now.
func (s *Service) keepNext(a *auth.Authority) error {
	if err := s.writeAuthority(nextFile, a); err != nil {
		return err
	}
	s.next.Store(a)
	return nil
}

// dropNext forgets the next authority when it signs. One that does not sign may be about to.
func (s *Service) dropNext() error {
	next := s.next.Load()
	if next == nil || next != s.authority.Load() {
		return nil
	}
	for _, name := range []string{nextFile + disk.SpareSuffix, nextFile} {
		if err := s.cfg.FS.Remove(filepath.Join(s.cfg.Dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	s.next.Store(nil)
	return nil
}

// Enroll gets a certificate from the other masters, if this master has none and the cluster has some.
func (s *Service) Enroll(ctx context.Context, masters []string) error {
	if !s.cfg.Token.Renews(s.ring) {
		return nil
	}
	e := rpc.Enroll{
		Masters: masters, Token: s.cfg.Token, Role: auth.Master, ID: s.cfg.ID, Name: s.cfg.Name, Host: s.cfg.Host, Dialer: s.cfg.Dialer, Daemon: s.group.Pool(),
		ReadFile: s.cfg.ReadFile,
	}
	keys, err := e.Get(ctx)
	if err != nil || keys == nil {
		return err
	}
	s.files.Lock()
	defer s.files.Unlock()
	return s.keepKeys(keys)
}

package server

import (
	"sync/atomic"

	"dfs"
	"dfs/auth"
	"dfs/internal/turn"
	"dfs/rpc"
)

// Security says which programs a new cluster lets in.
type Security int

const (
	// SecurityNone makes a cluster without certificates, which lets in every program.
	SecurityNone Security = iota
	// SecurityOffered makes a cluster that gives every program a certificate, and lets in those that have none.
	SecurityOffered
	// SecurityRequired makes a cluster that lets in no program without a certificate.
	SecurityRequired
)

// security is what a master knows of certificates.
type security struct {
	ring      *auth.Ring
	local     *localKeys
	witnesses witnesses
	authority atomic.Pointer[auth.Authority] // signs certificates; nil: the cluster has none, or this master has not got it yet
	next      atomic.Pointer[auth.Authority] // is to take its place; nil: none
	files     turn.Mutex                     // held while the files with keys change, over the disk
}

// guard decides by the cluster map what callers may do.
type guard struct{ s *Server }

var _ rpc.Guard = guard{}

func (g guard) Open() bool { return rpc.Open(g.s.mapNow(), g.s.security.ring) }

func (g guard) Revoked(caller auth.Identity) bool { return g.s.mapNow().Revoked(caller.ID) }

func (g guard) Admit(caller auth.Identity, method string, req any) error {
	if err := rpc.Admit(g.s.mapNow(), caller, method); err != nil || caller.Role != auth.Mount {
		return err
	}
	if r, ok := req.(interface{ GetSession() uint64 }); ok {
		session := dfs.SessionID(r.GetSession())
		if err := g.s.owns(caller, session); err != nil && !g.s.reportsEnd(req, session) {
			return err
		}
	}
	if caller.Area != 0 {
		return g.s.confine(caller.Area, req)
	}
	return nil
}

// trustsStrangers reports whether a program gets keys without a certificate or a token.
func (s *Server) trustsStrangers() bool { return guard{s}.Open() && !s.mapNow().Security().Tokens }

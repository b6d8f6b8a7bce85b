package server

import (
	"context"
	"errors"
	"net"
	"path/filepath"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/internal/daemon/webui"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// pageFile has the certificate of the page, and its key.
const pageFile = "page.pem"

// startPage serves the page for browsers. A master does its work without one.
func (s *Server) startPage() {
	if s.cfg.PageListen == "" {
		return
	}
	host, _, _ := net.SplitHostPort(s.Addr()) // the master has made this address
	leader := pageSource(s.leaderForPage)
	var err error
	if s.page, err = webui.Start(webui.Config{
		Listen: s.cfg.PageListen, Master: s.cfg.Name, Hosts: []string{host, s.cfg.Host}, Logger: s.logger, Now: s.cfg.Now,
		FS: s.cfg.FS, OwnFile: filepath.Join(s.cfg.Dir, pageFile), GivenFile: s.cfg.PageCertificate,
		Leader: leader.admin, Leaderless: s.leaderless, AccessKeys: leader.accessKeys, Buckets: leader.buckets, Rates: leader.rates,
	}); err != nil {
		s.logger.Warn("this master serves no page: see --page-listen and --page-certificate", "err", err)
		return
	}
	s.logger.Info("page", "address", s.page.Addr())
}

// leaderForPage connects to the leader, also when that is this master.
func (s *Server) leaderForPage() (*grpc.ClientConn, error) {
	st := s.node.Status()
	addr := s.group.AddrOf(st.Leader)
	if st.Leading {
		addr = s.Addr()
	}
	if addr == "" {
		return nil, errors.New("no master leads")
	}
	return s.pool.ConnToMaster(addr)
}

// pageSource is what the page asks the leader.
type pageSource func() (*grpc.ClientConn, error)

func (connect pageSource) admin() (adminpb.AdminClient, error) {
	conn, err := connect()
	return adminpb.NewAdminClient(conn), err
}

func (connect pageSource) accessKeys(ctx context.Context) (first []webui.AccessKey, more bool, err error) {
	conn, err := connect()
	if err != nil {
		return nil, false, err
	}
	r, err := metapb.NewObjectsClient(conn).AccessKeys(ctx, &metapb.RegistryPage{})
	for _, k := range r.GetKeys() {
		first = append(first, webui.AccessKey{Name: k.Name, ID: k.Id, Path: string(k.Actor.GetPath()), UID: k.Actor.GetCred().GetUid(), ReadOnly: k.ReadOnly})
	}
	return first, r.GetNext() != 0, err
}

func (connect pageSource) buckets(ctx context.Context) (first []webui.Bucket, more bool, err error) {
	conn, err := connect()
	if err != nil {
		return nil, false, err
	}
	r, err := metapb.NewObjectsClient(conn).Buckets(ctx, &metapb.RegistryPage{})
	for _, b := range r.GetBuckets() {
		first = append(first, webui.Bucket{Name: b.Name, Path: string(b.Path), UID: b.Owner.GetCred().GetUid()})
	}
	return first, r.GetNext() != 0, err
}

func (connect pageSource) rates(ctx context.Context, req *adminpb.ListRatesRequest) (*adminpb.ListRatesReply, error) {
	conn, err := connect()
	if err != nil {
		return nil, err
	}
	return adminpb.NewRatesClient(conn).ListRates(ctx, req)
}

// PageLink makes a link for a login. The login lasts only while the caller would be let in.
func (s *Server) PageLink(ctx context.Context, _ *adminpb.PageLinkRequest) (*adminpb.PageLinkReply, error) {
	if s.page == nil {
		return nil, status.Errorf(codes.FailedPrecondition, "master %s serves no page: see --page-listen, and its log", s.cfg.Name)
	}
	caller, g := rpc.Identity(ctx), guard{s}
	_, authority := rpc.Signer(ctx)
	link, fingerprint, err := s.page.Link(func() bool {
		if !caller.Role.MayCall(adminpb.Admin_PageLink_FullMethodName) {
			return g.Open()
		}
		return !g.Revoked(caller) && s.certs.Ring().Trusts(authority)
	})
	return &adminpb.PageLinkReply{Link: link, Fingerprint: fingerprint}, err
}

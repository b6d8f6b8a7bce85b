package certs

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/auth"
	"dfs/meta"
	"dfs/proto/authpb"
)

// A node pool replaces its nodes without end, and the cluster map has space for only so many revocations. So the certificate
// of a node opens sessions only while the list has it, and it ends by leaving the list.

// CheckListed refuses a node whose certificate has ended.
func (s *Service) CheckListed(ctx context.Context, node auth.Identity) error {
	if s.cfg.KeepsUnknown() { // restored metadata lacks the newest nodes, until they have their keys signed again
		return nil
	}
	var c *authpb.Certificate
	if err := s.group.Read(ctx, func(v meta.View) (err error) { c, err = certificate(v, node.ID); return err }); err != nil {
		return err
	}
	if len(c.Fingerprint) == 0 { // the census enters callers without one
		return status.Errorf(codes.PermissionDenied, "this certificate of node %s has ended, because the node was deleted or has a newer key", node.Node)
	}
	return nil
}

// KeepNodes ends the certificates of a folder's nodes, except for the named nodes.
func (s *Service) KeepNodes(ctx context.Context, folder dfs.Ino, names []string) error {
	l := s.cfg.Leader()
	if l == nil {
		return s.group.NotReady()
	}
	if err := s.genuine(ctx); err != nil {
		return err
	}
	keep := map[string]bool{}
	for _, name := range names {
		keep[name] = true
	}
	return l.delist(ctx, folder, func(c *authpb.Certificate) bool { return !keep[string(c.Name)] })
}

// delist ends certificates of a folder's nodes, with their sessions. A revoked one stays listed, because it bars its node.
func (l *Leader) delist(ctx context.Context, folder dfs.Ino, ends func(*authpb.Certificate) bool) error {
	list, err := l.certificates(ctx, func(c *authpb.Certificate) bool {
		return c.Role == uint32(auth.Node) && c.Area == uint64(folder) && c.Revoked == 0 && ends(c)
	})
	if err != nil {
		return err
	}
	for _, c := range list {
		err := l.ChangeEntries(ctx, func(v meta.View) ([]meta.Entry, error) {
			revoked := false
			changes, err := changedCertificate(v, c.Id, func(now *authpb.Certificate) { revoked = now.Revoked != 0 })
			if err != nil || revoked || len(changes) == 0 {
				return nil, err
			}
			changes[0].Value = nil
			return changes, nil
		})
		if err != nil {
			return err
		}
		l.cfg.EndSessionsOf(ctx, c.Id)
		l.s.NoteUserJob(ctx, "the end of a certificate of node "+string(c.Name))
	}
	return nil
}

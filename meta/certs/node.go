package certs

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/auth"
	"dfs/meta"
	"dfs/proto/authpb"
	"dfs/rpc"
)

// SignNode signs the key of a node for the controller that calls. The same folder, name and key get the same id, so a
// repeated call adds no certificate, and a revoked key stays revoked.
func (s *Service) SignNode(ctx context.Context, node string, public ed25519.PublicKey) (*authpb.JoinReply, error) {
	l := s.cfg.Leader()
	if l == nil {
		return nil, s.group.NotReady()
	}
	authority, err := s.needAuthority()
	if err == nil {
		err = s.genuine(ctx)
	}
	if err != nil {
		return nil, err
	}
	controller := rpc.Identity(ctx)
	sum := sha256.Sum256(fmt.Appendf(nil, "node %d %q %x", controller.Area, node, []byte(public)))
	who := auth.Identity{ID: max(binary.BigEndian.Uint64(sum[:]), 1), Role: auth.Node, Cluster: s.group.Cluster(), Area: controller.Area, Node: node}
	var signed []byte
	if err = auth.CheckNode(node); err == nil {
		signed, err = authority.Sign(public, who)
	}
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	isNew := false
	err = l.ChangeEntries(ctx, func(v meta.View) (changes []meta.Entry, err error) {
		changes, err = s.enterNode(v, who, controller.ID, public, authority.ID())
		isNew = len(changes) > 0
		return changes, err
	})
	if err != nil {
		return nil, err
	}
	if isNew {
		s.NoteUserJob(ctx, "a certificate for node "+node)
	}
	return &authpb.JoinReply{Certificate: signed, Authority: authority.Certificate()}, nil
}

// enterNode returns the change that lists the certificate of a node; none if the list has it.
func (s *Service) enterNode(v meta.View, who auth.Identity, controller uint64, public ed25519.PublicKey, authority string) ([]meta.Entry, error) {
	have, err := v.Entry(meta.CertificateTable, who.ID)
	if err != nil {
		return nil, err
	}
	old, err := certificate(v, who.ID)
	switch {
	case err != nil:
		return nil, err
	case old.Revoked != 0 || s.group.Map().Revoked(who.ID):
		return nil, status.Errorf(codes.PermissionDenied, "an admin has revoked this key of node %s: the node needs a new one", who.Node)
	case have.Revision != 0 && old.Role != uint32(auth.Node):
		return nil, status.Error(codes.PermissionDenied, "another program has a certificate with this id: the node needs a new key")
	case old.Authority == authority:
		return nil, nil
	}
	signer, err := certificate(v, controller)
	if err != nil {
		return nil, err
	}
	sum := auth.Fingerprint(public)
	e, err := entryOf(have, &authpb.Certificate{
		Id: who.ID, Role: uint32(auth.Node), Name: []byte(who.Node), Host: []byte(who.Node), Fingerprint: sum[:], Made: s.group.Now().Sec,
		Area: uint64(who.Area), Path: signer.Path, Authority: authority,
	})
	return []meta.Entry{e}, err
}

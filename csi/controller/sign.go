package controller

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/csi/kube"
	"dfs/csi/plugin"
	"dfs/internal/wait"
	"dfs/proto/volumepb"
)

// nodeExtra is where the API server names the node of the pod whose token has made a request (Kubernetes 1.30).
const nodeExtra = "authentication.kubernetes.io/node-name"

const (
	signAgain = 3 * time.Second
	keepEvery = 30 * time.Second
)

// signer answers the requests of nodes for certificates, and ends the certificates of deleted nodes.
type signer struct {
	cfg      *Config
	masters  *masters
	requests kube.Mirror[*kube.SigningRequest]
	nodes    kube.Mirror[*kube.Node]
	recent   map[string]bool // nodes that existed at the last call of keepNodes, or were signed since; nil before the first
}

func newSigner(cfg *Config, m *masters) *signer {
	return &signer{cfg: cfg, masters: m, requests: kube.Mirror[*kube.SigningRequest]{
		Client: cfg.Kube, Path: kube.SigningRequests, Changed: wait.NewKick(), Logger: cfg.Logger,
		Keep: func(r *kube.SigningRequest) bool {
			return r.Spec.Signer == plugin.Signer(cfg.Driver) && r.Refused() == nil && len(r.Status.Certificate) == 0
		},
	}, nodes: kube.Mirror[*kube.Node]{
		Client: cfg.Kube, Path: kube.Nodes, Changed: wait.NewKick(), Logger: cfg.Logger, Keep: func(*kube.Node) bool { return true },
	}}
}

func (s *signer) run(ctx context.Context) {
	var all sync.WaitGroup
	defer all.Wait()
	all.Go(func() { s.requests.Run(ctx) })
	all.Go(func() { s.nodes.Run(ctx) })
	for kept := (time.Time{}); s.requests.Changed.Wait(ctx, signAgain); {
		if nodes := s.nodes.All(); len(nodes) > 0 && time.Since(kept) >= keepEvery {
			s.keepNodes(ctx, nodes)
			kept = time.Now()
		}
		// The oldest first, because the last key of a node ends its others.
		for _, r := range slices.SortedFunc(maps.Values(s.requests.All()), func(a, b *kube.SigningRequest) int { return a.Created.Compare(b.Created) }) {
			// After a conflict the mirror gets the newer version.
			if err := s.answer(ctx, r); err != nil && ctx.Err() == nil && !kube.IsConflict(err) {
				s.cfg.Logger.Warn("cannot answer a node's request for a certificate; trying again", "request", r.Name, "err", err)
			}
		}
	}
}

// keepNodes ends the certificates of nodes that are missing for the second time. A kubelet may register again at once.
func (s *signer) keepNodes(ctx context.Context, nodes map[string]*kube.Node) {
	now := map[string]bool{}
	for name := range nodes {
		now[name] = true
	}
	if s.recent != nil {
		maps.Copy(s.recent, now)
		_, err := call(ctx, s.masters, volumepb.VolumesClient.KeepNodes, &volumepb.KeepNodesRequest{Nodes: slices.Collect(maps.Keys(s.recent))})
		if err != nil && !isUnknownCall(err) && ctx.Err() == nil {
			s.cfg.Logger.Warn("cannot end the certificates of deleted nodes; trying again", "err", err)
		}
	}
	s.recent = now
}

// signNode tells a refusal of the node's key from a refusal of the controller, which has the same code.
func signNode(c volumepb.VolumesClient, ctx context.Context, req *volumepb.SignNodeRequest, _ ...grpc.CallOption) (*volumepb.SignNodeReply, error) {
	signed, err := c.SignNode(ctx, req)
	if status.Code(err) != codes.PermissionDenied {
		return signed, err
	}
	if _, err := c.Admissions(ctx, &volumepb.AdmissionsRequest{Limit: 1}); err != nil {
		return nil, err
	}
	return nil, status.Error(codes.FailedPrecondition, status.Convert(err).Message())
}

func (s *signer) answer(ctx context.Context, r *kube.SigningRequest) error {
	sign, err := s.read(r)
	if err != nil {
		return s.refuse(ctx, r, err.Error())
	}
	if s.recent != nil {
		s.recent[sign.Node] = true
	}
	signed, err := call(ctx, s.masters, signNode, sign)
	if code := status.Code(err); code == codes.InvalidArgument || code == codes.FailedPrecondition {
		return s.refuse(ctx, r, status.Convert(err).Message())
	} else if err != nil {
		return err
	}
	if !slices.ContainsFunc(r.Status.Conditions, func(c kube.Condition) bool { return c.Type == "Approved" }) {
		if r, err = s.decide(ctx, r, kube.Condition{Type: "Approved", Status: "True", Reason: "NodePlugin"}); err != nil {
			return err
		}
	}
	done := *r
	for _, der := range [][]byte{signed.Certificate, signed.Authority} {
		done.Status.Certificate = append(done.Status.Certificate, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	return s.cfg.Kube.Update(ctx, kube.Named(kube.SigningRequests, r.Name)+"/status", done, nil)
}

// read takes the node's name from what the API server has added, never from what the requester has written.
func (s *signer) read(r *kube.SigningRequest) (*volumepb.SignNodeRequest, error) {
	if want := "system:serviceaccount:" + s.cfg.NodeAccount.Namespace + ":" + s.cfg.NodeAccount.Name; r.Spec.User != want {
		return nil, fmt.Errorf("only %s gets certificates for nodes", want)
	}
	if len(r.Spec.Extra[nodeExtra]) != 1 {
		return nil, errors.New("the request names no node: it must come from a pod, in Kubernetes 1.30 or later")
	}
	if block, _ := pem.Decode(r.Spec.Request); block != nil {
		if parsed, err := x509.ParseCertificateRequest(block.Bytes); err == nil && parsed.CheckSignature() == nil {
			if key, is := parsed.PublicKey.(ed25519.PublicKey); is {
				return &volumepb.SignNodeRequest{Node: r.Spec.Extra[nodeExtra][0], PublicKey: key}, nil
			}
		}
	}
	return nil, errors.New("the request is not signed by an Ed25519 key")
}

// refuse says Failed and not Denied, which Kubernetes does not take once somebody has approved the request.
func (s *signer) refuse(ctx context.Context, r *kube.SigningRequest, why string) error {
	s.cfg.Logger.Warn("a request for a certificate is refused", "request", r.Name, "user", r.Spec.User, "why", why)
	_, err := s.decide(ctx, r, kube.Condition{Type: "Failed", Status: "True", Reason: "Refused", Message: why})
	return err
}

func (s *signer) decide(ctx context.Context, r *kube.SigningRequest, c kube.Condition) (*kube.SigningRequest, error) {
	in, out := *r, &kube.SigningRequest{}
	in.Status.Conditions = append(slices.Clone(r.Status.Conditions), c)
	return out, s.cfg.Kube.Update(ctx, kube.Named(kube.SigningRequests, r.Name)+"/approval", in, out)
}

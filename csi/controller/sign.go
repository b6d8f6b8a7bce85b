package controller

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/csi/kube"
	"dfs/csi/plugin"
	"dfs/internal/wait"
	"dfs/proto/volumepb"
)

// nodeExtra is where the API server names the node of the pod whose token has made a request (Kubernetes 1.30).
const nodeExtra = "authentication.kubernetes.io/node-name"

const signAgain = 3 * time.Second

// signer answers the requests of nodes for certificates.
type signer struct {
	cfg      *Config
	masters  *masters
	requests kube.Mirror[*kube.SigningRequest]
}

func newSigner(cfg *Config, m *masters) *signer {
	return &signer{cfg: cfg, masters: m, requests: kube.Mirror[*kube.SigningRequest]{
		Client: cfg.Kube, Path: kube.SigningRequests, Changed: wait.NewKick(), Logger: cfg.Logger,
		Keep: func(r *kube.SigningRequest) bool {
			return r.Spec.Signer == plugin.Signer(cfg.Driver) && r.Refused() == nil && len(r.Status.Certificate) == 0
		},
	}}
}

func (s *signer) run(ctx context.Context) {
	var all sync.WaitGroup
	defer all.Wait()
	all.Go(func() { s.requests.Run(ctx) })
	for s.requests.Changed.Wait(ctx, signAgain) {
		for _, r := range s.requests.All() {
			// After a conflict the mirror gets the newer version.
			if err := s.answer(ctx, r); err != nil && ctx.Err() == nil && !kube.IsConflict(err) {
				s.cfg.Logger.Warn("cannot answer a node's request for a certificate; trying again", "request", r.Name, "err", err)
			}
		}
	}
}

func (s *signer) answer(ctx context.Context, r *kube.SigningRequest) error {
	sign, err := s.read(r)
	if err != nil {
		return s.refuse(ctx, r, err.Error())
	}
	signed, err := call(ctx, s.masters, volumepb.VolumesClient.SignNode, sign)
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

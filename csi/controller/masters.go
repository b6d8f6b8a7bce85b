package controller

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/auth"
	"dfs/csi/kube"
	"dfs/csi/plugin"
	"dfs/internal/adminclient"
	"dfs/internal/wait"
	"dfs/proto/volumepb"
	"dfs/rpc"
)

const (
	callTimeout = 25 * time.Second // outlasts an election and the leases of a dead node
	joinTimeout = 10 * time.Second
	joinAgain   = 2 * time.Second
	renewEvery  = 20 * time.Second // so soon the controller follows a new authority
)

// Keys of the Secret.
const (
	keysField  = "keys.pem"
	tokenField = "joined-by" // names the token that the keys came from, without its secret
)

// masters calls the leader with the controller's certificate, which it keeps in a Secret.
type masters struct {
	cfg  *Config
	ring *auth.Ring

	// Only keepKeys uses these.
	loaded   bool
	joinedBy string

	mu      sync.Mutex
	client  *adminclient.Client // +checklocks:mu — nil: there is no certificate yet
	trouble error               // +checklocks:mu — why not
	news    wait.News           // +checklocks:mu
}

func newMasters(cfg *Config) *masters {
	return &masters{cfg: cfg, ring: auth.NewRing(), trouble: errors.New("the masters have not answered yet")}
}

func (m *masters) close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.client != nil {
		m.client.Close()
	}
}

// keepKeys gets the certificate, and renews it until ctx ends.
func (m *masters) keepKeys(ctx context.Context) {
	for pause := time.Duration(0); wait.For(ctx, pause); {
		err := m.enroll(ctx)
		if pause = renewEvery; err != nil && ctx.Err() == nil {
			m.cfg.Logger.Warn("the controller cannot get or renew its certificate; trying again", "err", err)
			m.mu.Lock()
			m.trouble = err
			if m.client == nil {
				pause = joinAgain
			}
			m.mu.Unlock()
		}
	}
}

// enroll uses each token once. So a token may end, and a new one replaces a revoked certificate.
func (m *masters) enroll(ctx context.Context) error {
	secrets := kube.In(m.cfg.KeysSecret.Namespace, "secrets")
	path := kube.Named(secrets, m.cfg.KeysSecret.Name)
	var secret kube.Secret
	if err := m.cfg.Kube.Get(ctx, path, &secret); err != nil && !kube.IsNotFound(err) {
		return err
	}
	if !m.loaded {
		ring, err := auth.DecodeRing(secret.Data[keysField])
		if err != nil {
			return fmt.Errorf("the Secret %s: %w: delete it, and install the chart with a new token", m.cfg.KeysSecret.Key(), err)
		}
		m.ring, m.joinedBy, m.loaded = ring, string(secret.Data[tokenField]), true
	}
	failed := m.join(ctx)
	text, err := m.ring.Encode()
	if err != nil || bytes.Equal(text, secret.Data[keysField]) {
		return errors.Join(failed, err)
	}
	secret.Data = map[string][]byte{keysField: text, tokenField: []byte(m.joinedBy)}
	if secret.Name != "" {
		return errors.Join(failed, m.cfg.Kube.Update(ctx, path, secret, nil))
	}
	secret.Name = m.cfg.KeysSecret.Name
	return errors.Join(failed, m.cfg.Kube.Create(ctx, secrets, secret, nil))
}

// join brings the ring up to date, and connects if it has keys.
func (m *masters) join(ctx context.Context) error {
	e := rpc.Enroll{Masters: m.cfg.Masters, Role: auth.CSI, Name: "kubernetes:" + m.cfg.KeysSecret.Namespace, Have: m.ring, NoAdmin: true}
	by := m.joinedBy
	if t := m.cfg.Token; t != nil {
		by = fmt.Sprintf("token %d of %s", t.Number, t.AuthorityID())
	}
	switch {
	case by != m.joinedBy:
		e.Token, e.Have = m.cfg.Token, nil
	case len(m.ring.All()) == 0:
		return errors.New("it has no token: make one with 'dfs auth token --role csi --path /k8s', and give it to the chart as existing=TOKEN@ADDRESS")
	default:
		m.connect()
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	keys, err := e.Get(ctx)
	switch {
	case errors.Is(err, rpc.ErrRefused) && e.Token != nil && m.ring.Of(e.Token.Cluster) != nil: // the older certificate may still count
		m.connect()
		return err
	case err != nil:
		return err
	case keys == nil:
		return errors.New("the cluster has no certificates: run 'dfs auth enable'")
	}
	if m.joinedBy = by; m.ring.Of(keys.Cluster) != keys {
		m.ring.Add(keys)
	}
	m.connect()
	return nil
}

func (m *masters) connect() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.client == nil {
		m.client = adminclient.New(adminclient.Config{Masters: m.cfg.Masters, Keys: m.ring, Timeout: callTimeout})
		m.news.Wake()
	}
}

func (m *masters) await(ctx context.Context) (*adminclient.Client, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.client == nil {
		if m.news.Wait(ctx, &m.mu) != nil {
			return nil, status.Errorf(codes.Unavailable, "the controller has no certificate of the dfs cluster at %s: %v. Run 'dfs status' there", strings.Join(m.cfg.Masters, ","), m.trouble)
		}
	}
	return m.client, nil
}

// method is a call of the masters' service, such as volumepb.VolumesClient.Admit.
type method[Request, Reply any] func(volumepb.VolumesClient, context.Context, Request, ...grpc.CallOption) (Reply, error)

// call calls the leader, and again while that is at work. Its error has a code of CSI, and says what to do.
func call[Request, Reply any](ctx context.Context, m *masters, fn method[Request, Reply], req Request) (reply Reply, err error) {
	ctx, cancel := plugin.Bound(ctx, callTimeout)
	defer cancel()
	client, err := m.await(ctx)
	if err != nil {
		return reply, err
	}
	err = client.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		reply, err = fn(volumepb.NewVolumesClient(conn), ctx, req)
		return err
	})
	switch s := status.Convert(err); s.Code() {
	case codes.Unknown, codes.Unavailable, codes.DeadlineExceeded, codes.Canceled:
		return reply, status.Errorf(codes.Unavailable, "the masters of dfs at %s do not answer: run 'dfs status' (%s)", strings.Join(m.cfg.Masters, ","), s.Message())
	case codes.Unauthenticated, codes.PermissionDenied:
		return reply, status.Errorf(s.Code(), "the masters refuse the controller: %s. If its certificate is revoked, give the chart a new token", s.Message())
	}
	return reply, err
}

// Package webhooks is the leader's part of S3 notifications. It keeps the webhooks that admins have added, and for each
// bucket that uses one a subscription: the cursor up to which the receiver has acknowledged the change feed. Gateways
// do the posting (s3/webhook), and report here. docs/internals/webhooks.md explains the whole.
//
// Lock order:
//
//	meta/raft/replica.Node.use, meta/store.Store.mu > Leader.mu
package webhooks

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/auth"
	"dfs/internal/protocol/format"
	"dfs/internal/protocol/receiver"
	"dfs/meta"
	"dfs/meta/certs"
	"dfs/meta/leader"
	"dfs/meta/raft/group"
	"dfs/proto/metapb"
)

// Bounds. A change of a bucket changes at most two entries for each webhook, and all of them must fit into one command.
const (
	webhooksMax      = 100
	subscriptionsMax = 1000 // of one webhook. Each is a reader of the feed
	commandEntries   = 128
)

// Config is what a Leader needs of the other parts of its term.
type Config struct {
	Certs *certs.Leader
	// Present returns the cursor of the feed's end, during a read of the state.
	Present func(meta.View) (cursor string, _ error)
}

// Leader keeps the webhooks for one term.
type Leader struct {
	term  *leader.Term
	group *group.Group
	cfg   Config
	began time.Time

	mu sync.Mutex
	// +checklocks:mu
	reports map[uint64]report // by the id of the webhook
}

// Lead returns the Leader of a term.
func Lead(t *leader.Term, cfg Config) *Leader {
	return &Leader{term: t, group: t.Group(), cfg: cfg, began: time.Now(), reports: map[uint64]report{}}
}

// Service serves metapb.WebhooksServer.
type Service struct {
	metapb.UnimplementedWebhooksServer

	Leader func(context.Context) (*Leader, error)
}

// webhook is a stored webhook.
type webhook struct {
	*metapb.Webhook
	entry meta.Entry
}

// allIn returns the webhooks in the order of their keys.
func allIn(v meta.View) (all []webhook, err error) {
	err = v.EachEntry(meta.WebhookTable, 0, func(e meta.Entry) (bool, error) {
		w := webhook{&metapb.Webhook{}, e}
		all = append(all, w)
		return true, proto.Unmarshal(e.Value, w.Webhook)
	})
	return all, err
}

// named returns the webhook with a name. If there is none, the result has no message, and the first free entry.
func named(v meta.View, name string) (webhook, error) {
	all, err := allIn(v)
	free := webhook{entry: meta.Entry{Table: meta.WebhookTable, Key: 1}}
	for _, w := range all {
		if strings.EqualFold(w.Name, name) {
			return w, err
		} else if w.entry.Key == free.entry.Key {
			free.entry.Key++
		}
	}
	return free, err
}

// revised returns the next revision of an entry. A nil message removes it.
func revised(e meta.Entry, m proto.Message) ([]meta.Entry, error) {
	next, err := leader.NextEntry(e, m)
	if len(next.Value) > meta.EntryBytesMax {
		err = dfs.E2BIG
	}
	return []meta.Entry{next}, err
}

// open returns the secret of a webhook; empty if another authority has sealed it. The authority may be nil.
func (w webhook) open(a *auth.Authority) string {
	if w.Secret != "" || a == nil {
		return w.Secret
	}
	secret, _ := a.OpenSecret(w.Sealed[a.ID()], w.Name)
	return secret
}

// seal stores a secret for some authorities. For a nil one it stays readable.
func (w webhook) seal(secret string, authorities ...*auth.Authority) (err error) {
	w.Secret, w.Sealed = "", map[string][]byte{}
	for _, a := range authorities {
		if a == nil {
			w.Secret = secret
		} else if w.Sealed[a.ID()], err = a.SealSecret(secret, w.Name); err != nil {
			return err
		}
	}
	return nil
}

// Reseal seals all secrets that the first authority can open for these authorities, and for no other one.
func (l *Leader) Reseal(ctx context.Context, authorities ...*auth.Authority) error {
	return l.cfg.Certs.ChangeEntries(ctx, func(v meta.View) (changes []meta.Entry, _ error) {
		all, err := allIn(v)
		for _, w := range all {
			if secret := w.open(authorities[0]); secret != "" {
				sealErr := w.seal(secret, authorities...)
				next, nextErr := revised(w.entry, w.Webhook)
				changes, err = append(changes, next...), cmp.Or(err, sealErr, nextErr)
			}
		}
		return changes, err
	})
}

// AddWebhook adds a webhook, or replaces its settings. Buckets that have a rule for it already are subscribed from now on.
func (s *Service) AddWebhook(ctx context.Context, req *metapb.AddWebhookRequest) (*metapb.Webhook, error) {
	l, err := s.Leader(ctx)
	if err != nil {
		return nil, err
	}
	address := receiver.FromSecret(req.Secret, req.CaCert)
	if err := cmp.Or(receiver.CheckNames(req.Name, req.Buckets), address.Check()); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if err := l.term.Need(ctx, format.Webhooks); err != nil {
		return nil, l.group.Failure(err)
	}
	err = l.cfg.Certs.WithSealer(ctx, func(a *auth.Authority) error {
		return l.cfg.Certs.ChangeEntries(ctx, func(v meta.View) ([]meta.Entry, error) { return added(v, req, address.Shown(), a) })
	})
	l.term.Audit(ctx, err, "S3 webhook %s to %s, for the buckets %.200s", req.Name, address.Shown(), strings.Join(req.Buckets, ","))
	if err == nil {
		err = l.resubscribe(ctx, req.Name)
	}
	switch {
	case errors.Is(err, dfs.E2BIG):
		err = status.Error(codes.InvalidArgument, "the webhook is too large: name fewer buckets, and give only the certificate of the receiver's own CA")
	case errors.Is(err, dfs.EMLINK):
		err = status.Errorf(codes.FailedPrecondition, "the webhook serves only %d of the buckets that have rules for it: add another one for the rest", subscriptionsMax)
	}
	return &metapb.Webhook{Name: req.Name, Url: address.Shown()}, leader.RefusedFor(err)
}

// added returns the change of a webhook's entry. The authority may be nil.
func added(v meta.View, req *metapb.AddWebhookRequest, shown string, a *auth.Authority) ([]meta.Entry, error) {
	w, err := named(v, req.Name)
	switch {
	case err != nil:
		return nil, err
	case w.entry.Key > webhooksMax:
		return nil, status.Errorf(codes.FailedPrecondition, "the cluster has %d webhooks: remove some", webhooksMax)
	case w.Webhook == nil:
		w.Webhook = &metapb.Webhook{Name: req.Name, Id: rand.Uint64()}
	case w.open(a) == req.Secret && slices.Equal(w.Buckets, req.Buckets) && bytes.Equal(w.CaCert, req.CaCert):
		return nil, nil
	case !req.Replace:
		return nil, status.Errorf(codes.AlreadyExists, "there is a webhook %s: choose another name, or change it with --replace", w.Name)
	}
	w.Url, w.Buckets, w.CaCert = shown, req.Buckets, req.CaCert
	if err := w.seal(req.Secret, a); err != nil {
		return nil, err
	}
	if proto.Size(w.Webhook) > meta.EntryBytesMax*3/4 { // it needs room for a gap, and for a second seal while the authority is replaced
		return nil, dfs.E2BIG
	}
	return revised(w.entry, w.Webhook)
}

// RemoveWebhook removes a webhook. The rules of buckets stay, and have no effect.
func (s *Service) RemoveWebhook(ctx context.Context, req *metapb.Webhook) (*metapb.Webhook, error) {
	l, err := s.Leader(ctx)
	// The subscriptions go first, so that no later webhook inherits any. With the first of them goes the right to new ones.
	for left := true; left && err == nil; {
		err = l.cfg.Certs.ChangeEntries(ctx, func(v meta.View) ([]meta.Entry, error) {
			w, err := named(v, req.Name)
			if left = w.Webhook != nil; err != nil || !left {
				return nil, err
			}
			list, err := w.subscriptions(v, commandEntries)
			if len(list) == 0 && err == nil {
				l.forget(w.Id)
				return revised(w.entry, nil)
			}
			w.Buckets = nil
			changes, nextErr := revised(w.entry, w.Webhook)
			for _, sub := range list {
				changes = append(changes, sub.removed())
			}
			return changes, cmp.Or(err, nextErr)
		})
	}
	if err != nil {
		return nil, err
	}
	l.term.Audit(ctx, nil, "S3 webhook %.64q: remove", req.Name)
	return &metapb.Webhook{Name: req.Name}, nil
}

package webhooks

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/meta"
	"dfs/meta/raft/group"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// report is the last word of a webhook's gateway.
type report struct {
	state *metapb.DeliveryState
	at    time.Time
}

// textMax bounds the bytes of a text in a report.
const textMax = 2048

// mayDeliver reports whether the caller sees all buckets as their owners do. A gateway with a limited token would take
// the lock of a webhook, and then leave out events. It could also be a tenant's, who must not get the secret.
func mayDeliver(ctx context.Context) bool {
	caller := rpc.Identity(ctx)
	return caller.Area == 0 && caller.Restrict == 0
}

// OfferedWebhooks names the webhooks that a bucket may use, or those that the gateway could deliver to.
func (s *Service) OfferedWebhooks(ctx context.Context, req *metapb.OfferedWebhooksRequest) (*metapb.OfferedWebhooksReply, error) {
	l, err := s.Leader(ctx)
	if err != nil {
		return nil, err
	}
	out, delivers := &metapb.OfferedWebhooksReply{}, req.Bucket == "" && mayDeliver(ctx)
	return out, l.group.Read(ctx, func(v meta.View) error {
		all, err := allIn(v)
		for _, w := range all {
			some, failed := w.subscriptions(v, 1)
			if err = cmp.Or(err, failed); delivers && len(some) > 0 {
				out.Webhooks = append(out.Webhooks, &metapb.Webhook{Name: w.Name, Id: w.Id})
			} else if req.Bucket != "" && w.serves(req.Bucket) {
				out.Webhooks = append(out.Webhooks, &metapb.Webhook{Name: w.Name})
			}
		}
		return err
	})
}

// ReportDelivery stores the progress of a gateway. It needs no proof that the gateway still has the lock: the receiver has
// acknowledged all before any reported cursor, so a late report can only cause repeats.
func (s *Service) ReportDelivery(ctx context.Context, req *metapb.DeliveryReport) (*metapb.DeliveryOrder, error) {
	l, err := s.Leader(ctx)
	if err != nil {
		return nil, err
	}
	if !mayDeliver(ctx) {
		return nil, status.Error(codes.PermissionDenied, "only a gateway whose token has no limit delivers to webhooks")
	}
	texts := max(len(req.State.GetError()), len(req.State.GetGateway()), len(req.State.GetStuckAt()), len(req.Gap.GetBucket()))
	if err := cmp.Or(group.Bound("cursors", len(req.Advanced), subscriptionsMax), group.Bound("bytes of a text", texts, textMax)); err != nil {
		return nil, err
	}
	authority, err := l.cfg.Certs.Sealer(ctx)
	if err == nil {
		err = l.store(ctx, req)
	}
	if err != nil {
		return nil, err
	}
	out := &metapb.DeliveryOrder{}
	return out, l.group.Read(ctx, func(v meta.View) error {
		w, err := withID(v, req.Id)
		if err != nil || w.Webhook == nil {
			return err
		}
		l.note(w.Id, req.State)
		w.Secret, w.Sealed, out.Webhook = w.open(authority), nil, w.Webhook
		list, err := w.subscriptions(v, subscriptionsMax)
		for _, sub := range list {
			out.Subscriptions = append(out.Subscriptions, sub.Subscription)
		}
		return err
	})
}

// withID returns a webhook. The result has no message if there is none.
func withID(v meta.View, id uint64) (webhook, error) {
	all, err := allIn(v)
	if i := slices.IndexFunc(all, func(w webhook) bool { return w.Id == id }); i >= 0 {
		return all[i], err
	}
	return webhook{}, err
}

// store writes the gap of a report before its cursors, which may lie behind it.
func (l *Leader) store(ctx context.Context, req *metapb.DeliveryReport) (err error) {
	change := func(fn func(meta.View, webhook) ([]meta.Entry, error)) error {
		return l.cfg.Certs.ChangeEntries(ctx, func(v meta.View) ([]meta.Entry, error) {
			w, err := withID(v, req.Id)
			if err != nil || w.Webhook == nil {
				return nil, err
			}
			return fn(v, w)
		})
	}
	if req.Gap != nil {
		err = change(func(_ meta.View, w webhook) ([]meta.Entry, error) {
			w.Gap = req.Gap
			return revised(w.entry, w.Webhook)
		})
	}
	for some := range slices.Chunk(req.Advanced, commandEntries) {
		if err == nil {
			err = change(func(v meta.View, w webhook) ([]meta.Entry, error) { return w.advanced(v, some) })
		}
	}
	return err
}

// advanced returns the changes that store some cursors.
func (w webhook) advanced(v meta.View, cursors []*metapb.Subscription) (changes []meta.Entry, err error) {
	for _, c := range cursors {
		s, failed := w.subscription(v, c.Bucket)
		if err = cmp.Or(err, failed); s.entry.Revision != 0 && s.Id == c.Id {
			next, failed := revised(s.entry, c)
			changes, err = append(changes, next...), cmp.Or(err, failed)
		}
	}
	return changes, err
}

func (l *Leader) note(id uint64, state *metapb.DeliveryState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reports[id] = report{state, time.Now()}
}

func (l *Leader) forget(id uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.reports, id)
}

// lastReport returns a report without a state, from the start of the term, if there has been none.
func (l *Leader) lastReport(id uint64) report {
	l.mu.Lock()
	defer l.mu.Unlock()
	return cmp.Or(l.reports[id], report{at: l.began})
}

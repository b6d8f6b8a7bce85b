package webhooks

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/auth"
	"dfs/internal/cli/text"
	"dfs/meta"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
	"dfs/rpc"
)

const (
	lateAfter   = 30 * time.Second // a receiver's restart is over earlier
	staleAfter  = 10 * time.Second // gateways report several times meanwhile
	absentAfter = 2 * time.Minute  // another gateway has taken the lock of a dead one by then
	gapShown    = 24 * time.Hour
)

// The conditions of a webhook. The JSON of 'dfs s3 webhook list' has them.
const (
	unused    = "unused"   // no bucket has a rule for it
	starting  = "starting" // no gateway reports, but one may take over soon
	well      = "ok"
	retrying  = "retrying"
	late      = "late"
	noGateway = "no-gateway"
)

// listed describes the webhooks without their secrets, each with its first subscribers.
func (l *Leader) listed(v meta.View, subscribers int) (list []*metapb.ListedWebhook, _ error) {
	all, err := allIn(v)
	for _, w := range all {
		x := &metapb.ListedWebhook{Webhook: &metapb.Webhook{Name: w.Name, Url: w.Url, Buckets: w.Buckets, Gap: w.Gap}, Condition: unused}
		subscriptions, failed := w.subscriptions(v, subscribers)
		for _, s := range subscriptions {
			x.Subscribers = append(x.Subscribers, s.Bucket)
		}
		if slices.Sort(x.Subscribers); len(subscriptions) > 0 {
			x.State, x.Condition = l.condition(w.Id)
		}
		list, err = append(list, x), cmp.Or(err, failed)
	}
	slices.SortFunc(list, func(a, b *metapb.ListedWebhook) int { return strings.Compare(a.Webhook.Name, b.Webhook.Name) })
	return list, err
}

// condition judges a webhook that has subscriptions.
func (l *Leader) condition(id uint64) (*metapb.DeliveryState, string) {
	r := l.lastReport(id)
	switch age := time.Since(r.at); {
	case age > absentAfter:
		return nil, noGateway
	case age > staleAfter, r.state == nil:
		return nil, starting
	case time.Duration(r.state.LateNanos) > lateAfter:
		return r.state, late
	case r.state.Error != "":
		return r.state, retrying
	}
	return r.state, well
}

// ListWebhooks lists the webhooks by name.
func (s *Service) ListWebhooks(ctx context.Context, _ *metapb.ListWebhooksRequest) (*metapb.ListWebhooksReply, error) {
	l, err := s.Leader(ctx)
	if err != nil {
		return nil, err
	}
	out := &metapb.ListWebhooksReply{}
	return out, l.group.ReadLong(ctx, func(v meta.View) (err error) {
		out.Webhooks, err = l.listed(v, subscriptionsMax)
		for _, x := range out.Webhooks {
			if x.State != nil && rpc.Identity(ctx).Role == auth.Viewer { // only an admin may see the names of files
				x.State = proto.CloneOf(x.State)
				x.State.StuckAt = ""
			}
		}
		return err
	})
}

// Reasons says what is wrong with webhooks, without severities.
func (l *Leader) Reasons() (reasons []*adminpb.HealthReason) {
	var list []*metapb.ListedWebhook
	_ = l.group.Node().LocalRead(func(v meta.View) (err error) { // other reasons say why a master cannot read
		list, err = l.listed(v, 1)
		return err
	})
	for _, x := range list {
		say := func(code, next, format string, args ...any) {
			reasons = append(reasons, &adminpb.HealthReason{Code: code, Next: next, Message: "the S3 webhook " + x.Webhook.Name + fmt.Sprintf(format, args...)})
		}
		switch x.Condition {
		case noGateway:
			say("WEBHOOK_LATE", "start a dfs-s3 of this version, whose token has no --path and no other limit", " has no gateway that delivers to it")
		case late:
			say("WEBHOOK_LATE", "read the reason in 'dfs s3 webhook list', and mend or speed up the receiver", " is behind by %s, with %s waiting",
				time.Duration(x.State.LateNanos).Round(time.Second), text.Count(int(x.State.Backlog), "event"))
		}
		if gap := x.Webhook.Gap; gap != nil && l.term.Now().Sub(time.Unix(0, gap.ToNanos)) < gapShown {
			say("WEBHOOK_GAP", "if the receiver keeps a list of objects, compare that with the bucket", " may have missed removals in the bucket %s, between %s and %s",
				gap.Bucket, timeText(gap.FromNanos), timeText(gap.ToNanos))
		}
	}
	return reasons
}

func timeText(nanos int64) string { return time.Unix(0, nanos).UTC().Format(time.RFC3339) }

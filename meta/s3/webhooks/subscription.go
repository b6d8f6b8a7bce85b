package webhooks

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"math/rand/v2"
	"path"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/meta"
	"dfs/meta/s3/objects"
	"dfs/object"
	"dfs/proto/metapb"
)

// A subscription begins in the very command that stores the bucket's rules. So each later change is announced, however late a
// gateway learns of them. Its cursor is not among the bucket's settings, because each change of those recalls all gateways.

// hashBits is how much of a subscription's key is the hash of the bucket's name. The rest is the key of the webhook.
const hashBits = 56

// subscription is a stored subscription.
type subscription struct {
	*metapb.Subscription
	entry meta.Entry
}

func (s subscription) removed() meta.Entry {
	return meta.Entry{Table: s.entry.Table, Key: s.entry.Key, Revision: s.entry.Revision + 1}
}

// subscriptions returns the first subscriptions of a webhook.
func (w webhook) subscriptions(v meta.View, limit int) (list []subscription, err error) {
	err = v.EachEntry(meta.SubscriptionTable, w.entry.Key<<hashBits, func(e meta.Entry) (bool, error) {
		if e.Key>>hashBits != w.entry.Key {
			return false, nil
		}
		s := subscription{&metapb.Subscription{}, e}
		list = append(list, s)
		return len(list) < limit, proto.Unmarshal(e.Value, s.Subscription)
	})
	return list, err
}

// subscription returns that of a bucket. Its revision is 0 if there is none.
func (w webhook) subscription(v meta.View, bucket string) (subscription, error) {
	sum := sha256.Sum256([]byte(bucket))
	e, err := v.Entry(meta.SubscriptionTable, w.entry.Key<<hashBits|binary.BigEndian.Uint64(sum[:])>>(64-hashBits))
	s := subscription{&metapb.Subscription{}, e}
	return s, cmp.Or(err, proto.Unmarshal(e.Value, s.Subscription))
}

// serves reports whether the admin lets a bucket use the webhook.
func (w webhook) serves(bucket string) bool {
	return slices.ContainsFunc(w.Buckets, func(pattern string) bool {
		matches, _ := path.Match(pattern, bucket) // AddWebhook has checked the pattern
		return matches
	})
}

// Subscribe returns the changes of subscriptions that belong to new settings of a bucket. A removed bucket has no settings.
// It fails with EMLINK if a webhook has too many.
func (l *Leader) Subscribe(v meta.View, bucket string, settings map[string][]byte) (changes []meta.Entry, _ error) {
	all, err := allIn(v)
	for _, w := range all {
		next, failed := l.subscribe(v, w, bucket, settings)
		changes, err = append(changes, next...), cmp.Or(err, failed)
	}
	return changes, err
}

// subscribe is Subscribe for one webhook.
func (l *Leader) subscribe(v meta.View, w webhook, bucket string, settings map[string][]byte) ([]meta.Entry, error) {
	s, err := w.subscription(v, bucket)
	has, wants := s.Bucket == bucket, w.serves(bucket) && len(object.RulesFor(settings, w.Name)) > 0
	switch {
	case err != nil, has == wants:
		return nil, err
	case has:
		return []meta.Entry{s.removed()}, nil
	}
	others, err := w.subscriptions(v, subscriptionsMax)
	if taken := s.entry.Revision != 0; err != nil || taken || len(others) == subscriptionsMax {
		return nil, cmp.Or(err, error(dfs.EMLINK))
	}
	if len(others) == 0 {
		l.note(w.Id, nil) // from now on a gateway is expected
	}
	s.Bucket, s.Id, s.TimeNanos = bucket, rand.Uint64(), l.term.Now().UnixNano()
	if s.Cursor, err = l.cfg.Present(v); err != nil {
		return nil, err
	}
	own, err := revised(s.entry, s.Subscription)
	// The webhook gets a new revision too. So of this change and an admin's change of the webhook, the later one sees the other.
	same, sameErr := revised(w.entry, w.Webhook)
	return append(own, same...), cmp.Or(err, sameErr)
}

// resubscribe follows a change of the buckets that a webhook serves.
func (l *Leader) resubscribe(ctx context.Context, name string) error {
	var buckets []string
	err := l.group.ReadLong(ctx, func(v meta.View) error {
		buckets = nil
		return v.EachEntry(meta.BucketTable, 0, func(e meta.Entry) (bool, error) {
			b := &metapb.Bucket{}
			err := proto.Unmarshal(e.Value, b)
			if len(object.RulesFor(b.Settings, name)) > 0 {
				buckets = append(buckets, b.Name)
			}
			return true, err
		})
	})
	for _, bucket := range buckets { // it goes on after an error, so that a full webhook still loses the buckets that it must not serve
		err = cmp.Or(err, l.cfg.Certs.ChangeEntries(ctx, func(v meta.View) ([]meta.Entry, error) {
			w, err := named(v, name)
			b, bucketErr := objects.BucketIn(v, bucket)
			if err = cmp.Or(err, bucketErr); err != nil || w.Webhook == nil {
				return nil, err
			}
			return l.subscribe(v, w, bucket, b.Settings)
		}))
	}
	return err
}

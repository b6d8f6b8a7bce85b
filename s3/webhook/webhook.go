// Package webhook posts the events of buckets to webhooks, in order and at least once. It takes them from the change feed,
// so no request waits for it, and the files of mounts count too. docs/internals/webhooks.md explains the whole.
//
// Each gateway waits for the lock of each webhook. The one that has it runs a delivery: a stream for each bucket fills
// one queue, one goroutine posts from it, and reports tell the leader how far the receiver has acknowledged.
package webhook

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/client"
	"dfs/client/objects"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

const (
	lookEvery   = 30 * time.Second // for webhooks that have come into use at other gateways
	reportEvery = 2 * time.Second  // also the pause after a failure of the cluster
	partingTime = 2 * time.Second  // for the last report, and for giving the lock back
)

// Config is what a Sender needs of its gateway.
type Config struct {
	Client *client.FS
	Store  *objects.Store
	Host   string // of the gateway, for people
	URL    string // of the gateway
	Region string // empty: none
	// Metadata returns the headers of an object, under the names that MinIO gives them.
	Metadata func(o *objects.Object, key string) map[string]string
	// Posted counts a try.
	Posted    func(webhook string, acknowledged bool)
	Transport http.RoundTripper // for tests; nil: the network
	Queue     int               // for tests; 0: queueEvents
	Logger    *slog.Logger
}

// Sender is the part of a gateway that delivers to webhooks.
type Sender struct {
	cfg     Config
	look    wait.Kick
	serving sync.Map // by the id of the webhook
}

// New returns a Sender that does nothing before Run.
func New(cfg Config) *Sender { return &Sender{cfg: cfg, look: wait.NewKick()} }

// Wake says that a bucket has got new rules.
func (s *Sender) Wake() { s.look.Wake() }

// Offered returns the webhooks that a bucket may use. Without a bucket, it returns those that are in use.
func (s *Sender) Offered(ctx context.Context, bucket string) ([]*metapb.Webhook, error) {
	var reply *metapb.OfferedWebhooksReply
	err := s.cfg.Client.Gateway().CallWebhooks(ctx, func(ctx context.Context, c metapb.WebhooksClient) (err error) {
		reply, err = c.OfferedWebhooks(ctx, &metapb.OfferedWebhooksRequest{Bucket: bucket})
		return err
	})
	if status.Code(err) == codes.Unimplemented { // older masters have none
		err = nil
	}
	return reply.GetWebhooks(), err
}

// Run delivers until ctx ends.
func (s *Sender) Run(ctx context.Context) {
	var wg wait.Group
	defer wg.Wait()
	for again := true; again; again = s.look.Wait(ctx, lookEvery) {
		all, _ := s.Offered(ctx, "") // the client logs that it has no leader
		for _, w := range all {
			if _, has := s.serving.LoadOrStore(w.Id, true); !has {
				wg.Go(func() {
					s.serve(ctx, w)
					s.serving.Delete(w.Id)
					s.Wake() // it may have come into use again meanwhile
				})
			}
		}
	}
}

// serve delivers to a webhook whenever it has the lock, until no bucket uses the webhook.
func (s *Sender) serve(ctx context.Context, w *metapb.Webhook) {
	for again := true; again; again = wait.For(ctx, reportEvery) {
		lock, err := s.cfg.Client.LockName(ctx, fmt.Sprintf("dfs-s3 webhook %s %x", w.Name, w.Id), dfs.LockAlone, true)
		if err != nil {
			continue
		}
		d := newDelivery(&s.cfg, w)
		unused := d.run(ctx, lock.Lost())
		parting, cancel := context.WithTimeout(context.WithoutCancel(ctx), partingTime)
		if !unused {
			_, _ = d.report(parting, 0) // without it, the next gateway repeats more events
		}
		_ = lock.Unlock(parting) // the client goes on with it after a timeout
		cancel()
		if unused {
			return
		}
	}
}

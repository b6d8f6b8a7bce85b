package cluster

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"dfs"
	"dfs/auth"
	"dfs/internal/base/virtualtime"
	"dfs/internal/protocol/receiver"
	"dfs/meta"
	"dfs/object"
	"dfs/proto/authpb"
	"dfs/proto/metapb"
)

func TestSecretOfAWebhookIsSealedAndReachesOnlyUnlimitedGateways(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := Start(t, Options{ChunkServers: 3, Mem: true, Level: 13})
		secret := receiver.Address{URL: "https://ann:sesame@receiver.invalid/s3?k=sesame", Token: "sesame"}.Secret()
		c.ok(c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
			_, err := metapb.NewWebhooksClient(conn).AddWebhook(ctx, &metapb.AddWebhookRequest{Name: "hook", Buckets: []string{"*"}, Secret: secret})
			if err == nil {
				rules := map[string][]byte{object.NotificationSetting: []byte(`[{"arn": "arn:minio:sqs::hook:webhook"}]`)}
				_, err = metapb.NewObjectsClient(conn).PutBucket(ctx, &metapb.PutBucketRequest{Bucket: &metapb.Bucket{Name: "box", Settings: rules}, Folder: uint64(dfs.RootIno)})
			}
			return err
		}))
		c.enable(&authpb.EnableRequest{})
		c.certified(1)
		var shown string
		c.ok(c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
			w := metapb.NewWebhooksClient(conn)
			if _, err := w.AddWebhook(ctx, &metapb.AddWebhookRequest{Name: "other", Buckets: []string{"box"}, Secret: secret}); err != nil {
				return err
			}
			list, err := w.ListWebhooks(ctx, &metapb.ListWebhooksRequest{})
			shown = list.String()
			return err
		}))
		c.Eventually("look at the rows", func() error { // it fails beside a change
			return errorOf(c.Master(c.Leader()).Inspect(func(v meta.View) error {
				return v.EachEntry(meta.WebhookTable, 0, func(e meta.Entry) (bool, error) { shown += string(e.Value); return true, nil })
			}))
		})
		if shown += c.events(); strings.Contains(shown, "sesame") || !strings.Contains(shown, "S3 webhook other to https://receiver.invalid/s3") {
			t.Errorf("list, rows and audit log: %q", shown)
		}

		var id uint64
		for _, restrict := range []dfs.Restrictions{0, dfs.SquashRoot} {
			var offered *metapb.OfferedWebhooksReply
			var order *metapb.DeliveryOrder
			err := c.gatewayWith(t, auth.S3, restrict).fs.Gateway().CallWebhooks(t.Context(), func(ctx context.Context, w metapb.WebhooksClient) (err error) {
				if offered, err = w.OfferedWebhooks(ctx, &metapb.OfferedWebhooksRequest{}); len(offered.GetWebhooks()) > 0 {
					id = offered.Webhooks[0].Id
				}
				if err == nil {
					order, err = w.ReportDelivery(ctx, &metapb.DeliveryReport{Id: id})
				}
				return err
			})
			if may := restrict == 0; (len(offered.GetWebhooks()) == 1) != may || (order.GetWebhook().GetSecret() == secret) != may || (err == nil) != may {
				t.Errorf("restrictions %d: %v, %v, %v", restrict, offered, order, err)
			}
		}
	})
}

package gateway

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"google.golang.org/grpc"

	"dfs/internal/protocol/receiver"
	"dfs/proto/metapb"
)

func TestWebhookGetsWhatMinIOWouldPost(t *testing.T) {
	t.Parallel()
	s, ctx, posts := newSite(t, Config{}), t.Context(), make(chan string, 100)
	server := httptest.NewTLSServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var body struct {
			EventName, Key string
			Records        []struct {
				S3 struct {
					ConfigurationID string
					Object          struct {
						Key, ETag, ContentType string
						Size                   int
						UserMetadata           map[string]string
					}
				}
			}
		}
		if err := json.NewDecoder(r.Body).Decode(&body); err != nil || r.Header.Get("Authorization") != "Bearer sesame" || r.URL.RequestURI() != "/s3?k=v" {
			t.Errorf("%v: %v, %v", r.URL, r.Header, err)
			return
		}
		posts <- fmt.Sprint(body.EventName, " ", body.Key, " ", body.Records[0].S3)
	}))
	t.Cleanup(server.Close)
	gets := func(parts ...string) {
		t.Helper()
		select {
		case got := <-posts:
			for _, want := range parts {
				if !strings.Contains(got, want) {
					t.Errorf("got %s, want %s", got, want)
				}
			}
		case <-time.After(2 * time.Minute):
			t.Fatalf("no post with %q", parts)
		}
	}
	rule := types.QueueConfiguration{Id: new("all"), QueueArn: new("arn:aws:sqs:eu-west-1:thumbs:webhook"), Events: []types.Event{"s3:ObjectCreated:*", "s3:ObjectRemoved:*"}}
	set := func(c *s3.Client, bucket string, rules ...types.QueueConfiguration) error {
		return errOf(c.PutBucketNotificationConfiguration(ctx, &s3.PutBucketNotificationConfigurationInput{
			Bucket: &bucket, NotificationConfiguration: &types.NotificationConfiguration{QueueConfigurations: rules},
		}))
	}
	c, ann := sdk(s.root), s.key(&metapb.AccessKey{Id: "ann"}, 1000, "ann")
	refused(t, set(c, "box", rule), "dfs s3 webhook add")
	must(t, s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		return errOf(metapb.NewWebhooksClient(conn).AddWebhook(ctx, &metapb.AddWebhookRequest{
			Name: "thumbs", Buckets: []string{"box"}, Secret: receiver.Address{URL: server.URL + "/s3?k=v", Token: "sesame"}.Secret(),
			CaCert: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}),
		}))
	}))
	must(t, ann.Put("anns", nil), s.root.Put("box/before", nil))
	refused(t, set(sdk(ann), "anns", rule), "has no webhook")
	refused(t, set(sdk(ann), "box", rule), "AccessDenied")
	must(t, set(c, "box", rule))
	got, err := c.GetBucketNotificationConfiguration(ctx, &s3.GetBucketNotificationConfigurationInput{Bucket: box})
	if must(t, err); len(got.QueueConfigurations) != 1 || *got.QueueConfigurations[0].QueueArn != *rule.QueueArn || len(got.QueueConfigurations[0].Events) != 2 {
		t.Errorf("the rules are %+v", got.QueueConfigurations)
	}

	must(t, s.root.Put("box/d/a%20b%2B.txt", []byte("hi\n"), "Content-Type", "text/plain", "X-Amz-Meta-Color", "red"))
	gets("s3:ObjectCreated:Put box/d/a b+.txt {all {d%2Fa+b%2B.txt 764efa883dda1e11db47671c4a3bbd9e text/plain 3 map[X-Amz-Meta-Color:red content-type:text/plain]}}")
	has(t, s.root, "box/d/a%20b%2B.txt?notification=1", []byte("hi\n"))
	must(t, s.root.Put("box/copy", nil, "X-Amz-Copy-Source", "box/before"))
	gets("s3:ObjectCreated:Copy box/copy")
	must(t, s.root.Put("box/copy", nil, "X-Amz-Copy-Source", "box/copy", "X-Amz-Metadata-Directive", "REPLACE", "X-Amz-Meta-Done", "yes"))
	gets("s3:ObjectCreated:Copy box/copy", "X-Amz-Meta-Done:yes")

	key := new("parts")
	up, err := c.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{Bucket: box, Key: key})
	must(t, err)
	part, err := c.UploadPart(ctx, &s3.UploadPartInput{Bucket: box, Key: key, UploadId: up.UploadId, PartNumber: new(int32(1)), Body: strings.NewReader("12345")})
	must(t, err)
	parts := &types.CompletedMultipartUpload{Parts: []types.CompletedPart{{ETag: part.ETag, PartNumber: new(int32(1))}}}
	must(t, errOf(c.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{Bucket: box, Key: key, UploadId: up.UploadId, MultipartUpload: parts})))
	gets("s3:ObjectCreated:CompleteMultipartUpload box/parts", "-1 binary/octet-stream 5 ")

	must(t, s.tree.WriteFile("box/photo.png", []byte("1234"), 0o644))
	gets("s3:ObjectCreated:Put box/photo.png", " image/png 4 ")
	must(t, errOf(s.root.Do(io.Discard, http.MethodDelete, "box/copy", nil)))
	gets("s3:ObjectRemoved:Delete box/copy")

	// The rule outlives its webhook, and can still be sent back or removed.
	must(t, s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		return errOf(metapb.NewWebhooksClient(conn).RemoveWebhook(ctx, &metapb.Webhook{Name: "thumbs"}))
	}))
	must(t, set(c, "box", rule, rule), set(c, "box"))
	refused(t, set(c, "box", rule), "has no webhook")
}

package webhook

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/client"
	"dfs/client/files"
	"dfs/client/objects"
	"dfs/internal/base/virtualtime"
	"dfs/internal/protocol/receiver"
	"dfs/internal/wait"
	"dfs/object"
	"dfs/proto/metapb"
	"dfs/test/cluster"
)

// inbox is a receiver without a network.
type inbox struct {
	mu     sync.Mutex
	status int           // of its answers; 0: it hangs
	takes  time.Duration // for each post
	got    []string      // such as "Put a 3": event, key and size
}

func (in *inbox) RoundTrip(req *http.Request) (*http.Response, error) {
	var body struct {
		EventName, Key string
		Records        []struct {
			S3 struct{ Object struct{ Size *int } }
		}
	}
	if err := json.NewDecoder(req.Body).Decode(&body); err != nil {
		return nil, err
	}
	in.mu.Lock()
	status, takes := in.status, in.takes
	in.mu.Unlock()
	if status == 0 || req.URL.Host != "receiver.invalid" {
		<-req.Context().Done()
	}
	if err := wait.Pause(req.Context(), takes); err != nil || req.Context().Err() != nil {
		return nil, cmp.Or(err, req.Context().Err())
	}
	line := body.EventName[strings.LastIndex(body.EventName, ":")+1:] + " " + strings.TrimPrefix(body.Key, "box/")
	if size := body.Records[0].S3.Object.Size; size != nil {
		line += fmt.Sprint(" ", *size)
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if status == http.StatusOK {
		in.got = append(in.got, line)
	}
	return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(""))}, nil
}

func (in *inbox) answer(status int, takes time.Duration) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.status, in.takes = status, takes
}

func (in *inbox) take() (got []string) {
	in.mu.Lock()
	defer in.mu.Unlock()
	got, in.got = in.got, nil
	return got
}

// site is a cluster with the bucket "box" of ann, which sends all its events to the webhook "hook".
type site struct {
	*testing.T
	inbox
	c      *cluster.Cluster
	store  *objects.Store
	bucket objects.Bucket
	mount  *client.FS
	tree   *files.FS // as ann, in the bucket's folder
	outer  *files.FS // as root
	queue  int       // of new gateways
}

var ann = dfs.Cred{UID: 1000, GID: 1000}

func withSite(t *testing.T, o cluster.Options, test func(*site)) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		o.ChunkServers, o.Mem = 3, true
		s := &site{T: t, c: cluster.Start(t, o), inbox: inbox{status: http.StatusOK}}
		s.mount, s.store = s.c.Client(), objects.Start(s.c.Client())
		t.Cleanup(func() { s.ok(s.store.Close()) })
		s.outer = files.As(t.Context(), s.mount, dfs.Cred{})
		s.ok(s.outer.MkdirAll("closed/box", 0o700), s.outer.Chown("closed/box", ann.UID, ann.GID), s.outer.Sync())
		tree, err := s.outer.Within("closed/box")
		s.ok(err)
		top, err := s.mount.Stat(t.Context(), "/closed/box")
		s.ok(err, s.store.PutBucket(t.Context(), &metapb.PutBucketRequest{Bucket: &metapb.Bucket{Name: "box"}, Folder: uint64(top.Ino)}))
		s.tree, s.bucket = tree.As(ann), ownersView(s.store, s.entry())
		s.add("http://receiver.invalid/", "b*")
		s.setRules(object.NotificationRule{Events: []string{created + "*", removed + "*"}})
		test(s)
	})
}

func (s *site) ok(errs ...error) {
	s.Helper()
	if err := errors.Join(errs...); err != nil {
		s.Fatal(err)
	}
}

func errOf[T any](_ T, err error) error { return err }

func (s *site) entry() *metapb.Bucket {
	b, err := s.store.Named(s.Context(), "box")
	s.ok(err)
	return b
}

func (s *site) admin(fn func(context.Context, metapb.WebhooksClient) error) {
	s.Helper()
	s.ok(s.c.Call(func(ctx context.Context, conn *grpc.ClientConn) error { return fn(ctx, metapb.NewWebhooksClient(conn)) }))
}

func (s *site) add(url string, buckets ...string) {
	s.admin(func(ctx context.Context, c metapb.WebhooksClient) error {
		return errOf(c.AddWebhook(ctx, &metapb.AddWebhookRequest{Name: "hook", Buckets: buckets, Secret: receiver.Address{URL: url}.Secret(), Replace: true}))
	})
}

func (s *site) listed() (x *metapb.ListedWebhook) {
	s.admin(func(ctx context.Context, c metapb.WebhooksClient) error {
		reply, err := c.ListWebhooks(ctx, &metapb.ListWebhooksRequest{})
		if err == nil {
			x = reply.Webhooks[0]
		}
		return err
	})
	return x
}

func (s *site) setRules(rules ...object.NotificationRule) {
	for i := range rules {
		rules[i].ARN = "arn:aws:sqs:eu-west-1:HOOK:webhook"
	}
	text, err := json.Marshal(rules)
	b := s.entry()
	b = &metapb.Bucket{Name: b.Name, Made: b.Made, Revision: b.Revision, Settings: map[string][]byte{object.NotificationSetting: text}}
	s.ok(err, s.store.PutBucket(s.Context(), &metapb.PutBucketRequest{Bucket: b}))
}

// gateway starts a Sender. stop ends it in order, and kill so that the cluster hears no more of it.
func (s *site) gateway(host string) (stop, kill func()) {
	cfg, wire := s.c.Access(host)
	fs, err := client.Dial(s.Context(), cfg)
	s.ok(err)
	store := objects.Start(fs)
	sender := New(Config{
		Client: fs, Store: store, Host: host, Transport: &s.inbox, Queue: s.queue, Logger: slog.New(slog.NewTextHandler(s.Output(), nil)),
		Metadata: func(*objects.Object, string) map[string]string { return nil }, Posted: func(string, bool) {},
	})
	ctx, cancel := context.WithCancel(s.Context())
	var wg wait.Group
	wg.Go(func() { sender.Run(ctx) })
	stop = func() { cancel(); wg.Wait() }
	s.Cleanup(func() { stop(); _, _ = store.Close(), fs.Close() }) // its wire may be cut
	return stop, func() { wire.Outage(true); stop() }
}

func (s *site) put(key, data string) {
	s.Helper()
	s.ok(errOf(s.bucket.Put(s.Context(), &objects.Target{Key: key, Size: int64(len(data))}, strings.NewReader(data), func() object.Digest {
		return object.Digest{ETag: fmt.Sprintf("%x", md5.Sum([]byte(data)))}
	})))
}

func (s *site) remove(key string) { s.ok(s.bucket.Remove(s.Context(), objects.Removal{Key: key})...) }

func (s *site) write(name, data string) { s.ok(s.tree.WriteFile(name, []byte(data), 0o644)) }

// gets waits until all has settled, and compares the posts since the last call.
func (s *site) gets(want ...string) {
	s.Helper()
	time.Sleep(15 * time.Second)
	if got := s.take(); !slices.Equal(got, want) {
		s.Errorf("got  %.60q\nwant %.60q", got, want)
	}
}

// says compares the health codes of webhooks.
func (s *site) says(want ...string) {
	s.Helper()
	st, err := s.c.Status()
	s.ok(err)
	var got []string
	for _, r := range st.Reasons {
		if strings.HasPrefix(r.Code, "WEBHOOK") {
			got = append(got, r.Code)
		}
	}
	if !slices.Equal(got, want) {
		s.Errorf("the status has %v, want %v", st.Reasons, want)
	}
}

func TestObjectsAreAnnouncedInOrderFromTheRuleOn(t *testing.T) {
	withSite(t, cluster.Options{Masters: 1}, func(s *site) {
		long := strings.Repeat("f", 300) + "/" + strings.Repeat("k", 300)
		s.put("a", "1") // no gateway knows of the rule yet
		s.put("a", "22")
		s.remove("a")
		s.gateway("one")
		s.gets("Put a 1", "Put a 2", "Delete a")
		for _, key := range []string{"implied/deep/k", "a//b", long, "line\nbreak\"", "folder/"} {
			s.put(key, "")
			s.gets("Put " + key + " 0")
			s.remove(key)
			s.gets("Delete " + key)
		}
		s.put("full/", "")
		s.put("full/k", "")
		s.remove("full/")
		s.gets("Put full/ 0", "Put full/k 0", "Delete full/")

		s.setRules(object.NotificationRule{Events: []string{created + "Put"}, Prefix: "in/", Suffix: "*.jpg"}, object.NotificationRule{Events: []string{created + "*"}, Prefix: "in/a"})
		for _, key := range []string{"in/a.jpg", "in/b.png", "out/c.jpg", "in/d.jpg"} {
			s.put(key, "")
		}
		s.remove("in/a.jpg")
		s.gets("Put in/a.jpg 0", "Put in/d.jpg 0")
		s.says()

		// An idle webhook does not keep the masters writing.
		before, _ := s.c.Status()
		time.Sleep(5 * time.Minute)
		if after, _ := s.c.Status(); after.Commit-before.Commit > 15 {
			s.Errorf("%d entries in five idle minutes", after.Commit-before.Commit)
		}
	})
}

func TestFilesOfMountsAreAnnouncedWhenWhole(t *testing.T) {
	withSite(t, cluster.Options{Masters: 1}, func(s *site) {
		s.gateway("one")
		f, err := s.mount.OpenPath(s.Context(), dfs.Cred{}, "/closed/box/slow", uint32(os.O_CREATE|os.O_WRONLY), 0o644)
		s.ok(err, errOf(f.Write(s.Context(), []byte("half"), 0)))
		s.gets()
		s.ok(errOf(f.Write(s.Context(), []byte("rest"), 4)))
		f.Release()
		s.gets("Put slow 8")

		s.ok(s.tree.Rename("slow", "fast"), s.tree.Symlink("fast", "link"), s.outer.Chmod("closed/box/fast", 0o664), s.tree.Mkdir("d", 0o755))
		s.gets("Delete slow", "Put fast 8")
		s.write("d/x", "123")
		s.gets("Put d/x 3")
		s.ok(s.tree.Rename("d", "e"))
		s.gets("Delete d/x", "Put e/x 3")
		s.ok(s.outer.Mkdir("outside", 0o755), s.outer.WriteFile("outside/y", []byte("y"), 0o644), s.outer.Rename("outside", "closed/box/in"))
		time.Sleep(5 * time.Second)
		if got := slices.Compact(s.take()); !slices.Equal(got, []string{"Put in/y 1"}) { // its close may come after the move
			s.Errorf("a folder moves in: %q", got)
		}
		s.ok(s.tree.Remove("e/x"), s.tree.Remove("e"), s.tree.Remove("link"))
		s.gets("Delete e/x")
		s.says()

		// The owner of the bucket may not list this folder.
		s.ok(s.outer.Mkdir("closed/box/private", 0o700), s.outer.WriteFile("closed/box/private/secret", nil, 0o644))
		s.gets()
		s.ok(s.outer.Rename("closed/box/private", "closed/box/renamed"))
		s.gets()
		time.Sleep(5 * time.Minute)
		s.ok(s.outer.Chmod("closed/box/renamed", 0o755))
		s.gets("Put renamed/secret 0")
		s.says()

		s.ok(s.outer.Rename("closed/box/in", "outside"))
		s.gets()
		s.says("WEBHOOK_GAP")

		// The rename reaches the masters before the bytes do.
		s.setRules(object.NotificationRule{Events: []string{created + "*"}, Suffix: ".jpg"})
		s.write("photo.tmp", "12345")
		s.ok(s.tree.Rename("photo.tmp", "photo.jpg"))
		s.gets("Put photo.jpg 5")
	})
}

func TestVersionsAndMarkersAreAnnounced(t *testing.T) {
	withSite(t, cluster.Options{Masters: 1}, func(s *site) {
		s.ok(s.bucket.SetVersioning(s.Context(), &metapb.Versioning{Status: uint32(object.Enabled)}))
		s.gateway("one")
		s.put("k", "1")
		s.remove("k")
		s.gets("Put k 1", "DeleteMarkerCreated k")
		s.write("m", "22")
		s.gets("Put m 2")
		s.ok(s.tree.Remove("m"))
		s.gets("DeleteMarkerCreated m")
		page, err := s.bucket.List(s.Context(), objects.Query{Prefix: "k", Versions: true, Limit: 10})
		s.ok(err)
		for _, k := range slices.Backward(page.Keys) {
			s.ok(s.bucket.Remove(s.Context(), objects.Removal{Key: "k", Version: object.VersionID(k.Version)})...)
		}
		s.gets("Delete k", "Delete k")
	})
}

func TestDeadReceiverDelaysNobodyAndShows(t *testing.T) {
	withSite(t, cluster.Options{Masters: 1}, func(s *site) {
		time.Sleep(3 * time.Minute)
		if s.says("WEBHOOK_LATE"); s.listed().Condition != "no-gateway" {
			s.Errorf("without a gateway: %v", s.listed())
		}
		s.gateway("one")
		s.put("first", "1")
		s.gets("Put first 1")
		s.says()
		for status, text := range map[int]string{0: "not answered", http.StatusBadRequest: "400 Bad Request", http.StatusFound: "no redirect"} {
			s.answer(status, 0)
			began := time.Now()
			s.put("a", "1")
			s.put("b", "1")
			s.remove("a")
			if took := time.Since(began); took > time.Second {
				s.Errorf("three requests took %v", took)
			}
			time.Sleep(70 * time.Second)
			if x := s.listed(); x.Condition != "late" || x.State.Backlog != 3 || x.State.StuckAt != "box/a" || !strings.Contains(x.State.Error, text) {
				s.Errorf("the receiver answers %d: %v", status, x)
			}
			s.says("WEBHOOK_LATE")
			s.answer(http.StatusOK, 0)
			time.Sleep(postTimeout)
			s.gets("Put a 1", "Put b 1", "Delete a")
			s.says()
		}

		// A corrected address gets the backlog.
		s.add("http://misspelt.invalid/", "box")
		time.Sleep(2 * reportEvery)
		s.put("c", "1")
		s.gets()
		s.add("http://receiver.invalid/", "box")
		time.Sleep(postTimeout)
		s.gets("Put c 1")

		// A bucket that loses the webhook loses its backlog, and later begins anew.
		s.answer(http.StatusBadRequest, 0)
		s.put("dropped", "1")
		s.add("http://receiver.invalid/", "other")
		s.gets()
		s.answer(http.StatusOK, 0)
		s.put("unannounced", "1")
		if s.gets(); s.listed().Condition != "unused" {
			s.Errorf("without a bucket: %v", s.listed())
		}
		s.add("http://receiver.invalid/", "box")
		s.put("d", "1")
		time.Sleep(lookEvery)
		s.gets("Put d 1")
	})
}

func TestEachEventComesThroughKillsOfGatewayLeaderAndReceiver(t *testing.T) {
	withSite(t, cluster.Options{}, func(s *site) {
		var want []string
		write := func() {
			for range 10 {
				key := fmt.Sprint("k", len(want))
				s.put(key, "1")
				s.write(key+"m", "22")
				s.ok(s.tree.Sync())
				time.Sleep(200 * time.Millisecond)
				s.remove(key)
				want = append(want, "Put "+key+" 1", "Put "+key+"m 2", "Delete "+key)
			}
		}
		s.answer(http.StatusOK, 300*time.Millisecond) // so each fault meets a backlog
		_, kill := s.gateway("one")
		write()
		stop, _ := s.gateway("two")
		kill()
		write()
		s.c.Eventually("takeover", func() error { return map[bool]error{false: errors.New("none")}[s.listed().State.GetGateway() == "two"] })
		leader := s.c.Leader()
		s.c.Kill(leader)
		write()
		s.c.Restart(leader)
		s.answer(http.StatusServiceUnavailable, 0)
		write()
		s.gateway("three")
		stop()
		s.answer(http.StatusOK, 0)
		time.Sleep(time.Minute)

		got := s.take()
		var firsts []string
		for _, line := range got {
			if !slices.Contains(firsts, line) {
				firsts = append(firsts, line)
			}
		}
		if !slices.Equal(firsts, want) || len(got) > len(want)+10 { // only those of the last seconds before the kill come twice
			s.Errorf("got %d posts, want %d:\n%q", len(got), len(want), got)
		}
		s.says()
	})
}

func TestGapAnnouncesYoungObjectsAndShows(t *testing.T) {
	withSite(t, cluster.Options{Masters: 1, FeedBytes: 8 << 10}, func(s *site) {
		stop, _ := s.gateway("one")
		s.put("old", "1")
		s.put("removed", "1")
		s.gets("Put old 1", "Put removed 1")
		time.Sleep(5 * time.Minute)
		s.put("last", "1")
		s.gets("Put last 1")
		stop()

		s.remove("removed")
		s.put("young", "1")
		s.write("backdated", "22")
		s.ok(s.tree.Chtimes("backdated", time.Unix(1, 0), time.Unix(1, 0)), s.tree.Rename("old", "renamed"), s.tree.Sync())
		for i := range 300 {
			s.ok(s.outer.WriteFile(fmt.Sprint("elsewhere", i), bytes.Repeat([]byte{1}, i%2), 0o644))
		}
		s.ok(s.outer.Sync())
		time.Sleep(5 * time.Minute)
		s.gateway("two")
		s.gets("Put backdated 2", "Put last 1", "Put renamed 1", "Put young 1")
		s.says("WEBHOOK_GAP")
		s.put("next", "1")
		s.gets("Put next 1")

		s.admin(func(ctx context.Context, c metapb.WebhooksClient) error {
			used, err := c.OfferedWebhooks(ctx, &metapb.OfferedWebhooksRequest{})
			if err != nil {
				return err
			}
			yesterdays := &metapb.WebhookGap{Bucket: "box", ToNanos: time.Now().Add(-25 * time.Hour).UnixNano()}
			return errOf(c.ReportDelivery(ctx, &metapb.DeliveryReport{Id: used.Webhooks[0].Id, Gap: yesterdays}))
		})
		s.gets()
		s.says()
	})
}

func TestOutageBeyondQueueAndFeedAnnouncesEachSurvivor(t *testing.T) {
	withSite(t, cluster.Options{Masters: 1, FeedBytes: 8 << 10}, func(s *site) {
		s.queue = 4
		s.gateway("one")
		s.answer(http.StatusServiceUnavailable, 0)
		time.Sleep(time.Second)
		for i := range 100 {
			if s.put(fmt.Sprint(i), "1"); i%2 == 1 {
				s.remove(fmt.Sprint(i))
			}
			time.Sleep(time.Second)
		}
		if state := s.listed().State; !state.Full || state.Backlog > 6 { // one is under way, and one waits for room
			s.Errorf("during the outage: %v", state)
		}
		s.answer(http.StatusOK, 0)
		time.Sleep(15 * time.Second)
		got := s.take()
		for i := 0; i < 100; i += 2 {
			if !slices.Contains(got, fmt.Sprint("Put ", i, " 1")) {
				s.Fatalf("%d is missing in %q", i, got)
			}
		}
		s.says("WEBHOOK_GAP")
	})
}

func TestRulesAreReadAsClientsWriteThem(t *testing.T) {
	const arn, put = "<Queue>arn:minio:sqs::a:webhook</Queue>", "<Event>s3:ObjectCreated:*</Event>"
	filter := func(name string) string { return "<FilterRule><Name>" + name + "</Name><Value>a</Value></FilterRule>" }
	for text, want := range map[string]string{
		arn + put + "<Filter><S3Key>" + filter("Prefix") + filter("suffix") + "</S3Key></Filter>": "[s3:ObjectCreated:*] a a}",
		arn + put + "<Filter><S3Key></S3Key></Filter>":                                            "[s3:ObjectCreated:*]  }",
		arn + put + "<Event>s3:ObjectRemoved:*</Event><Event>s3:ObjectAccessed:*</Event>":         "[s3:ObjectCreated:* s3:ObjectRemoved:*]",
		arn + put + "<Event>s3:ObjectAccessed:*</Event>":                                          "does not implement",
		arn + put + "<Filter><S3Key>" + filter("prefix") + filter("prefix") + "</S3Key></Filter>": "at most one prefix",
		arn + put + "<Filter><Tag/></Filter>":                                                     "does not implement",
		arn + arn + put:                                                                           "twice",
		arn:                                                                                       "needs an event",
		put + "<Queue>arn:minio:sqs::a:amqp</Queue>":                                              "names no webhook",
		"<": "is no NotificationConfiguration",
	} {
		rules, err := Parse([]byte("<NotificationConfiguration><QueueConfiguration>" + text + "</QueueConfiguration></NotificationConfiguration>"))
		if got := fmt.Sprint(rules, err); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

package gateway

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"dfs/auth"
	"dfs/client"
	"dfs/internal/protocol/allowance"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
	"dfs/test/s3client"
)

// newRateSite returns a site whose client says that it is a gateway, as that of dfs-s3 does.
func newRateSite(t *testing.T) *site {
	s := newSite(t, Config{})
	fs, err := client.Dial(t.Context(), client.Config{Masters: s.cluster.Masters(), Keys: auth.NewRing(), Gateway: true, Logger: s.cfg.Logger})
	must(t, err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	second := &site{t: t, cluster: s.cluster, tree: s.tree}
	second.Gateway = Start(t.Context(), Config{Client: fs, Listener: listener, Logger: s.cfg.Logger, Registry: prometheus.NewRegistry()})
	t.Cleanup(func() { must(t, second.Close(), fs.Close()) })
	second.root = s3client.New("http://"+listener.Addr().String(), s.root.ID, s.root.Secret)
	return second
}

// setRate sets the rates of a key, and waits until the gateway has them.
func (s *site) setRate(key string, read, write, operations uint64) {
	must(s.t, s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		return errOf(adminpb.NewRatesClient(conn).SetRate(ctx, &adminpb.SetRateRequest{Kind: adminpb.RateLimit_KEY, Name: []byte(key), Read: &read, Write: &write, Operations: &operations}))
	}))
	s.cluster.Eventually("the gateway's share", func() error {
		for resource, want := range [...]uint64{read, write, operations} {
			if got := s.cfg.Client.Rates().ForKey(key).Share(allowance.Resource(resource)); got != float64(want) && (want > 0 || !math.IsInf(got, 1)) {
				return fmt.Errorf("it is %v", got)
			}
		}
		return nil
	})
}

func TestBodiesOfALimitedKeyArePaced(t *testing.T) {
	t.Parallel()
	s, data := newRateSite(t), randomBytes(1<<20+5)
	ann := s.key(&metapb.AccessKey{Id: "ann"}, 1000, "ann")
	must(t, ann.Put("photos", nil))
	s.setRate("ann", 512<<10, 512<<10, 0)
	for i, transfer := range []func(){func() { must(t, ann.Put("photos/k", data)) }, func() { has(t, ann, "photos/k", data) }} {
		began := time.Now()
		if transfer(); time.Since(began) < 1500*time.Millisecond { // the rest is the burst and the last piece
			t.Errorf("transfer %d has taken only %v", i, time.Since(began))
		}
	}
}

func TestLimitedKeyGetsSlowDownAndLeavesRoomForOthers(t *testing.T) {
	t.Parallel()
	s := newRateSite(t)
	ann := s.key(&metapb.AccessKey{Id: "ann"}, 1000, "ann")
	must(t, ann.Put("photos", nil), ann.Put("photos/k", nil))
	s.setRate("ann", 0, 0, 2)
	forged := s3client.New(ann.URL, ann.ID, "wrong")
	for range 50 {
		refused(t, errOf(forged.Get("photos/k")), "SignatureDoesNotMatch")
	}
	has(t, ann, "photos/k", nil) // those have not spent its limit
	var parallel sync.WaitGroup
	for range 6 { // the last ones wait for seconds, and yet get no refusal
		parallel.Go(func() { has(t, ann, "photos/k", nil) })
	}
	parallel.Wait()
	temporary := s.assume(ann, "")

	// One request that removes many keys counts as that many.
	many := []byte("<Delete>" + strings.Repeat("<Object><Key>none</Key></Object>", 1000) + "</Delete>")
	sum := md5.Sum(many)
	must(t, errOf(ann.Do(io.Discard, http.MethodPost, "photos?delete", many, "Content-Md5", base64.StdEncoding.EncodeToString(sum[:]))))
	refused(t, errOf(temporary.Get("photos/k")), "SlowDown")
	must(t, s.root.Put("box/k", nil))

	// Uploads that never end would take all slots of the gateway.
	s.setRate("ann", 0, 1<<20, 0)
	ctx, cancel := context.WithCancel(t.Context())
	var uploads sync.WaitGroup
	var ended atomic.Int32
	for range keyRequestsMax {
		req, err := ann.Request(http.MethodPut, "photos/slow", make([]byte, 64<<10))
		must(t, err)
		rest, hold := io.Pipe()
		context.AfterFunc(ctx, func() { hold.Close() })
		req.Body = io.NopCloser(io.MultiReader(io.LimitReader(req.Body, 16<<10), rest))
		uploads.Go(func() {
			if reply, err := ann.HTTP.Do(req.WithContext(ctx)); err == nil {
				reply.Body.Close()
			}
			ended.Add(1)
		})
	}
	s.cluster.Eventually("all uploads", func() error {
		if n, _ := s.cfg.Client.Rates().ForKey("ann").CountRequests(0); n+int(ended.Load()) < keyRequestsMax {
			return errors.New("some have not begun")
		}
		return nil
	})
	refused(t, errOf(ann.Get("photos/k")), "too many requests under way")
	has(t, s.root, "box/k", nil)
	cancel()
	uploads.Wait()
	s.cluster.Eventually("room for the key", func() error { return errOf(ann.Get("photos/k")) })
}

// Package gateway serves S3 over a client of dfs. It keeps no state. It finds the operation of a request and checks its rights.
// The library versitygw checks signatures of version 4, reads parameters, and calls this package as its backend. docs/internals/s3.md explains the whole.
//
// The HTTP server uses the memory of a request's strings again. Clone each string that outlives its request.
package gateway

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3api/controllers"
	"github.com/versity/versitygw/s3api/middlewares"
	"golang.org/x/sync/semaphore"

	"dfs/client"
	"dfs/client/objects"
	"dfs/internal/wait"
	"dfs/object"
	"dfs/object/policy"
	"dfs/proto/metapb"
	"dfs/s3/issuer"
	"dfs/s3/lifecycle"
	"dfs/s3/webhook"
)

// Bounds of a gateway.
const (
	connectionsMax = 4096
	requestsMax    = 1024     // under way; further ones get SlowDown
	documentsBytes = 64 << 20 // of all large XML documents under way
	headerBytes    = 16 << 10 // a key of 1,024 bytes may take three times as many, and a copy has two
	idleTimeout    = 2 * time.Minute
	closeTimeout   = 5 * time.Second
)

// Config says what a gateway serves, and where.
type Config struct {
	Client   *client.FS // right after its Dial, with Config.Gateway
	Listener net.Listener
	TLS      *tls.Config // nil: plain HTTP
	Region   string      // that clients must name; empty: any
	Domain   string      // BUCKET.Domain names a bucket; empty: only paths do
	// BrowserListener gets the page for buckets, with the same TLS. nil: there is none.
	BrowserListener net.Listener
	// BrowserEndpoint is the URL at which browsers reach Listener. Empty: the host of the page, at the port of Listener.
	BrowserEndpoint string
	// Host and URL name the gateway in the status of webhooks, and in events.
	Host, URL string
	// TrustedProxies may say which client a request comes from.
	TrustedProxies Proxies
	// UploadsIdle is after how long without a new part the gateway removes an upload. 0: never.
	UploadsIdle time.Duration
	// Origins may use the buckets without CORS rules from a browser.
	Origins []string
	// TrimSlashes drops the slashes at the beginning of keys, as MinIO does.
	TrimSlashes bool
	// Kubernetes has the public keys for trust rules that name it as their issuer.
	Kubernetes issuer.Kubernetes
	// Day is the length of a day in lifecycle rules, for tests. 0: 24 hours.
	Day      time.Duration
	Logger   *slog.Logger
	Registry prometheus.Registerer
}

// Gateway is a running gateway.
type Gateway struct {
	cfg       Config
	store     *objects.Store
	sender    *webhook.Sender
	server    *fasthttp.Server
	id        string     // in answers
	app       *fiber.App // it routes nothing: the library wants its kind of request
	library   library
	unused    middlewares.RootUserConfig // the library wants a key with all rights
	metrics   *metrics
	active    atomic.Int64
	documents *semaphore.Weighted
	returns   *semaphore.Weighted // see returnsMax
	untrusted sync.Once           // warns of a proxy that is not trusted

	policies    memo[*metapb.Bucket, policy.Policy] // a changed bucket is another message
	keyPolicies memo[*metapb.AccessKey, policy.Policy]
	lifecycles  memo[*metapb.Bucket, *lifecycle.Config]
	signingKeys memo[string, []byte]

	issuers *issuer.Verifier
	tokens  memo[string, *provenToken]

	ctx    context.Context
	cancel context.CancelFunc
	wg     wait.Group
}

// Start begins to serve.
func Start(ctx context.Context, cfg Config) *Gateway {
	cfg.Day = cmp.Or(cfg.Day, 24*time.Hour)
	g := &Gateway{
		cfg: cfg, documents: semaphore.NewWeighted(documentsBytes), returns: semaphore.NewWeighted(returnsMax), id: rand.Text(), app: fiber.New(),
		library: controllers.New(&calls{}, nil, nil, nil, nil, false, false, cfg.Domain, partsMax), unused: middlewares.RootUserConfig{Access: rand.Text(), Secret: rand.Text()},
	}
	g.server = &fasthttp.Server{
		Handler: g.servePort, ErrorHandler: refuseUnread, Name: "dfs", Logger: slog.NewLogLogger(cfg.Logger.Handler(), slog.LevelDebug), SecureErrorLogMessage: true,
		Concurrency: connectionsMax, ReadBufferSize: headerBytes, WriteBufferSize: 8 << 10, ReadTimeout: patience, IdleTimeout: idleTimeout, CloseOnShutdown: true,
		StreamRequestBody: true, DisablePreParseMultipartForm: true, // else it keeps bodies in memory, and forms in temporary files
	}
	g.ctx, g.cancel = context.WithCancel(context.WithoutCancel(ctx))
	g.store = objects.Start(cfg.Client)
	g.tokens.most, g.signingKeys.most = sessionsKept, sessionsKept
	g.issuers = issuer.New(issuer.Config{Kubernetes: cfg.Kubernetes, Logger: cfg.Logger})
	g.metrics = newMetrics(g)
	g.sender = g.newSender()
	g.wg.Go(func() { g.accept(pacedListener{cfg.Listener, g.ctx, false}) })
	if cfg.BrowserListener != nil {
		g.wg.Go(func() { g.accept(pacedListener{cfg.BrowserListener, g.ctx, true}) })
	}
	g.wg.Go(g.lifecycleLoop)
	g.wg.Go(g.expireLoop)
	g.wg.Go(func() { g.sender.Run(g.ctx) })
	return g
}

// accept serves a port until Close.
func (g *Gateway) accept(listener net.Listener) {
	if g.cfg.TLS != nil {
		listener = tls.NewListener(listener, g.cfg.TLS)
	}
	if err := g.server.Serve(listener); err != nil && g.ctx.Err() == nil {
		g.cfg.Logger.Error("the gateway accepts no connections any more", "err", err)
		g.cancel()
	}
}

// region returns the region that answers name.
func (g *Gateway) region() string { return cmp.Or(g.cfg.Region, object.Region) }

// Done is closed when the gateway has stopped serving.
func (g *Gateway) Done() <-chan struct{} { return g.ctx.Done() }

// Close gives the requests under way a moment, and ends the gateway. The caller closes the client.
func (g *Gateway) Close() error {
	ctx, cancel := context.WithTimeout(g.ctx, closeTimeout)
	defer cancel()
	if err := g.server.ShutdownWithContext(ctx); err != nil {
		g.cfg.Logger.Info("some requests are broken off", "requests", g.active.Load())
	}
	g.cancel()
	_ = g.cfg.Listener.Close() // the server has done so, unless it had not begun yet
	if g.cfg.BrowserListener != nil {
		_ = g.cfg.BrowserListener.Close()
	}
	g.wg.Wait()
	return g.store.Close()
}

// calls is the backend of the library. Its methods take the bucket from the request, which has checked the rights.
type calls struct{ backend.BackendUnsupported }

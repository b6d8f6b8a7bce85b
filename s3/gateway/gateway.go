// Package gateway serves S3 over a client of dfs. It keeps no state. The package s3api of versitygw reads the requests and checks
// their signatures, and this package is its backend. docs/s3.md explains the whole.
//
// The HTTP server uses the memory of a request's strings again. Clone each string that outlives its request.
package gateway

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3api"
	"github.com/versity/versitygw/s3api/middlewares"
	"golang.org/x/sync/semaphore"

	"dfs/client"
	"dfs/client/objects"
	"dfs/object"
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
	Region   string      // empty: object.Region
	Domain   string      // BUCKET.Domain names a bucket; empty: only paths do
	// UploadsIdle is after how long without a new part the gateway removes an upload. 0: never.
	UploadsIdle time.Duration
	Logger      *slog.Logger
	Registry    prometheus.Registerer
}

// Gateway is a running gateway.
type Gateway struct {
	cfg       Config
	store     *objects.Store
	app       *fiber.App
	server    *fasthttp.Server
	protocol  fasthttp.RequestHandler
	metrics   *metrics
	active    atomic.Int64
	documents *semaphore.Weighted

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// Start begins to serve.
func Start(ctx context.Context, cfg Config) (*Gateway, error) {
	g := &Gateway{cfg: cfg, documents: semaphore.NewWeighted(documentsBytes)}
	unused := middlewares.RootUserConfig{Access: rand.Text(), Secret: rand.Text()} // the library wants a key with all rights
	api, err := s3api.New(&calls{}, unused, cmp.Or(cfg.Region, object.Region), accounts{g: g}, nil, nil, nil, outcomes{},
		s3api.WithQuiet(), s3api.WithKeepAlive(), s3api.WithConcurrencyLimiter(connectionsMax, connectionsMax), s3api.WithHostStyle(cfg.Domain))
	if err != nil {
		return nil, err
	}
	// The library has no option for a listener or for timeouts, so this takes its server.
	field := reflect.ValueOf(api).Elem().FieldByName("app")
	if !field.IsValid() || field.Type() != reflect.TypeFor[*fiber.App]() {
		return nil, errors.New("this version of versitygw keeps its server elsewhere")
	}
	app := (*fiber.App)(field.UnsafePointer())
	g.app, g.protocol, g.server = app, app.Handler(), app.Server()
	s := g.server
	s.Handler, s.Name, s.ReadBufferSize, s.WriteBufferSize = g.serve, "dfs", headerBytes, 8<<10
	s.ReadTimeout, s.IdleTimeout, s.CloseOnShutdown = patience, idleTimeout, true
	s.DisablePreParseMultipartForm = true // else it writes forms to temporary files

	g.ctx, g.cancel = context.WithCancel(context.WithoutCancel(ctx))
	g.store = objects.Start(cfg.Client)
	g.metrics = newMetrics(g)
	var listener net.Listener = pacedListener{cfg.Listener, g.ctx}
	if cfg.TLS != nil {
		listener = tls.NewListener(listener, cfg.TLS)
	}
	g.wg.Go(func() {
		if err := s.Serve(listener); err != nil && g.ctx.Err() == nil {
			cfg.Logger.Error("the gateway accepts no connections any more", "err", err)
			g.cancel()
		}
	})
	if cfg.UploadsIdle > 0 {
		g.wg.Go(g.expireLoop)
	}
	return g, nil
}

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
	g.wg.Wait()
	return g.store.Close()
}

// calls is the backend of the library. What it lacks answers NotImplemented.
type calls struct{ backend.BackendUnsupported }

// Package webui serves the page of a master for browsers. The page only reads, has no script, and loads nothing from
// elsewhere. It asks the leader for the same facts as the dfs command does.
package webui

import (
	"bytes"
	"context"
	"crypto/tls"
	_ "embed" // for the template and the style
	"fmt"
	"html/template"
	"log/slog"
	"net"
	"net/http"
	"time"

	"golang.org/x/net/netutil"

	"dfs/internal/disk"
	"dfs/internal/wait"
	"dfs/proto/adminpb"
)

// Bounds for programs that reach the port.
const (
	connectionsMax = 256
	requestTimeout = 5 * time.Second
	replyTimeout   = 30 * time.Second
	headerBytesMax = 32 << 10
)

var (
	//go:embed page.html
	source string
	//go:embed page.css
	style []byte
)

// Config says where a page is served, and where its facts come from.
type Config struct {
	Listen string
	Master string   // its name
	Hosts  []string // names and addresses for the certificate; links have the first
	Logger *slog.Logger
	Now    func() time.Time

	FS        disk.FS
	OwnFile   string        // keeps the certificate that the server makes
	Valid     time.Duration // of that certificate; 0: as long as browsers accept
	GivenFile string        // has an admin's certificate; empty: none

	Leader     func() (adminpb.AdminClient, error)
	AccessKeys func(context.Context) (first []AccessKey, more bool, err error)                   // nil: there are none
	Buckets    func(context.Context) (first []Bucket, more bool, err error)                      // likewise
	Rates      func(context.Context, *adminpb.ListRatesRequest) (*adminpb.ListRatesReply, error) // likewise
	Leaderless func() *adminpb.StatusReply                                                       // the status while no leader answers
}

// Server serves a page until Close.
type Server struct {
	cfg      Config
	listener net.Listener
	http     *http.Server
	template *template.Template
	identity identity
	logins   logins
	history  history
	cancel   context.CancelFunc
	wg       wait.Group
}

// Start begins to serve, and to keep the figures of the last hour.
func Start(cfg Config) (s *Server, err error) {
	s = &Server{cfg: cfg, identity: identity{cfg: cfg}}
	if s.template, err = template.New("").Funcs(functions).Parse(source); err != nil {
		return nil, err
	}
	if _, err := s.identity.certificate(nil); err != nil {
		return nil, fmt.Errorf("certificate of the page: %w", err)
	}
	if s.listener, err = net.Listen("tcp", cfg.Listen); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", s.serveOverview)
	mux.HandleFunc("GET /login", s.serveLogin)
	mux.HandleFunc("GET /page.css", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/css; charset=utf-8")
		_, _ = w.Write(style)
	})
	s.cancel, s.http = cancel, &http.Server{
		Handler: confined(mux), BaseContext: func(net.Listener) context.Context { return ctx },
		ReadTimeout: requestTimeout, WriteTimeout: replyTimeout, IdleTimeout: replyTimeout, MaxHeaderBytes: headerBytesMax,
		ErrorLog: slog.NewLogLogger(cfg.Logger.Handler(), slog.LevelDebug), // each browser first refuses the certificate
	}
	secure := tls.NewListener(netutil.LimitListener(s.listener, connectionsMax), &tls.Config{GetCertificate: s.identity.certificate, MinVersion: tls.VersionTLS13})
	s.wg.Go(func() { _ = s.http.Serve(secure) }) // it ends with the error of Close
	s.wg.Go(func() { s.sample(ctx) })
	return s, nil
}

// confined tells browsers that the page runs no script, and belongs into no frame and no cache.
func confined(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Security-Policy", "default-src 'none'; style-src 'self'; img-src data:; frame-ancestors 'none'; base-uri 'none'; form-action 'none'")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Referrer-Policy", "no-referrer")
		w.Header().Set("Cache-Control", "no-store")
		h.ServeHTTP(w, r)
	})
}

// Addr returns the address on which the server listens.
func (s *Server) Addr() string { return s.listener.Addr().String() }

// Close ends all requests.
func (s *Server) Close() error {
	s.cancel()
	err := s.http.Close()
	s.wg.Wait()
	return err
}

func (s *Server) serveOverview(w http.ResponseWriter, r *http.Request) {
	if !s.loggedIn(r) {
		s.render(w, http.StatusForbidden, "login", "You are not logged in.")
		return
	}
	o := s.overview(r.Context())
	o.Live = r.URL.Query().Has("live")
	s.render(w, http.StatusOK, "overview", o)
}

func (s *Server) render(w http.ResponseWriter, code int, name string, facts any) {
	var b bytes.Buffer
	if err := s.template.ExecuteTemplate(&b, name, facts); err != nil {
		s.cfg.Logger.Error("cannot make the page", "err", err)
		http.Error(w, "The master cannot make this page: see its log.", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(code)
	_, _ = w.Write(bytes.ToValidUTF8(b.Bytes(), []byte("\uFFFD"))) // a browser that has gone needs no error
}

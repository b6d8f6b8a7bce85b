package issuer

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"dfs/internal/base/virtualtime"
	"dfs/object/trust"
	"dfs/proto/metapb"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newKey() crypto.Signer { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

// provider is an issuer.
type provider struct {
	url     string
	key     atomic.Pointer[crypto.Signer]
	fault   atomic.Pointer[http.HandlerFunc] // answers in its place
	fetches atomic.Int32
}

func newProvider(url string) *provider {
	p := &provider{url: url}
	p.key.Store(new(newKey()))
	return p
}

func (p *provider) fail(with http.HandlerFunc) { p.fault.Store(&with) }

func (p *provider) jwks() string {
	return fmt.Sprintf(`{"keys":[{"kty":"of the future"},%s]}`, must(json.Marshal(jose.JSONWebKey{Key: (*p.key.Load()).Public()})))
}

func (p *provider) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	discovers := req.URL.Path == "/.well-known/openid-configuration"
	if discovers {
		p.fetches.Add(1)
	}
	if fault := p.fault.Load(); fault != nil {
		(*fault)(w, req)
	} else if discovers {
		fmt.Fprintf(w, `{"issuer":%q,"jwks_uri":"%[1]s/keys"}`, p.url)
	} else {
		fmt.Fprint(w, p.jwks())
	}
}

func (p *provider) rule() *metapb.TrustRule {
	return &metapb.TrustRule{Issuer: p.url, Audience: "dfs", Subject: "job:*"}
}

type claims = map[string]any

func (p *provider) claims(changes claims) []byte {
	all := claims{"iss": p.url, "aud": []string{"other", "dfs"}, "sub": "job:1", "exp": time.Now().Add(time.Hour).Unix()}
	maps.Copy(all, changes)
	maps.DeleteFunc(all, func(_ string, value any) bool { return value == nil })
	return must(json.Marshal(all))
}

func sign(algorithm jose.SignatureAlgorithm, key any, options *jose.SignerOptions, payload []byte) string {
	return must(must(must(jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: key}, options)).Sign(payload)).CompactSerialize())
}

func (p *provider) token(changes claims) string {
	return sign(jose.ES256, *p.key.Load(), nil, p.claims(changes))
}

// pipes is a listener for virtual time.
type pipes chan net.Conn

func (p pipes) Accept() (net.Conn, error) {
	if c, open := <-p; open {
		return c, nil
	}
	return nil, net.ErrClosed
}
func (p pipes) Close() error   { close(p); return nil }
func (p pipes) Addr() net.Addr { return &net.TCPAddr{} }

// inMemory returns a verifier that reaches two issuers, and nothing else.
func inMemory(t *testing.T) (_ *Verifier, a, b *provider) {
	a, b = newProvider("http://localhost:1"), newProvider("http://localhost:2")
	listeners := map[string]pipes{}
	for _, p := range []*provider{a, b} {
		l, server := make(pipes), &http.Server{Handler: p}
		listeners[strings.TrimPrefix(p.url, "http://")] = l
		go func() { _ = server.Serve(l) }()
		t.Cleanup(func() { _ = server.Close() })
	}
	return New(Config{Logger: slog.New(slog.DiscardHandler), dial: func(_ context.Context, _, address string) (net.Conn, error) {
		if listeners[address] == nil {
			t.Errorf("a request goes to %s", address)
			return nil, net.ErrClosed
		}
		near, far := net.Pipe()
		listeners[address] <- far
		return near, nil
	}}), a, b
}

// expect verifies a token, and returns how long that took.
func expect(t *testing.T, v *Verifier, token string, rule *metapb.TrustRule, want error, text string) time.Duration {
	t.Helper()
	began := time.Now()
	if _, err := v.Verify(t.Context(), token, []*metapb.TrustRule{rule}); errors.Unwrap(err) != want || err == nil != (want == nil) || !strings.Contains(fmt.Sprint(err), text) {
		t.Errorf("got %v; want %v, with %q", err, want, text)
	}
	return time.Since(began)
}

func TestOnlyTheIssuersOwnTokensCount(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		v, p, stranger := inMemory(t)
		good, encode := strings.Split(p.token(nil), "."), base64.RawURLEncoding.EncodeToString
		ownKeys := (&jose.SignerOptions{EmbedJWK: true}).WithHeader("jku", stranger.url+"/keys")
		for token, want := range map[string]error{
			p.token(nil): nil, p.token(claims{"aud": "dfs", "iss": p.url + "/"}): nil,

			p.token(claims{"aud": "other"}): ErrUntrusted, p.token(claims{"aud": nil}): ErrUntrusted, p.token(claims{"sub": "my-job:1"}): ErrUntrusted,
			p.token(claims{"sub": nil}): ErrUntrusted, p.token(claims{"iss": p.url + "0"}): ErrUntrusted, stranger.token(nil): ErrUntrusted,

			p.token(claims{"exp": time.Now().Unix() - 1}): ErrExpired, p.token(claims{"exp": nil}): ErrExpired,

			p.token(claims{"nbf": time.Now().Add(10 * time.Minute).Unix()}):          ErrInvalid,
			stranger.token(claims{"iss": p.url}):                                     ErrInvalid,
			sign(jose.ES256, *stranger.key.Load(), ownKeys, p.claims(nil)):           ErrInvalid,
			sign(jose.HS256, []byte(p.jwks()), nil, p.claims(nil)):                   ErrInvalid,
			good[0] + "." + encode(p.claims(claims{"sub": "job:2"})) + "." + good[2]: ErrInvalid,
			encode([]byte(`{"alg":"none"}`)) + "." + good[1] + ".":                   ErrInvalid,
			"a.b.c": ErrInvalid,
		} {
			expect(t, v, token, p.rule(), want, "")
		}
		if stranger.fetches.Load() != 0 {
			t.Error("a token has led to another issuer")
		}
		_, edwards, _ := ed25519.GenerateKey(nil)
		for algorithm, key := range map[jose.SignatureAlgorithm]crypto.Signer{jose.RS256: must(rsa.GenerateKey(rand.Reader, 1024)), jose.EdDSA: edwards} {
			time.Sleep(time.Millisecond)
			p.key.Store(&key)
			expect(t, v, sign(algorithm, key, nil, p.claims(nil)), p.rule(), nil, "")
		}
		given := stranger.rule()
		given.Jwks = stranger.jwks()
		expect(t, v, stranger.token(nil), given, nil, "")
		if expect(t, v, sign(jose.ES256, newKey(), nil, stranger.claims(nil)), given, ErrInvalid, ""); stranger.fetches.Load() != 0 {
			t.Error("an issuer with given keys was asked")
		}
	})
}

func hang(_ http.ResponseWriter, req *http.Request) { <-req.Context().Done() }

func TestIssuerThatFaltersGetsAClearError(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		v, p, other := inMemory(t)
		says := func(text string) http.HandlerFunc {
			return func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text) }
		}
		for want, fault := range map[string]http.HandlerFunc{
			"not answered within 5s": hang,
			"status 503":             func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "private", http.StatusServiceUnavailable) },
			"status 302":             http.RedirectHandler(other.url, http.StatusFound).ServeHTTP,
			"EOF":                    func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
			"too large":              func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(bytes.Repeat([]byte(" "), 2*documentMax)) },
			"decode":                 says("<html>"),
			"calls itself":           says(`{"issuer":"https://id.invalid"}`),
			"no URL with https":      says(fmt.Sprintf(`{"issuer":%q,"jwks_uri":"http://id.invalid"}`, p.url)),
			"no public key":          says(fmt.Sprintf(`{"issuer":%q,"jwks_uri":%[1]q}`, p.url)),
		} {
			time.Sleep(time.Millisecond)
			p.fail(fault)
			expect(t, v, p.token(nil), p.rule(), ErrUnreachable, want)
		}

		// A crowd shares one fetch, most of it does not wait, and the other issuer is not held up.
		time.Sleep(time.Minute)
		p.fail(hang)
		before, token := p.fetches.Load(), p.token(nil)
		var waited atomic.Int32
		var wg sync.WaitGroup
		for range 3 * waitingMax {
			wg.Go(func() {
				if expect(t, v, token, p.rule(), ErrUnreachable, "") > 0 {
					waited.Add(1)
				}
			})
		}
		time.Sleep(time.Second)
		took := expect(t, v, other.token(nil), other.rule(), nil, "")
		if wg.Wait(); took != 0 || waited.Load() != waitingMax || p.fetches.Load() != before+1 {
			t.Errorf("the other issuer took %v; %d requests have waited, for %d fetches", took, waited.Load(), p.fetches.Load()-before)
		}
		time.Sleep(time.Millisecond)
		p.fault.Store(nil)
		expect(t, v, token, p.rule(), nil, "")
	})
}

func TestKeysRotateAndOutlastAnOutage(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		v, p, _ := inMemory(t)
		forged := sign(jose.ES256, newKey(), nil, p.claims(nil))
		expect(t, v, p.token(nil), p.rule(), nil, "")
		for began := time.Now(); time.Since(began) < 5*time.Second; time.Sleep(10 * time.Millisecond) {
			expect(t, v, forged, p.rule(), ErrInvalid, "")
		}
		if n := p.fetches.Load(); n > 7 {
			t.Errorf("forged tokens have led to %d fetches in 5 s", n)
		}

		p.key.Store(new(newKey()))
		withdrawn := p.token(nil)
		expect(t, v, withdrawn, p.rule(), nil, "") // a new key counts at once
		p.key.Store(new(newKey()))
		time.Sleep(keysFresh)
		expect(t, v, withdrawn, p.rule(), ErrInvalid, "")

		p.fail(hang)
		time.Sleep(keysStale - time.Minute)
		first, second := expect(t, v, p.token(nil), p.rule(), nil, ""), expect(t, v, p.token(nil), p.rule(), nil, "")
		if first != fetchTimeout || second != 0 {
			t.Errorf("in an outage, calls take %v and %v", first, second)
		}
		time.Sleep(time.Minute)
		expect(t, v, p.token(nil), p.rule(), ErrUnreachable, "not answered")
	})
}

func TestHTTPSAndKubernetes(t *testing.T) {
	t.Parallel()
	var bearers sync.Map
	serve := func(p *provider) *httptest.Server {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			bearers.Store(p.url+req.URL.Path, req.Header.Get("Authorization"))
			p.ServeHTTP(w, req)
		}))
		p.url, server.Config.ErrorLog = cmp.Or(p.url, "https://"+server.Listener.Addr().String()), slog.NewLogLogger(slog.DiscardHandler, 0)
		server.StartTLS()
		t.Cleanup(server.Close)
		return server
	}
	api, private := newProvider("https://cluster.invalid"), newProvider("")
	server, folder := serve(api), t.TempDir()
	serve(private)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if err := errors.Join(os.WriteFile(filepath.Join(folder, "ca.crt"), ca, 0o600), os.WriteFile(filepath.Join(folder, "token"), []byte("own\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	logger := slog.New(slog.DiscardHandler)
	v := New(Config{Kubernetes: Kubernetes{Address: server.Listener.Addr().String(), Folder: folder}, Logger: logger})

	rule := private.rule()
	expect(t, v, private.token(nil), rule, ErrUnreachable, "--ca")
	rule.Ca = string(ca)
	expect(t, v, private.token(nil), rule, nil, "")

	rule = &metapb.TrustRule{Issuer: trust.Kubernetes, Audience: "dfs", Subject: "job:1"}
	expect(t, v, api.token(nil), rule, nil, "")
	expect(t, v, private.token(nil), rule, ErrUntrusted, "")
	expect(t, New(Config{Logger: logger}), api.token(nil), rule, ErrUnreachable, "runs in no pod")
	for url, want := range map[string]string{api.url + "/openid/v1/jwks": "Bearer own", private.url + "/keys": ""} {
		if got, _ := bearers.Load(url); got != want {
			t.Errorf("%s has got the authorization %q", url, got)
		}
	}
}

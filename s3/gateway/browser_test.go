package gateway

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"dfs/s3/browser"
	"dfs/test/s3client"
)

// scripts/browser-test has the tests of the page itself.
func TestPortOfThePageServesNoObject(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	s := newSite(t, Config{BrowserListener: listener, Origins: []string{"*"}, Domain: "example.test"})
	atPage := func(id, secret string) *s3client.Client {
		c := s3client.New("http://files.example.test", id, secret) // at the port of S3, this host would name a bucket
		c.HTTP.Transport.(*http.Transport).DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, listener.Addr().String())
		}
		return c
	}
	page, nobody := atPage(s.root.ID, s.root.Secret), atPage("", "")

	for file, want := range map[string]string{"": "text/html", "main.js": "text/javascript", "page.css": "text/css", "icon.svg": "image/svg+xml", "settings.json": "application/json"} {
		h, err := nobody.Do(io.Discard, http.MethodGet, file, nil)
		if err != nil || !strings.HasPrefix(h.Get("Content-Type"), want) || h.Get("Content-Security-Policy") != browser.Policy {
			t.Errorf("/%s: %v, %v", file, h, err)
		}
	}
	has(t, nobody, "settings.json", []byte(`{"region":"us-east-1","endpoint":"","s3Port":"`+portOf(s.cfg.Listener)+`","pagePort":"`+portOf(listener)+`"}`))

	// The page's own requests work, and their answers can run nothing.
	script := []byte("<script>alert(1)</script>")
	must(t, page.Put("web", nil), page.Put("web/index.html", script, "Content-Type", "text/html", "X-Amz-Acl", "public-read"))
	for method, target := range map[string]string{http.MethodGet: "web?list-type=2", http.MethodHead: "web/index.html"} {
		h, err := page.Do(io.Discard, method, target, nil)
		if err != nil || h.Get("Content-Security-Policy") != inertPolicy || h.Get("X-Content-Type-Options") != "nosniff" {
			t.Errorf("%s %s: %v, %v", method, target, h, err)
		}
	}
	refused(t, errOf(atPage(s.root.ID, "wrong").Get("web?list-type=2")), "SignatureDoesNotMatch")

	// An object that everybody can read at the port of S3 does not come from here in any way.
	has(t, s3client.New(s.root.URL, "", ""), "web/index.html", script)
	for _, target := range []string{"web/index.html", "web/index.html?partNumber=1", "web/index.html?versionId=null", "web/index.html?session"} {
		refused(t, errOf(page.Get(target)), "serves no objects")
		refused(t, errOf(nobody.Get(target)), "404")
		refused(t, errOf(nobody.Get(target, "Authorization", "Basic YTpi")), "404") // a link can have a user and a password
	}
	for _, target := range []string{"web", "web/index.html?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Signature=0", "../browser.go", "page/index.html"} {
		refused(t, errOf(nobody.Get(target)), "404")
	}

	// No other origin may use this port, and a body that nobody reads is not taken for a request.
	h, err := nobody.Do(io.Discard, http.MethodOptions, "web/k", nil, "Origin", "http://other.test", "Access-Control-Request-Method", "PUT")
	if refused(t, err, "404"); h.Get("Access-Control-Allow-Origin") != "" {
		t.Errorf("a preflight gets %v", h)
	}
	request, err := nobody.Request(http.MethodPost, "", bytes.Repeat([]byte("x"), 100))
	must(t, err)
	reply, err := nobody.HTTP.Do(request)
	must(t, err)
	if must(t, reply.Body.Close()); reply.StatusCode != http.StatusNotFound || !reply.Close {
		t.Errorf("a POST gets %s, and its connection closes: %v", reply.Status, reply.Close)
	}
}

package gateway

import (
	"bytes"
	"net"
	"net/http"

	"github.com/valyala/fasthttp"

	"dfs/s3/browser"
)

// This file serves the port of the page for buckets.
//
// The page sends its S3 requests to that port too. So it needs no CORS rule, and works behind any mapping of ports. But no object
// ever comes from there: an uploaded HTML file would run with the origin of the page, and could read its credentials.

// inertPolicy is the content security policy of all that is not a file of the page. A browser runs nothing in such an answer.
const inertPolicy = "default-src 'none'; frame-ancestors 'none'; sandbox"

// servePort answers a request on either port.
func (g *Gateway) servePort(c *fasthttp.RequestCtx) {
	if !pacedOf(c.Conn()).browser {
		g.serve(c)
		return
	}
	policy := inertPolicy
	// Only a script can send this header. So no link and no form leads to an answer of S3 at this origin.
	if bytes.HasPrefix(c.Request.Header.Peek("Authorization"), []byte(version4+" ")) {
		g.serve(c)
	} else if g.serveBrowserFile(c) {
		policy = browser.Policy
	}
	h := &c.Response.Header
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-store")
}

// serveBrowserFile answers a request without a signature, and reports whether the page has such a file.
func (g *Gateway) serveBrowserFile(c *fasthttp.RequestCtx) bool {
	if n := c.Request.Header.ContentLength(); n > 0 || n == -1 { // the server would take the unread body for the next request
		c.SetConnectionClose()
	}
	settings := browser.Settings{Region: g.region(), Endpoint: g.cfg.BrowserEndpoint, S3Port: portOf(g.cfg.Listener), PagePort: portOf(g.cfg.BrowserListener)}
	content, contentType := settings.File(string(c.Path()))
	if contentType == "" || !c.IsGet() && !c.IsHead() {
		c.SetStatusCode(http.StatusNotFound)
		c.SetBodyString("This port has the page for buckets, at /. S3 is on port " + settings.S3Port + " of the gateway.\n")
		return false
	}
	c.Success(contentType, content)
	return true
}

// refuseObjectAtBrowser keeps the bytes of objects away from the origin of the page.
func (r *request) refuseObjectAtBrowser() error {
	if r.conn.browser && r.operation == operations["GET object"] {
		return denied("This port has the page for buckets, and serves no objects. S3 is on port " + portOf(r.cfg.Listener) + " of the gateway.")
	}
	return nil
}

func portOf(l net.Listener) string {
	_, port, _ := net.SplitHostPort(l.Addr().String()) // each address of TCP has one
	return port
}

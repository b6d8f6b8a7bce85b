package gateway

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"log/slog"
	"math"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"

	"dfs/internal/activity"
	"dfs/object"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Bounds of a request.
const (
	documentMax   = 4 << 20  // the completion of 10,000 parts fits
	documentSmall = 64 << 10 // a document up to this size is never refused for memory
	drainBytes    = 64 << 20
	drainTime     = 2 * time.Second
)

// request is one request, until the last byte of its answer.
type request struct {
	*Gateway
	ctx  context.Context
	http *fasthttp.RequestCtx
	conn *paced

	key      string            // of the object in the URL; empty: none
	caller   *metapb.AccessKey // nil: anonymous, or not known yet
	entered  []*bucket         // that of the URL, and the source of a copy
	op       activity.Operation
	code     string // of the error
	document []byte // takes the place of the library's answer
	held     int64  // of Gateway.documents
	users    int    // the handler, and the body of the answer
}

// requestKey is the key and the value by which the backend finds its request. The server closes a value that has a method Close.
type requestKey struct{ r *request }

func requestOf(ctx context.Context) *request { return ctx.Value(requestKey{}).(requestKey).r }

// serve bounds what the library does not, and then calls it.
func (g *Gateway) serve(c *fasthttp.RequestCtx) {
	r := &request{Gateway: g, http: c, conn: pacedOf(c.Conn()), users: 1}
	r.op.Kind, r.op.Began, r.op.UID = "Unknown", time.Now(), math.MaxUint32
	r.ctx = g.cfg.Client.Activity().Begin(g.ctx, &r.op)
	c.SetUserValue(requestKey{}, requestKey{r})
	defer r.leave()
	r.conn.beginBody()
	chunked := c.Request.Header.ContentLength() == -1
	err := r.screen()
	if err == nil {
		g.protocol(c)
	} else if c.Request.Header.ContentLength() > 0 {
		r.drain()
		c.SetConnectionClose()
	}
	if r.conn.inBody = false; err == nil && r.document != nil {
		err = r.sendDocument()
	}
	if r.conn.broken != nil && (r.code != "" || err != nil) {
		err = r.conn.broken
	}
	if err != nil {
		r.refuse(err)
	}
	if r.conn.broken != nil || chunked && r.code != "" { // the rest of the body is no request
		c.SetConnectionClose()
	}
}

func (r *request) header(name string) string { return string(r.http.Request.Header.Peek(name)) }

// asks reports whether the URL has one of these parameters.
func (r *request) asks(names ...string) bool {
	return slices.ContainsFunc(names, r.http.QueryArgs().Has)
}

// asksOnly reports whether the request is about one setting of a bucket, whatever route the library prefers.
func (r *request) asksOnly(name string) bool {
	for other := range r.http.QueryArgs().All() {
		if string(other) != name && !bytes.HasPrefix(bytes.ToLower(other), []byte("x-")) {
			return false
		}
	}
	return r.key == "" && r.asks(name) && (r.http.IsGet() || r.http.IsPut() || r.http.IsDelete())
}

// screen refuses a request that needs no look at its signature.
func (r *request) screen() error {
	c := r.http
	if r.active.Add(1) > requestsMax {
		return apiError(s3err.ErrSlowDown)
	}
	whole, err := url.PathUnescape(string(c.URI().PathOriginal()))
	if err != nil {
		return apiError(s3err.ErrInvalidURI)
	}
	r.key = strings.TrimPrefix(whole, "/")
	if r.cfg.Domain == "" || bytes.Index(c.Host(), []byte("."+r.cfg.Domain)) <= 0 {
		_, r.key, _ = strings.Cut(r.key, "/")
	}
	if r.key != "" {
		if err := checkKey(r.key); err != nil {
			return err
		}
		if !utils.IsObjectNameValid(r.key) { // the library would take a key of slashes for the bucket
			return invalid("The key has only slashes and dots, or its '..' lead above the bucket.")
		}
	}
	if err := r.unsupported(); err != nil {
		return err
	}
	if r.header("Authorization") == "" && !r.asks("X-Amz-Signature") && r.header("X-Amz-Content-Sha256") == "UNSIGNED-PAYLOAD" {
		c.Request.Header.Del("X-Amz-Content-Sha256") // without a signature, the library takes the word for a sum
	}
	if c.IsPut() && r.key != "" && r.header("X-Amz-Copy-Source") == "" && !r.asks("tagging", "acl", "retention", "legal-hold") || c.IsPost() && r.key == "" && !r.asks("delete") {
		return nil // the body is an object
	}
	return r.readDocument()
}

// unsupported refuses what the library would ignore. A client must not believe that its object is encrypted, locked or appended to.
func (r *request) unsupported() error {
	for _, name := range [...]string{
		"X-Amz-Server-Side-Encryption", "X-Amz-Server-Side-Encryption-Customer-Algorithm", "X-Amz-Server-Side-Encryption-Customer-Key",
		"X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id", "X-Amz-Object-Lock-Mode", "X-Amz-Object-Lock-Legal-Hold", "X-Amz-Write-Offset-Bytes", "X-Amz-Rename-Source",
	} {
		switch {
		case len(r.http.Request.Header.Peek(name)) == 0:
		case r.http.IsGet() || r.http.IsHead():
			return invalid("The header " + name + " does not apply to this object.")
		default:
			return notImplemented("the header " + name)
		}
	}
	for _, name := range [...]string{"object-lock", "select", "torrent", "metadataTable", "metadataConfiguration", "abac", "session"} {
		if r.asks(name) && (name != "object-lock" || !r.http.IsGet()) {
			return notImplemented(name)
		}
	}
	return nil
}

func checkKey(key string) error {
	if len(key) > object.KeyMax {
		return s3err.GetKeyTooLongErr(int64(len(key)), object.KeyMax)
	}
	if key == "" || !object.IsText(key) {
		return invalid("A key is UTF-8, is not empty, and has no NUL.")
	}
	return nil
}

// readDocument reads a body that is no object. The library would read any size into memory.
func (r *request) readDocument() error {
	req := &r.http.Request
	n := int64(req.Header.ContentLength())
	if n == -1 {
		n = documentMax
	}
	if n <= 0 || req.BodyStream() == nil {
		return nil
	}
	if n > documentMax {
		return s3err.GetMaxMessageLengthExceeded(documentMax)
	}
	if err := r.holdMemory(4 * n); err != nil { // with what is parsed of it
		return err
	}
	r.conn.allowed += n
	body, err := io.ReadAll(io.LimitReader(req.BodyStream(), n+1))
	switch {
	case len(body) > documentMax:
		return s3err.GetMaxMessageLengthExceeded(documentMax)
	case err != nil || len(body) < req.Header.ContentLength():
		return apiError(s3err.ErrIncompleteBody)
	}
	req.SetBodyRaw(body)
	return nil
}

func (r *request) holdMemory(n int64) error {
	if n <= documentSmall {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.ctx, drainTime)
	defer cancel()
	if r.documents.Acquire(ctx, n) != nil {
		return apiError(s3err.ErrSlowDown)
	}
	r.held += n
	return nil
}

// drain reads some more of a refused body. Many clients read no answer before they have sent all.
func (r *request) drain() {
	if req := &r.http.Request; req.BodyStream() != nil && req.Header.ContentLength() > 0 && req.Header.ContentLength() <= drainBytes {
		r.conn.allowed, r.conn.until = math.MaxInt64, time.Now().Add(drainTime)
		_, _ = io.Copy(io.Discard, req.BodyStream()) // the answer stays the same
	}
}

func (r *request) refuse(err error) {
	answer := r.failure(err).(s3err.S3Error)
	r.code = answer.BaseError().Code
	r.http.SetStatusCode(answer.StatusCode())
	r.http.SetContentType(fiber.MIMEApplicationXML)
	r.http.SetBody(answer.XMLBody("", ""))
}

func (r *request) sendDocument() error {
	err := r.holdMemory(int64(len(r.document)))
	if err == nil {
		r.http.SetContentType(fiber.MIMEApplicationXML)
		r.http.SetBodyStream(r.answerWith(bytes.NewReader(r.document), func() { rpc.Free(r.document) }), len(r.document))
	}
	return err
}

type source interface {
	io.Reader
	io.WriterTo
}

// answer is the body of an answer, which the server sends after the handler has returned.
type answer struct {
	source
	close func()
}

func (r *request) answerWith(s source, free func()) *answer {
	r.users++
	return &answer{s, sync.OnceFunc(func() { free(); r.leave() })}
}

func (a *answer) Close() error {
	a.close()
	return nil
}

// leave counts the request when its last user has ended.
func (r *request) leave() {
	if r.users--; r.users > 0 {
		return
	}
	if r.active.Add(-1); r.held > 0 {
		r.documents.Release(r.held)
	}
	r.op.Took = time.Since(r.op.Began)
	if len(r.entered) > 0 {
		r.op.Ino, r.op.Name = r.entered[0].Folder(), r.key
	}
	r.cfg.Client.Activity().End(&r.op)
	r.metrics.count(r)
	if r.cfg.Logger.Enabled(r.ctx, slog.LevelDebug) {
		r.cfg.Logger.Debug("request", "operation", r.op.Kind, "key", r.op.AccessKey, "object", r.key, "error", r.code, "took", r.op.Took)
	}
}

// outcomes learns from the library what each request was, and how it has ended.
type outcomes struct{}

func (outcomes) Close() {}

func (outcomes) Send(c fiber.Ctx, err error, action string, _ int64, _ int) {
	r := requestOf(c.RequestCtx())
	if r.op.Kind = strings.TrimPrefix(action, "s3_"); err == nil {
		return
	}
	r.code, r.document = "InternalError", nil
	if answer, is := err.(s3err.S3Error); is {
		r.code = answer.BaseError().Code
		r.op.Errno = cmp.Or(r.op.Errno, errnoOf(answer.StatusCode()))
	}
	r.drain()
}

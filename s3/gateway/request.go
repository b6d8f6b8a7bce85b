package gateway

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"net/http"
	"net/url"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/s3api/controllers"
	"github.com/versity/versitygw/s3api/middlewares"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"

	"dfs/internal/activity"
	"dfs/internal/protocol/allowance"
	"dfs/object"
	"dfs/object/policy"
	"dfs/proto/metapb"
	"dfs/s3/session"
)

// request is one request, until the last byte of its answer.
type request struct {
	*Gateway
	ctx    context.Context
	http   *fasthttp.RequestCtx
	routed routed
	conn   *paced
	body   body

	operation       *operation
	bucketName, key string             // empty: the request names none
	sentPath        string             // with its bucket, and with the client's escapes
	form            map[string]string  // the fields of a form, by their names in lower case
	tags            map[string]string  // that the request gives an object
	lock            *metapb.ObjectLock // likewise
	begun           map[string]string  // the headers with which its multipart upload began
	caller          *metapb.AccessKey  // nil: anonymous
	signature       string             // its version, as policies name it
	limits          policy.Policy      // of the caller's key; nil: none
	session         *session.Session   // nil: the caller has no temporary credentials
	sessionLimits   policy.Policy      // of those; nil: none
	bucket          *bucket            // nil: the operation needs none

	op       activity.Operation
	code     string             // of the error
	document []byte             // takes the place of the library's answer
	held     int64              // of Gateway.documents
	counted  *allowance.Account // has the request among those under way; nil: none has
	users    int                // the handler, and the body of the answer
}

// requestKey is the key and the value by which the backend finds its request. The server closes a value that has a method Close.
type requestKey struct{ r *request }

func requestOf(ctx context.Context) *request { return ctx.Value(requestKey{}).(requestKey).r }

// serve answers a request.
func (g *Gateway) serve(c *fasthttp.RequestCtx) {
	fiberCtx := g.app.AcquireCtx(c)
	defer g.app.ReleaseCtx(fiberCtx)
	r := &request{Gateway: g, http: c, routed: routed{Ctx: fiberCtx}, conn: pacedOf(c.Conn()), users: 1}
	r.op.Kind, r.op.Began, r.op.UID = "Unknown", time.Now(), math.MaxUint32
	r.ctx = g.cfg.Client.Activity().Begin(g.ctx, &r.op)
	c.SetUserValue(requestKey{}, requestKey{r})
	defer r.leave()

	r.beginBody()
	response, err := r.perform()
	if err != nil && r.conn.broken != nil {
		err = r.conn.broken
	}
	if r.endBody(); err == nil && r.document != nil {
		err = r.sendDocument()
	}
	if err = r.failure(err); err != nil {
		refused := err.(s3err.S3Error)
		r.code, r.op.Errno, response = refused.BaseError().Code, cmp.Or(r.op.Errno, errnoOf(refused.StatusCode())), &controllers.Response{}
		if r.operation == stsCall {
			err = stsError{refused}
		}
	} else if r.document != nil {
		response.Data = nil
	}
	r.tell(utils.ContextKeyHostID, g.id)
	// This only fills the buffers of the answer, so it does not fail.
	_ = controllers.ProcessController(&r.routed, func(fiber.Ctx) (*controllers.Response, error) { return response, err }, r.op.Kind, &controllers.Services{})
}

// perform takes a request through all checks to its operation.
func (r *request) perform() (_ *controllers.Response, err error) {
	defer func() {
		if cause := recover(); cause != nil { // one odd request must not end all others
			r.cfg.Logger.Error("a request has panicked", "cause", cause, "stack", string(debug.Stack()))
			err = apiError(s3err.ErrInternalError)
		}
	}()
	if r.active.Add(1) > requestsMax {
		return nil, apiError(s3err.ErrSlowDown)
	}
	for _, step := range [...]func() error{r.readTarget, r.refuseObjectAtBrowser, r.allowOrigin, r.readSmallDocument, r.identify, r.awaitTurn, r.trimPrefix, r.authorize, r.refuseUnbuilt, r.refuseUnknownLock, r.readLock, r.readLargeDocument, r.checkSums} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	r.tell(utils.ContextKeyIsRoot, true) // so the library checks no rights
	r.tell(utils.ContextKeyAccount, auth.Account{})
	r.tell(utils.ContextKeyParsedAcl, auth.ACL{})
	r.tell(utils.ContextKeyRegion, r.region())
	if r.form == nil && (!r.asks("response-content-type") || passiveType.MatchString(r.parameter("response-content-type"))) {
		utils.ContextKeyPublicBucket.Delete(&r.routed)
	}
	return r.operation.serve(r)
}

// passiveType matches the content types that anybody may ask for. With others, a stranger's link could turn an upload into a page.
var passiveType = regexp.MustCompile(`(?i)^((image|audio|video|font)/[\w.-]+|text/(plain|csv)|(application|binary)/(octet-stream|force-download|pdf|json|g?zip|vnd\.[\w.-]+))(; ?charset=[\w-]+)?$`)

// tell sets a value that the library reads.
func (r *request) tell(key utils.ContextKey, value any) { key.Set(&r.routed, value) }

// header returns a header. A form has fields in the place of Amazon's headers, and its signature covers only those.
func (r *request) header(name string) string {
	if r.form != nil && strings.HasPrefix(strings.ToLower(name), "x-amz-") {
		return r.form[strings.ToLower(name)]
	}
	return string(r.http.Request.Header.Peek(name))
}

func (r *request) parameter(name string) string { return string(r.http.QueryArgs().Peek(name)) }

// asks reports whether the URL has one of these parameters.
func (r *request) asks(names ...string) bool {
	return slices.ContainsFunc(names, r.http.QueryArgs().Has)
}

// readTarget finds the bucket, the key and the operation.
func (r *request) readTarget() error {
	r.sentPath = string(r.http.URI().PathOriginal())
	whole, err := url.PathUnescape(r.sentPath)
	if err != nil || !strings.HasPrefix(whole, "/") {
		return apiError(s3err.ErrInvalidURI)
	}
	r.routed.Ctx.Path(whole)                   // for the signature
	if r.cfg.Domain != "" && !r.conn.browser { // the name of the page may lie in the domain too
		host, _, _ := strings.Cut(string(r.http.Host()), ":")
		if name, named := strings.CutSuffix(host, "."+r.cfg.Domain); named && object.IsBucketName(name) {
			whole, r.sentPath = "/"+name+whole, "/"+name+r.sentPath
		}
	}
	r.bucketName, r.key, _ = strings.Cut(whole[1:], "/")
	if r.isProbe(whole) {
		r.operation, r.op.Kind = probe, probe.name
		return nil
	}
	if key := r.trimmed(r.key); key != r.key {
		r.key, whole = key, "/"+r.bucketName+"/"+key
	}
	if r.routed.bucket, r.routed.path = r.bucketName, whole; whole != "/" && !object.IsBucketName(r.bucketName) {
		return s3err.GetBucketErr(s3err.ErrInvalidBucketName, r.bucketName)
	}
	if r.operation, err = r.route(); err != nil {
		return err
	}
	if r.op.Kind = r.operation.name; r.key == "" {
		return nil
	}
	return checkNewKey(r.key)
}

// trimmed returns a key as Config.TrimSlashes wants it. One with nothing but slashes stays, or it would name the bucket.
func (g *Gateway) trimmed(key string) string {
	if g.cfg.TrimSlashes {
		return cmp.Or(strings.TrimLeft(key, "/"), key)
	}
	return key
}

// trimPrefix comes after the signature, which covers the prefix as it was sent.
func (r *request) trimPrefix() error {
	if r.cfg.TrimSlashes && r.asks("prefix") {
		r.http.QueryArgs().Set("prefix", strings.TrimLeft(r.parameter("prefix"), "/"))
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

// checkNewKey also refuses a key that would lead a program out of the folder into which it downloads.
func checkNewKey(key string) error {
	if !utils.IsObjectNameValid(key) {
		return invalid("The key has only slashes and dots, or its '..' lead above the bucket.")
	}
	return checkKey(key)
}

// allowOrigin adds the headers of CORS. It comes early, so that a page can read a refusal too.
func (r *request) allowOrigin() error {
	if r.bucketName == "" || r.http.IsOptions() || r.header("Origin") == "" {
		return nil
	}
	return middlewares.ApplyBucketCORS(&calls{}, middlewares.BucketFromPath, "")(&r.routed)
}

// refuseUnbuilt refuses what the library would ignore. A client must not believe that its object is encrypted or appended to.
func (r *request) refuseUnbuilt() error {
	for _, name := range [...]string{"X-Amz-Write-Offset-Bytes", "X-Amz-Rename-Source"} {
		if r.header(name) != "" {
			return notImplemented("the header " + name)
		}
	}
	if strings.EqualFold(r.header("X-Amz-Meta-Snowball-Auto-Extract"), "true") {
		return notImplemented("the extraction of an archive: put each object")
	}
	if r.asks("x-amz-copy-source", "X-Amz-Copy-Source") && r.header("X-Amz-Copy-Source") == "" { // it would put an empty object
		return notImplemented("the source of a copy in the URL: send it as a header")
	}
	if r.http.IsPut() && r.operation.has(objectBody) { // each of these says that the client does not want a plain replacement
		for _, name := range [...]string{"Content-Range", "If-Unmodified-Since", "X-Amz-Copy-Source"} {
			if len(r.http.Request.Header.PeekAll(name)) > 0 {
				return invalid("A PUT of an object cannot have this " + name + ".")
			}
		}
	}
	if class := r.header("X-Amz-Storage-Class"); class != "" && class != "STANDARD" && r.operation.action == "s3:PutObject" &&
		r.cfg.Client.ClusterMap().Setting("any-storage-class", 1) == 0 {
		return refusal(http.StatusBadRequest, "InvalidStorageClass", "New objects have the storage class STANDARD, and only lifecycle rules change that. The storage policy of a folder says how its objects are kept: see 'dfs policy'.")
	}
	for _, name := range [...]string{"X-Amz-Copy-Source-Server-Side-Encryption-Customer-Algorithm", "X-Amz-Copy-Source-Server-Side-Encryption-Customer-Key"} {
		if r.header(name) != "" {
			return invalid("The headers of encryption do not apply to the source of this copy.")
		}
	}
	const encryption = "X-Amz-Server-Side-Encryption"
	method, named := r.header(encryption), r.header(encryption+"-Aws-Kms-Key-Id")+r.header(encryption+"-Context") != ""
	algorithm, key := r.header(encryption+"-Customer-Algorithm"), r.header(encryption+"-Customer-Key")
	switch kms := strings.HasPrefix(method, "aws:kms"); {
	case method == "" && !named && algorithm == "" && key == "":
		return nil
	case r.http.IsGet() || r.http.IsHead():
		return invalid("The headers of encryption do not apply to this object.")
	case named && !kms, algorithm == "" != (key == ""), method != "" && (key != "" || !kms && method != "AES256"):
		return invalid("The headers of encryption name no method, or several.")
	}
	return notImplemented("encryption by the server")
}

// leave counts the request when its last user has ended.
func (r *request) leave() {
	if r.users--; r.users > 0 {
		return
	}
	if r.active.Add(-1); r.held > 0 {
		r.documents.Release(r.held)
	}
	if r.counted != nil {
		r.counted.CountRequests(-1)
	}
	r.op.Took = time.Since(r.op.Began)
	if r.bucket != nil {
		r.op.Ino, r.op.Name = r.bucket.Folder(), r.key
	}
	r.cfg.Client.Activity().End(&r.op)
	r.metrics.count(r)
	if r.cfg.Logger.Enabled(r.ctx, slog.LevelDebug) {
		r.cfg.Logger.Debug("request", "operation", r.op.Kind, "key", r.op.AccessKey, "object", r.key, "error", r.code, "took", r.op.Took)
	}
}

package gateway

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"hash"
	"io"
	"maps"
	"net/http"
	"net/mail"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/s3api/middlewares"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"

	"dfs"
	"dfs/proto/metapb"
	"dfs/s3/session"
)

// This file checks the signature of a request, and finds the access key that has signed it.

// The versions of signatures.
const (
	version2 = "AWS"
	version4 = "AWS4-HMAC-SHA256"
)

// accessKey returns a key that is valid now, or nil.
func (r *request) accessKey(id string) (*metapb.AccessKey, error) {
	k, err := r.store.AccessKey(r.ctx, id[:min(len(id), dfs.NameMax)])
	if err != nil {
		return nil, r.unavailable(err)
	}
	if now := time.Now(); k.GetEnds() != 0 && (now.Unix() >= k.Ends || now.Add(time.Hour).Unix() < k.Made) { // or the clock has gone back
		return nil, nil
	}
	return k, nil
}

// checkKeys refuses ids that no key has.
func (r *request) checkKeys(code string, ids ...string) error {
	for _, id := range ids {
		if k, err := r.accessKey(id); k == nil {
			return cmp.Or(err, refusal(http.StatusBadRequest, code, fmt.Sprintf("No key has the id %.128q: see 'dfs s3 key list'.", id)))
		}
	}
	return nil
}

// claim is the key that a signature names. The library calls none of the other methods.
type claim struct {
	auth.IAMService
	r   *request
	key *metapb.AccessKey
}

// DeriveSigningKey implements auth.SigningKeyProvider.
func (c *claim) DeriveSigningKey(id, token, day, region, _ string) (_ []byte, none auth.Account, err error) {
	if token != "" && !strings.HasPrefix(id, session.IDPrefix) {
		return nil, none, auth.ErrInvalidSessionToken
	}
	var secret string
	if c.key, secret, err = c.r.credentials(id, token); c.key == nil {
		return nil, none, cmp.Or(err, auth.ErrNoSuchUser)
	}
	return c.r.signingKey(secret, day, region), none, nil
}

// signingKey returns the key with which version 4 signs on a day.
func (g *Gateway) signingKey(secret, day, region string) []byte {
	return g.signingKeys.get(day+"/"+region+"/"+secret, func() []byte { return deriveKey(secret, day, region, "s3") })
}

func deriveKey(secret, day, region, service string) []byte {
	key := []byte("AWS4" + secret)
	for _, part := range []string{day, region, service, "aws4_request"} {
		key = mac(sha256.New, key, part)
	}
	return key
}

// identify checks the signature of a request, if it has one.
func (r *request) identify() error {
	switch header := r.header("Authorization"); {
	case r.http.IsOptions(): // a browser sends it to the URL that was signed for another method
		return nil
	case r.operation == stsCall:
		return r.identifyForSTS()
	case r.http.IsPost() && r.operation.has(objectBody):
		return r.readForm()
	case strings.HasPrefix(header, version2+" ") || r.asks("AWSAccessKeyId"):
		r.liftParameters()
		if err := r.checkVersion2(); err != nil {
			return err
		}
		return r.decodeBody()
	case header != "" || utils.IsPresignedURLAuth(&r.routed):
		defer r.liftParameters()
		return r.checkVersion4()
	}
	r.tell(utils.ContextKeyPublicBucket, true)
	return r.decodeBody()
}

func (r *request) admit(k *metapb.AccessKey, signature string) {
	r.caller, r.signature, r.op.AccessKey, r.op.UID = k, signature, k.Name, k.Actor.Cred.GetUid()
}

// Where a request has its signature, as policies name it.
const (
	inForm   = "POST"
	inURL    = "REST-QUERY-STRING"
	inHeader = "REST-HEADER"
)

// authType says which signature identify has checked; empty: none.
func (r *request) authType() string {
	switch {
	case r.caller == nil:
		return ""
	case r.form != nil:
		return inForm
	case r.signature == version2 && r.parameter("AWSAccessKeyId") != "", r.signature == version4 && utils.IsPresignedURLAuth(&r.routed):
		return inURL
	}
	return inHeader
}

// signedAt returns the time of the signature. It is zero for URLs and forms of version 2, which have only their end.
func (r *request) signedAt() time.Time {
	text := cmp.Or(r.header("X-Amz-Date"), r.header("Date"))
	switch kind := r.authType(); {
	case r.signature == version2 && kind != inHeader:
		return time.Time{}
	case kind == inURL:
		text = r.parameter("X-Amz-Date")
	}
	at, err := time.Parse("20060102T150405Z", text)
	if err != nil {
		at, _ = mail.ParseDate(text) // zero says it
	}
	return at
}

// liftParameters makes headers of the parameters in which presigned URLs have them.
func (r *request) liftParameters() {
	for name, value := range r.http.QueryArgs().All() {
		lower := strings.ToLower(string(name))
		if slices.ContainsFunc(liftedHeaders, func(prefix string) bool { return strings.HasPrefix(lower, prefix) }) || r.operation.has(objectBody) && isChecksum(lower, string(value)) {
			r.http.Request.Header.SetBytesKV(name, value)
		}
	}
}

var liftedHeaders = []string{"x-amz-acl", "x-amz-grant-", metaPrefix, "x-amz-tagging", "x-amz-storage-class", "x-amz-server-side-encryption", "x-amz-copy-source-server-side-encryption", "x-amz-object-lock-", "x-amz-security-token"}

func (r *request) checkVersion4() error {
	c := &claim{r: r}
	anyRegion := r.bucketName == "" || r.asks("location") // by these a client learns the region
	_, credential, _ := strings.Cut(r.header("Authorization"), "Credential=")
	region := r.cfg.Region
	if scope := strings.SplitN(credential, "/", 4); region == "" && len(scope) == 4 {
		region = scope[2]
	}
	if r.header("Expect") == "" && (strings.Contains(credential, ";expect;") || strings.Contains(credential, "=expect;")) {
		r.http.Request.Header.Set("Expect", "100-continue") // nginx answers this header itself, and drops it
	}
	check := middlewares.VerifyV4Signature(r.unused, c, region, r.streams(), true, anyRegion)
	if utils.IsPresignedURLAuth(&r.routed) {
		check = middlewares.VerifyPresignedV4Signature(r.unused, c, r.cfg.Region, r.streams())
	}
	if err := check(&r.routed); err != nil || c.key == nil {
		return cmp.Or(err, errDenied)
	}
	r.admit(c.key, version4)
	return nil
}

// checkVersion2 checks the older kind of signature. boto3 still gives it to presigned URLs.
func (r *request) checkVersion2() error {
	id, given, when := r.parameter("AWSAccessKeyId"), r.parameter("Signature"), r.parameter("Expires")
	if id == "" {
		id, given, _ = strings.Cut(strings.TrimPrefix(r.header("Authorization"), version2+" "), ":")
		if when = r.header("Date"); r.header("X-Amz-Date") != "" {
			when = ""
		}
		sent, err := mail.ParseDate(cmp.Or(when, r.header("X-Amz-Date")))
		if err != nil {
			return apiError(s3err.ErrMissingDateHeader)
		} else if err := utils.ValidateDate(sent); err != nil {
			return err
		}
	} else if end, err := strconv.ParseInt(when, 10, 64); err != nil || end <= time.Now().Unix() {
		return denied("The URL has expired.")
	}
	head := fmt.Sprintf("%s\n%s\n%s\n%s\n%s", r.http.Method(), r.header("Content-Md5"), r.header("Content-Type"), when, r.signedHeaders())
	err := r.checkSignature(id, version2, given, head+r.sentPath+r.signedParameters(), signVersion2)
	if err != nil && r.sentPath == "/"+r.bucketName { // some clients sign a bucket with a slash, and send it without
		err = r.checkSignature(id, version2, given, head+r.sentPath+"/"+r.signedParameters(), signVersion2)
	}
	return err
}

// signedHeaders returns Amazon's headers, as version 2 signs them.
func (r *request) signedHeaders() string {
	values := map[string][]string{}
	for name, value := range r.http.Request.Header.All() {
		if lower := strings.ToLower(string(name)); strings.HasPrefix(lower, "x-amz-") {
			values[lower] = append(values[lower], strings.TrimSpace(string(value)))
		}
	}
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(values)) {
		fmt.Fprintf(&text, "%s:%s\n", name, strings.Join(values[name], ","))
	}
	return text.String()
}

// signedParameters returns the part of the query that version 2 signs.
func (r *request) signedParameters() string {
	var list []string
	for b, value := range r.http.QueryArgs().All() {
		if name := string(b); slices.Contains(topics, name) || name == "partNumber" || name == "versionId" || strings.HasPrefix(name, "response-") {
			if len(value) > 0 {
				name += "=" + string(value)
			}
			list = append(list, name)
		}
	}
	if slices.Sort(list); len(list) == 0 {
		return ""
	}
	return "?" + strings.Join(list, "&")
}

func signVersion2(secret, text string) string {
	return base64.StdEncoding.EncodeToString(mac(sha1.New, []byte(secret), text))
}

func mac(kind func() hash.Hash, key []byte, text string) []byte {
	h := hmac.New(kind, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}

// checkSignature admits a key whose secret gives a text this signature.
func (r *request) checkSignature(id, version, given, text string, sign func(secret, text string) string) error {
	k, secret, err := r.credentials(id, r.header(tokenHeader))
	if k == nil {
		return cmp.Or(err, error(s3err.GetInvalidAccessKeyIdErr(id)))
	}
	if !hmac.Equal([]byte(given), []byte(sign(secret, text))) {
		return s3err.GetSignatureDoesNotMatchErr(id, text, given, utils.HexBytes(text), "", "")
	}
	r.admit(k, version)
	return nil
}

// decodeBody unpacks and checks a body whose request has no signature of version 4. For those the library does it.
func (r *request) decodeBody() error {
	sum := r.header("X-Amz-Content-Sha256")
	err := utils.IsAnonymousPayloadHashSupported(sum)
	decoded := utils.ContextKeyBodyReader.Get(&r.routed).(io.Reader)
	switch {
	case err != nil || !r.streams():
	case utils.IsUnsignedStreamingPayload(sum):
		length, lengthErr := utils.ParseDecodedContentLength(&r.routed)
		kind, kindErr := utils.ExtractChecksumType(&r.routed)
		if err = cmp.Or(lengthErr, kindErr); err == nil {
			decoded, err = utils.NewUnsignedChunkReader(decoded, kind, length)
		}
	case r.length() < 0:
		err = apiError(s3err.ErrMissingContentLength)
	case sum != "" && !utils.IsUnsignedPaylod(sum):
		decoded, err = utils.NewHashReader(decoded, sum, utils.HashTypeSha256Hex)
	}
	r.tell(utils.ContextKeyBodyReader, decoded)
	return err
}

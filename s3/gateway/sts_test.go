package gateway

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	crand "crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	ststypes "github.com/aws/aws-sdk-go-v2/service/sts/types"
	"github.com/go-jose/go-jose/v4"
	"google.golang.org/grpc"

	"dfs/object"
	"dfs/object/policy"
	"dfs/object/trust"
	"dfs/proto/metapb"
	"dfs/s3/session"
	"dfs/test/s3client"
)

func stsOf(c *s3client.Client) *sts.Client {
	return sts.New(sts.Options{BaseEndpoint: &c.URL, Region: object.Region, HTTPClient: c.HTTP, Credentials: sdk(c).Options().Credentials, RetryMaxAttempts: 1})
}

func (s *site) with(c *ststypes.Credentials) *s3client.Client {
	return &s3client.Client{URL: s.root.URL, ID: *c.AccessKeyId, Secret: *c.SecretAccessKey, Token: *c.SessionToken, HTTP: s.root.HTTP}
}

func assumeInput(c *s3client.Client, limits string) *sts.AssumeRoleInput {
	in := &sts.AssumeRoleInput{RoleArn: new(trust.RolePrefix + c.ID), RoleSessionName: new("job")}
	if limits != "" {
		in.Policy = &limits
	}
	return in
}

// assume returns temporary credentials of a key.
func (s *site) assume(c *s3client.Client, limits string) *s3client.Client {
	s.t.Helper()
	out, err := stsOf(c).AssumeRole(s.t.Context(), assumeInput(c, limits))
	must(s.t, err)
	return s.with(out.Credentials)
}

// forge makes credentials without a gateway, as the owner of a key's secret can.
func (s *site) forge(id string, valid time.Duration) *s3client.Client {
	k, err := s.store.AccessKey(s.t.Context(), id)
	must(s.t, err)
	made := &session.Session{Ends: time.Now().Add(valid).Unix()}
	token, secret := made.Issue(k)
	return s.with(&ststypes.Credentials{AccessKeyId: &made.ID, SecretAccessKey: &secret, SessionToken: &token})
}

func (s *site) objectsCall(fn func(context.Context, metapb.ObjectsClient) error) error {
	return s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error { return fn(ctx, metapb.NewObjectsClient(conn)) })
}

func (s *site) setTrust(id string, rule *metapb.TrustRule, remove bool) error {
	return s.objectsCall(func(ctx context.Context, c metapb.ObjectsClient) error {
		return errOf(c.SetKeyTrust(ctx, &metapb.KeyTrustRequest{Id: id, Rule: rule, Remove: remove}))
	})
}

func TestTemporaryCredentialsWorkOnlyOnObjects(t *testing.T) {
	t.Parallel()
	s, ctx, text := newSite(t, Config{}), t.Context(), []byte("text")
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")))
	c := s.assume(s.root, "")
	old := versionFrom(t, c, http.MethodPut, "box/k", "old")
	must(t, c.Put("box/k", text, "X-Amz-Tagging", "a=b", "X-Amz-Acl", "private"), c.Put("box/c", nil, "X-Amz-Copy-Source", "box/k?versionId="+old),
		complete(c, "large", begin(t, c, "large"), "part"), remove(c, "box/k?versionId="+old), errOf(c.Get("box?versions")), errOf(c.Get("box?versioning")),
		errOf(sdk(c).PutObject(ctx, &s3.PutObjectInput{Bucket: box, Key: new("sdk"), Body: bytes.NewReader(text)})))
	has(t, c, "box/c", []byte("old"))
	shows(t, c, "", "Name", "box")
	who, err := stsOf(c).GetCallerIdentity(ctx, nil)
	if must(t, err); *who.Arn != "arn:aws:sts::0:assumed-role/root/job" {
		t.Errorf("the caller is %s", *who.Arn)
	}

	// Each operation of the table is tried, so a new one is closed until somebody opens it here.
	open := strings.Fields("2 versions uploads uploadId delete location attributes retention legal-hold")
	for route := range operations {
		words := append(strings.Fields(route), "")
		method, names, topic := words[0], words[1], words[2]
		if slices.Contains(open, topic) || names == "object" && topic != "acl" || route == "GET bucket versioning" || topic == "" && method != "PUT" && method != "DELETE" {
			continue
		}
		target := map[string]string{"bucket": "box?", "object": "box/k?"}[names] + topic
		refused(t, errOf(c.Do(io.Discard, method, target, nil)), "Temporary credentials work only on objects")
	}
	s.takeSnapshot("s")
	has(t, s.root, "box--s/k", text)
	shows(t, c, "?prefix=box--", "Name", "")
	must(t, errOf(s.root.Do(io.Discard, http.MethodDelete, "box?ownershipControls", nil)), s.root.Put("box/public", nil, "X-Amz-Acl", "public-read"))
	for _, err := range []error{
		errOf(c.Get("box--s/k")), c.Put("box/c", nil, "X-Amz-Copy-Source", "box--s/k"), c.Put("box/public", nil, "X-Amz-Acl", "public-read"), c.Put("new", nil),
		errOf(stsOf(c).AssumeRole(ctx, assumeInput(s.root, ""))),
	} {
		refused(t, err, "Temporary credentials work only on objects")
	}

	must(t, s.root.Put("box?policy", policyWith(rule("Deny", "root", "s3:GetObject", ""))))
	refused(t, errOf(c.Get("box/k")), "explicit deny")
	adder := s.assume(s.root, string(policy.Builtin("addonly")))
	must(t, adder.Put("box/added", nil))
	refused(t, adder.Put("box/added", nil), "PreconditionFailed")
	refused(t, remove(adder, "box/added"), "The policy of these temporary credentials")

	// The parts of an upload count with the tags of its first request.
	tagged := s.assume(s.root, `{"Statement":{"Effect":"Allow","Action":"s3:*","Resource":"*","Condition":{"StringEquals":{"s3:RequestObjectTag/a":"b"}}}}`)
	up, err := sdk(tagged).CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{Bucket: box, Key: new("t"), Tagging: new("a=b")})
	must(t, err)
	must(t, tagged.Put("box/t?partNumber=1&uploadId="+*up.UploadId, text))
	refused(t, tagged.Put("box/t", text), "AccessDenied")
}

func TestAssumeRoleSaysWhatIsWrong(t *testing.T) {
	t.Parallel()
	s, ctx := newSite(t, Config{}), t.Context()
	ends := time.Now().Add(30 * time.Minute).Unix()
	reader := s.key(&metapb.AccessKey{Id: "a+b@c", ReadOnly: true, Ends: ends}, 0, ".")
	out, err := stsOf(reader).AssumeRole(ctx, assumeInput(reader, ""))
	if must(t, err); out.Credentials.Expiration.Unix() != ends {
		t.Errorf("the credentials end at %v", out.Credentials.Expiration)
	}
	must(t, errOf(s.with(out.Credentials).Get("box")))
	refused(t, s.with(out.Credentials).Put("box/k", nil), "read-only")

	for want, change := range map[string]func(*sts.AssumeRoleInput){
		"only its own role":       func(in *sts.AssumeRoleInput) { in.RoleArn = new(trust.RolePrefix + reader.ID) },
		"which is 12 hours":       func(in *sts.AssumeRoleInput) { in.DurationSeconds = aws.Int32(43201) },
		"RoleSessionName":         func(in *sts.AssumeRoleInput) { in.RoleSessionName = new("a\nb") },
		"the policy is empty":     func(in *sts.AssumeRoleInput) { in.Policy = new("") },
		"MalformedPolicyDocument": func(in *sts.AssumeRoleInput) { in.Policy = new(`{"Statement":{"Effect":"Deny"}}`) },
		"no managed policies":     func(in *sts.AssumeRoleInput) { in.PolicyArns = []ststypes.PolicyDescriptorType{{Arn: new("a")}} },
		"PackedPolicyTooLarge":    func(in *sts.AssumeRoleInput) { in.Policy = new(policyOfSize(session.PolicyMax + 1)) },
	} {
		in := assumeInput(s.root, "")
		change(in)
		refused(t, errOf(stsOf(s.root).AssumeRole(ctx, in)), want)
	}
	must(t, s.assume(s.root, policyOfSize(session.PolicyMax)).Put("box/k", nil))
	for want, c := range map[string]*s3client.Client{"SignatureDoesNotMatch": s3client.New(s.root.URL, "root", "wrong"), "InvalidClientTokenId": s3client.New(s.root.URL, "none", "wrong")} {
		refused(t, errOf(stsOf(c).AssumeRole(ctx, assumeInput(c, ""))), want)
	}
	refused(t, errOf(stsOf(s.root).GetSessionToken(ctx, nil)), "InvalidAction")
	refused(t, errOf(s3client.New(s.root.URL, "", "").Get("?Action=AssumeRole")), "MissingAuthenticationToken")

	// The signature covers the policy, so nobody on the way can drop it.
	dropsPolicy := func(o *sts.Options) {
		o.HTTPClient = sendFunc(func(req *http.Request) (*http.Response, error) {
			body, _ := io.ReadAll(req.Body)
			req.Body = io.NopCloser(bytes.NewReader(bytes.Replace(body, []byte("Policy="), []byte("Polizy="), 1)))
			return s.root.HTTP.Do(req)
		})
	}
	refused(t, errOf(stsOf(s.root).AssumeRole(ctx, assumeInput(s.root, `{"Statement":[]}`), dropsPolicy)), "SignatureDoesNotMatch")
}

type sendFunc func(*http.Request) (*http.Response, error)

func (f sendFunc) Do(req *http.Request) (*http.Response, error) { return f(req) }

func policyOfSize(n int) string {
	const text = `{"Statement":{"Sid":"%s","Effect":"Allow","Action":"s3:*","Resource":"*"}}`
	return fmt.Sprintf(text, strings.Repeat("x", n-len(text)+len("%s")))
}

// randomPolicy returns one for a key if principals is nil, and else one for the bucket "box".
func randomPolicy(r *rand.Rand, principals []string) string {
	pick := func(list ...string) string { return list[r.IntN(len(list))] }
	var statements []string
	for i := range 1 + r.IntN(4) {
		effect, not := pick("Allow", "Allow", "Deny"), pick("", "", "", "Not")
		text := fmt.Sprintf(`"Effect":%q,"%sAction":[%q,%q],"%sResource":"arn:aws:s3:::%s"`, effect, not,
			pick("s3:*", "s3:Get*", "s3:Put*", "s3:List*", "s3:Delete*"), pick("s3:*Object", "s3:*Tagging", "s3:*Version*", "s3:ListBucket*"),
			pick("", "", "", "Not"), pick("box*", "box*", "box", "box/*", "box/a/*", "box/b/*", "box/${aws:userid}/*"))
		if r.IntN(3) == 0 {
			text += `,"Condition":` + pick(`{"StringLike":{"s3:prefix":"a/*"}}`, `{"StringEquals":{"aws:userid":"member"}}`, `{"StringNotEquals":{"aws:username":"guest"}}`,
				`{"Null":{"s3:RequestObjectTag/t":"true"}}`, `{"StringEquals":{"aws:PrincipalType":"User"}}`)
		}
		if principals != nil {
			text += fmt.Sprintf(`,"Principal":%q`, pick(principals...))
		} else if i == 0 && r.IntN(2) == 0 {
			text = `"Effect":"Allow","Action":"s3:*","Resource":"*"`
		}
		statements = append(statements, "{"+text+"}")
	}
	return string(policyWith(statements...))
}

// Whatever the three policies say, credentials may do exactly what their key may, and what it could with their policy as its own.
func TestTemporaryCredentialsNeverExceedTheirKey(t *testing.T) {
	t.Parallel()
	s, seed := newSite(t, Config{}), rand.Uint64()
	r := rand.New(rand.NewPCG(seed, 0))
	keys := []*s3client.Client{s.key(&metapb.AccessKey{Id: "member"}, 0, "."), s.key(&metapb.AccessKey{Id: "guest"}, 1000, "guest")}
	must(t, s.root.Put("box/a/k", nil), s.root.Put("box/b/k", nil), s.root.Put("box/member/k", nil))
	// The requests change nothing: each write has a condition that fails once it has its rights.
	requests := [][]string{{"GET", "box?prefix=a/"}, {"GET", "box?versions"}, {"GET", "box?uploads"}, {"PUT", "box/a/k", "If-None-Match", "*", "X-Amz-Copy-Source", "box/b/k"}}
	for _, key := range []string{"box/a/k", "box/b/k", "box/member/k"} {
		requests = append(requests, []string{"GET", key}, []string{"GET", key + "?versionId=null"}, []string{"GET", key + "?tagging"}, []string{"DELETE", key, "If-Match", "other"},
			[]string{"PUT", key, "If-None-Match", "*"}, []string{"PUT", key, "If-None-Match", "*", "X-Amz-Tagging", "t=1"})
	}
	allowed := func(c *s3client.Client) (list []bool) {
		for _, q := range requests {
			_, err := c.Do(io.Discard, q[0], q[1], nil, q[2:]...)
			if err != nil && !strings.Contains(err.Error(), "PreconditionFailed") {
				refused(t, err, "AccessDenied")
			}
			list = append(list, err == nil || strings.Contains(err.Error(), "PreconditionFailed"))
		}
		return list
	}
	outcomes := map[[2]bool]int{}
	for round := 0; round < 25 || len(outcomes) < 4; round++ {
		c, ofKey, ofSession, ofBucket := keys[r.IntN(2)], randomPolicy(r, nil), randomPolicy(r, nil), randomPolicy(r, []string{"*", "member", "guest", "guest"})
		limitedBy := func(text string) []bool {
			must(t, s.objectsCall(func(ctx context.Context, objects metapb.ObjectsClient) error {
				return errOf(objects.SetKeyPolicy(ctx, &metapb.AccessKey{Id: c.ID, Policy: []byte(text)}))
			}))
			return allowed(c)
		}
		must(t, s.root.Put("box?policy", []byte(ofBucket)))
		limited, plain := s.assume(c, ofSession), s.assume(c, "") // the key's policy of the moment counts, not that of the call
		bySession, byKey := limitedBy(ofSession), limitedBy(ofKey)
		gotLimited, gotPlain := allowed(limited), allowed(plain)
		for i, q := range requests {
			if outcomes[[2]bool{byKey[i], bySession[i]}]++; gotLimited[i] != (byKey[i] && bySession[i]) || gotPlain[i] != byKey[i] {
				t.Fatalf("seed %d, %s %v: the key may: %v; its credentials: %v, with their policy: %v\nkey: %s\nsession: %s\nbucket: %s",
					seed, c.ID, q, byKey[i], gotPlain[i], gotLimited[i], ofKey, ofSession, ofBucket)
			}
		}
	}
}

// everyWay uses credentials in a header, a presigned URL and a form, each with both versions of signatures.
func everyWay(t *testing.T, c *s3client.Client) map[string]error {
	nobody, presigner, end := s3client.New(c.URL, "", ""), s3.NewPresignClient(sdk(c)), time.Now().Add(time.Hour).Unix()
	submit := func(fields map[string]string) error {
		const field = "--B\r\nContent-Disposition: form-data; name=%q; filename=\"f\"\r\n\r\n%s\r\n"
		var form []byte
		for name, value := range fields {
			form = fmt.Appendf(form, field, name, value)
		}
		return errOf(nobody.Do(io.Discard, http.MethodPost, "box", fmt.Appendf(form, field+"--B--\r\n", "file", "text"), "Content-Type", "multipart/form-data; boundary=B"))
	}
	fetch := func(address string, header http.Header) error {
		req, err := http.NewRequest(http.MethodGet, address, nil)
		must(t, err)
		maps.Copy(req.Header, header)
		reply, err := c.HTTP.Do(req)
		must(t, err)
		defer reply.Body.Close()
		if text, _ := io.ReadAll(reply.Body); reply.StatusCode != http.StatusOK {
			return errors.New(string(text))
		}
		return nil
	}
	link, err := presigner.PresignGetObject(t.Context(), &s3.GetObjectInput{Bucket: box, Key: new("k")})
	must(t, err)
	form, err := presigner.PresignPostObject(t.Context(), &s3.PutObjectInput{Bucket: box, Key: new("k")})
	must(t, err)
	older := func(when any) string {
		return signVersion2(c.Secret, fmt.Sprintf("GET\n\n\n%v\nx-amz-security-token:%s\n/box/k", when, c.Token))
	}
	now := time.Now().UTC().Format(http.TimeFormat)
	rules := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, `{"expiration":"2999-01-01T00:00:00Z","conditions":[{"bucket":"box"},{"key":"k"},{"x-amz-security-token":%q}]}`, c.Token))
	query := url.Values{"AWSAccessKeyId": {c.ID}, "Expires": {fmt.Sprint(end)}, "Signature": {older(end)}, "x-amz-security-token": {c.Token}}
	return map[string]error{
		"header": errOf(c.Get("box/k")), "URL": fetch(link.URL, nil), "form": submit(form.Values),
		"older header": fetch(c.URL+"/box/k", http.Header{"Date": {now}, tokenHeader: {c.Token}, "Authorization": {"AWS " + c.ID + ":" + older(now)}}),
		"older URL":    fetch(c.URL+"/box/k?"+query.Encode(), nil),
		"older form":   submit(map[string]string{"key": "k", "AWSAccessKeyId": c.ID, "policy": rules, "signature": signVersion2(c.Secret, rules), "x-amz-security-token": c.Token}),
		"STS":          errOf(stsOf(c).GetCallerIdentity(t.Context(), nil)),
	}
}

func TestAlteredExpiredAndForeignTokensFail(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box/k", nil))
	ann := s.key(&metapb.AccessKey{Id: "ann"}, 0, ".")
	good, other, none := s.assume(ann, ""), s.assume(s.root, ""), s.assume(ann, `{"Statement":[]}`)
	answers := func(name string, c *s3client.Client, want string) {
		t.Helper()
		for way, err := range everyWay(t, c) {
			if err == nil != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s, in the %s: got %v, want %s", name, way, err, cmp.Or(want, "success"))
			}
		}
	}
	changed := func(c *s3client.Client, secret, token string) *s3client.Client {
		return &s3client.Client{URL: c.URL, ID: c.ID, Secret: secret, Token: token, HTTP: c.HTTP}
	}
	rewritten := func(c *s3client.Client, from, to string) *s3client.Client {
		text, sum, _ := strings.Cut(c.Token, ".")
		plain, err := base64.RawURLEncoding.DecodeString(text)
		must(t, err)
		return changed(c, c.Secret, base64.RawURLEncoding.EncodeToString(bytes.Replace(plain, []byte(from), []byte(to), 1))+"."+sum)
	}
	answers("good", good, "")
	answers("made by the key's owner", s.forge("ann", session.Longest), "")
	answers("expired", s.forge("ann", -time.Second), "ExpiredToken")
	answers("valid for 13 hours", s.forge("ann", 13*time.Hour), "InvalidToken")
	answers("without its policy", rewritten(none, `{"Statement":[]}`, ""), "InvalidToken")
	answers("with another key", rewritten(good, "\nann\n", "\nroot\n"), "InvalidToken")
	answers("with another token", changed(none, none.Secret, good.Token), "InvalidToken")
	answers("with another secret", changed(good, other.Secret, good.Token), "SignatureDoesNotMatch")
	answers("with the MAC as the secret", changed(good, good.Token[len(good.Token)-40:], good.Token), "SignatureDoesNotMatch")
	answers("without a token", changed(good, good.Secret, ""), "Invalid")
	foreign := &session.Session{Ends: time.Now().Add(time.Hour).Unix()}
	k, err := s.store.AccessKey(t.Context(), "ann")
	must(t, err)
	token, secret := foreign.Issue(&metapb.AccessKey{Id: "ann", Made: k.Made, Secret: "of another cluster"})
	answers("foreign", s.with(&ststypes.Credentials{AccessKeyId: &foreign.ID, SecretAccessKey: &secret, SessionToken: &token}), "InvalidToken")
	for i := range none.Token {
		token := []byte(none.Token)
		token[i] = map[bool]byte{true: 'B', false: 'A'}[token[i] == 'A']
		refused(t, errOf(changed(none, none.Secret, string(token)).Get("box/k")), "InvalidToken")
		refused(t, errOf(changed(none, none.Secret, none.Token[:i]).Get("box/k")), "Invalid")
	}

	must(t, s.objectsCall(func(ctx context.Context, c metapb.ObjectsClient) error {
		return errOf(c.RemoveAccessKey(ctx, &metapb.AccessKey{Id: "ann"}))
	}))
	answers("of a removed key", good, "InvalidToken")
	s.key(&metapb.AccessKey{Id: "ann"}, 0, ".")
	answers("of a key that was imported again", good, "InvalidToken")
	answers("of another key", other, "")

	brief := s.forge("ann", 2*time.Second)
	if status := interrupted(t, brief, http.MethodPut, "box/late", make([]byte, 100_000), func() error { time.Sleep(2 * time.Second); return nil }); status != http.StatusBadRequest {
		t.Errorf("an upload that outlasts its credentials gets %d", status)
	}
	refused(t, errOf(s.root.Get("box/late")), "NoSuchKey")
}

// TestWebIdentityFollowsItsRule has an issuer on loopback. Package issuer tests more kinds of tokens and failures.
func TestWebIdentityFollowsItsRule(t *testing.T) {
	t.Parallel()
	s, ctx := newSite(t, Config{}), t.Context()
	private, err := ecdsa.GenerateKey(elliptic.P256(), crand.Reader)
	must(t, err)
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: private}, nil)
	must(t, err)
	var asked atomic.Int32
	var down atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if asked.Add(1); down.Load() {
			panic(http.ErrAbortHandler)
		}
		_ = json.NewEncoder(w).Encode(map[string]any{"issuer": "http://" + req.Host, "jwks_uri": "http://" + req.Host + "/keys", "keys": []jose.JSONWebKey{{Key: private.Public()}}})
	}))
	defer server.Close()
	login := func(role, subject string, valid time.Duration) (*s3client.Client, error) {
		signed, err := signer.Sign(fmt.Appendf(nil, `{"iss":%q,"aud":"dfs","sub":%q,"exp":%d}`, server.URL, subject, time.Now().Add(valid).Unix()))
		must(t, err)
		token, err := signed.CompactSerialize()
		must(t, err)
		out, err := stsOf(s.root).AssumeRoleWithWebIdentity(ctx, &sts.AssumeRoleWithWebIdentityInput{RoleArn: new(trust.RolePrefix + role), RoleSessionName: new("pod"), WebIdentityToken: new(token + "\n")})
		if err != nil {
			return nil, err
		}
		return s.with(out.Credentials), nil
	}
	loader, jobs := &metapb.TrustRule{Issuer: server.URL, Audience: "dfs", Subject: "loader"}, &metapb.TrustRule{Issuer: server.URL + "/", Audience: "dfs", Subject: "job:*"}
	s.key(&metapb.AccessKey{Id: "etl", Trust: []*metapb.TrustRule{loader}}, 0, ".") // a new key gets no rules unchecked
	refused(t, errOf(login("etl", "loader", time.Hour)), "AccessDenied")
	must(t, s.setTrust("etl", loader, false), s.setTrust("etl", jobs, false))
	refused(t, errOf(login("etl", "other", time.Hour)), `the subject "other"`)
	refused(t, errOf(login("root", "loader", time.Hour)), "No trust rule")
	refused(t, errOf(login("none", "loader", time.Hour)), "No trust rule")
	if asked.Load() != 0 {
		t.Error("a token without a rule has led to a request")
	}

	down.Store(true)
	refused(t, errOf(login("etl", "loader", time.Hour)), "IDPCommunicationError")
	must(t, s.assume(s.root, "").Put("box/k", nil))
	down.Store(false)
	pod, err := login("etl", "loader", time.Hour)
	job, jobErr := login("etl", "job:7", time.Hour)
	must(t, err, jobErr)
	refused(t, errOf(login("etl", "loader", -time.Minute)), "ExpiredTokenException")
	down.Store(true)
	must(t, errOf(login("etl", "loader", time.Hour)), s.setTrust("etl", loader, false), pod.Put("box/k", nil))

	if status := interrupted(t, pod, http.MethodPut, "box/late", make([]byte, 100_000), func() error { return s.setTrust("etl", loader, true) }); status != http.StatusBadRequest {
		t.Errorf("an upload that outlasts its rule gets %d", status)
	}
	refused(t, errOf(login("etl", "loader", time.Hour)), "AccessDenied")
	must(t, s.setTrust("etl", loader, false), job.Put("box/k", nil))
	for _, err := range everyWay(t, pod) {
		refused(t, err, "removed the trust rule")
	}

	refused(t, s.setTrust("none", loader, false), "no such key")
	refused(t, s.setTrust("etl", &metapb.TrustRule{Issuer: server.URL, Subject: "loader"}, false), "an audience")
	refused(t, s.setTrust("etl", &metapb.TrustRule{Issuer: server.URL, Audience: "dfs", Subject: "large", Jwks: strings.Repeat(" ", 12<<10)}, false), "use a second key")
}

package gateway

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"dfs/object"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
	"dfs/test/s3client"
)

// rule returns a statement about a whole bucket.
func rule(effect, id, action, condition string) string {
	return fmt.Sprintf(`{"Effect":%q,"Principal":%q,"Action":%q,"Resource":"*","Condition":{%s}}`, effect, id, action, condition)
}

func policyWith(rules ...string) []byte {
	return []byte(`{"Statement":[` + strings.Join(rules, ",") + `]}`)
}

func TestOnlyTrustedProxiesNameTheClient(t *testing.T) {
	t.Parallel()
	const by, inner = "X-Forwarded-For", `{"aws:SourceIp":["127.0.0.0/24","10.0.0.0/8","fd00::/8"]}`
	for _, proxies := range []string{"", "127.0.0.1, 172.16.0.0/24"} {
		trusted, err := ParseProxies(proxies)
		must(t, err)
		s := newSite(t, Config{TrustedProxies: trusted})
		nobody, open := s3client.New(s.root.URL, "", ""), rule("Allow", "*", "s3:GetObject", "")
		passes := func(want bool, headers ...string) {
			t.Helper()
			if _, err := nobody.Get("box/k", headers...); (err == nil) != want {
				t.Errorf("trusting %q, with %q: %v", proxies, headers, err)
			}
		}
		must(t, s.root.Put("box/k", nil))
		for _, text := range [][]byte{
			policyWith(rule("Allow", "*", "s3:GetObject", `"IpAddress":`+inner)),
			policyWith(rule("Allow", "*", "s3:GetObject", `"NotIpAddress":{"aws:SourceIp":"192.0.2.0/24"}`)),
			policyWith(open, rule("Deny", "*", "s3:GetObject", `"NotIpAddress":`+inner)),
			policyWith(open, rule("Deny", "*", "s3:GetObject", `"IpAddress":{"aws:SourceIp":"192.0.2.0/24"}`)),
		} {
			must(t, s.root.Put("box?policy", text))
			passes(true)
			for _, headers := range [][]string{
				{by, "10.1.1.1"}, {by, "192.0.2.1, ::ffff:10.1.1.1"}, {by, "10.1.1.1:99, 172.16.0.9", "X-Real-Ip", "172.16.0.9"}, {"Forwarded", `proto=http;For="[fd00::1]:99"`},
			} {
				passes(proxies != "", headers...)
			}
			for _, headers := range [][]string{
				{by, "192.0.2.1"}, {by, "10.1.1.1, 192.0.2.1"}, {by, "10.1.1.1, unknown"}, {by, "10.1.1.1", "X-Real-Ip", "192.0.2.1"}, {"Via", "1.1 proxy"},
				{"Forwarded", `for=192.0.2.1;host="a;for=10.1.1.1;b=c"`}, {"Forwarded", `for=192.0.2.1;host="a,for=10.1.1.1"`}, {"Forwarded", "for=192.0.2.1;host=a;for=10.1.1.1"},
			} {
				passes(false, headers...)
			}
		}
		must(t, s.root.Put("box?policy", policyWith(open, rule("Deny", "*", "s3:GetObject", `"Bool":{"aws:SecureTransport":false}`))))
		passes(false)
		passes(false, "Forwarded", "for=10.1.1.1;proto=https, for=192.0.2.1")
		passes(proxies != "", "Forwarded", "for=192.0.2.1;proto=https, for=172.16.0.9")
		passes(false, "Forwarded", `for=192.0.2.1;host="a;proto=https"`)
		passes(false, "X-Forwarded-Proto", "https, http")
		passes(proxies != "", "X-Forwarded-Proto", "https")
	}
	refused(t, errOf(ParseProxies("10.0.0.1,proxy")), `"proxy"`)
}

func TestKeyCannotRemoveItsDenial(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	for _, uid := range []uint32{1000, 0} {
		name := fmt.Sprint("of-", uid)
		maker, backup := s.key(&metapb.AccessKey{Id: "maker-" + name}, uid, name), s.key(&metapb.AccessKey{Id: "backup-" + name}, uid, name)
		must(t, maker.Put(name, nil), backup.Put(name+"/k", nil),
			backup.Put(name+"?policy", policyWith(rule("Deny", backup.ID, "s3:Delete*", ""), rule("Deny", backup.ID, "s3:PutBucketPolicy", ""))))
		for _, err := range []error{remove(backup, name+"?policy"), backup.Put(name+"?policy", policyWith()), remove(backup, name+"/k")} {
			refused(t, err, "AccessDenied")
		}
		for _, c := range []*s3client.Client{maker, s.root} {
			must(t, maker.Put(name+"?policy", policyWith(rule("Deny", "*", "s3:*", ""))), remove(c, name+"?policy"))
		}
	}
}

func TestClosedFileShowsItsACL(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box/k", nil, "X-Amz-Acl", "public-read"), s.tree.Chmod("box/k", 0o600))
	if text, err := s.root.Get("box/k?acl"); !bytes.Contains(text, []byte("AllUsers")) {
		t.Errorf("the ACL is %s, %v", text, err)
	}
	refused(t, s.root.Put("box/k", nil, "X-Amz-Acl", "public-read"), "o+r")
	must(t, s.root.Put("box/k?acl", nil, "X-Amz-Acl", "private"), s.tree.Chmod("box/k", 0o644))
	refused(t, errOf(s3client.New(s.root.URL, "", "").Get("box/k")), "AccessDenied")
}

// presigned sends a request to a URL that was signed some time ago, and returns the status.
func presigned(t *testing.T, c *s3client.Client, method, target, body string, ago time.Duration) int {
	req, err := http.NewRequest(method, c.URL+"/"+target+"&X-Amz-Expires=86400", strings.NewReader(body))
	must(t, err)
	signed, _, err := v4.NewSigner().PresignHTTP(t.Context(), aws.Credentials{AccessKeyID: c.ID, SecretAccessKey: c.Secret}, req, "UNSIGNED-PAYLOAD", "s3", object.Region, time.Now().Add(-ago))
	must(t, err)
	req.URL, err = url.Parse(signed)
	must(t, err)
	reply, err := c.HTTP.Do(req)
	must(t, err)
	must(t, reply.Body.Close())
	return reply.StatusCode
}

func TestNothingIsAcceptedAndIgnored(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box/k", nil, "X-Amz-Storage-Class", "STANDARD"), s.root.Put("box?policy", allowing("*", "s3:PutObject", "*")))
	must(t, s.root.Put("box/k", nil, "X-Amz-Storage-Class", "GLACIER")) // as in an upgraded cluster
	must(t, s.admin(func(ctx context.Context, a adminpb.AdminClient) error {
		return errOf(a.SetConfig(ctx, &adminpb.SetConfigRequest{Name: "any-storage-class", Value: "off"}))
	}))
	for end := time.Now().Add(time.Minute); s.cfg.Client.ClusterMap().Setting("any-storage-class", 1) == 1 && time.Now().Before(end); {
		time.Sleep(10 * time.Millisecond)
	}
	for _, class := range []string{"GLACIER", "REDUCED_REDUNDANCY"} {
		refused(t, s.root.Put("box/k", nil, "X-Amz-Storage-Class", class), "InvalidStorageClass")
		refused(t, s.root.Put("box/c", nil, "X-Amz-Storage-Class", class, "X-Amz-Copy-Source", "box/k"), "InvalidStorageClass")
		refused(t, errOf(s.root.Do(io.Discard, http.MethodPost, "box/k?uploads", nil, "X-Amz-Storage-Class", class)), "InvalidStorageClass")
	}
	refused(t, s.root.Put("box/c", nil, "X-Amz-Copy-Source", "box/k", "X-Amz-Copy-Source-Server-Side-Encryption-Customer-Algorithm", "AES256"), "InvalidArgument")
	refused(t, s.root.Put("box/k", nil, "X-Amz-Server-Side-Encryption-Context", "e30="), "InvalidArgument")

	short, long := md5.Sum([]byte("good")), sha256.Sum256([]byte("good"))
	for body, want := range map[string]int{"good": http.StatusOK, "evil": http.StatusBadRequest} {
		const field = "--B\r\nContent-Disposition: form-data; name=%q\r\n\r\n%s\r\n"
		form := fmt.Appendf(nil, field+field+field+"--B--\r\n", "key", "k", "Content-MD5", base64.StdEncoding.EncodeToString(short[:]), "file", body)
		if _, err := s3client.New(s.root.URL, "", "").Do(io.Discard, http.MethodPost, "box", form, "Content-Type", "multipart/form-data; boundary=B"); (err == nil) != (body == "good") {
			t.Errorf("a form with %s bytes: %v", body, err)
		}
		if got := presigned(t, s.root, http.MethodPut, "box/k?x-amz-checksum-sha256="+url.QueryEscape(base64.StdEncoding.EncodeToString(long[:])), body, 0); got != want {
			t.Errorf("a URL with %s bytes: status %d", body, got)
		}
	}
	has(t, s.root, "box/k", []byte("good"))
	presigned(t, s.root, http.MethodPut, "box/k?x-amz-checksum-crc32=AAAAAA%3D%3D&x-amz-sdk-checksum-algorithm=CRC32", "any", 0)
	has(t, s.root, "box/k", []byte("any"))
}

func TestPartsCountWithTheHeadersOfTheirUpload(t *testing.T) {
	t.Parallel()
	s, ctx, key := newSite(t, Config{}), t.Context(), new("k")
	eve := sdk(s.key(&metapb.AccessKey{Id: "eve"}, 1000, "eve"))
	must(t, s.root.Put("box?policy", policyWith(
		rule("Allow", "eve", "s3:PutObject*", `"StringEquals":{"s3:x-amz-acl":"bucket-owner-full-control","s3:RequestObjectTag/a":"b"}`),
		rule("Deny", "eve", "s3:PutObject", `"Null":{"s3:if-none-match":true},"Bool":{"s3:ObjectCreationOperation":true}`))))
	begin := &s3.CreateMultipartUploadInput{Bucket: box, Key: key, Tagging: new("a=b")}
	refused(t, errOf(eve.CreateMultipartUpload(ctx, begin)), "AccessDenied")
	begin.ACL = types.ObjectCannedACLBucketOwnerFullControl
	up, err := eve.CreateMultipartUpload(ctx, begin)
	must(t, err)
	part, err := eve.UploadPart(ctx, &s3.UploadPartInput{Bucket: box, Key: key, UploadId: up.UploadId, PartNumber: aws.Int32(1), Body: strings.NewReader("text")})
	must(t, err)
	end := &s3.CompleteMultipartUploadInput{
		Bucket: box, Key: key, UploadId: up.UploadId, MultipartUpload: &types.CompletedMultipartUpload{Parts: []types.CompletedPart{{ETag: part.ETag, PartNumber: aws.Int32(1)}}},
	}
	refused(t, errOf(eve.CompleteMultipartUpload(ctx, end)), "AccessDenied")
	end.IfNoneMatch = new("*")
	must(t, errOf(eve.CompleteMultipartUpload(ctx, end)), errOf(eve.CompleteMultipartUpload(ctx, end)))
	has(t, s.root, "box/k", []byte("text"))
}

func TestPoliciesOfMinIO(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	eve := s.key(&metapb.AccessKey{Id: "eve"}, 1000, "eve")
	must(t, s.root.Put("box?policy", append([]byte("\ufeff"), policyWith()...)), s.root.Put("box/k", nil))
	for action, want := range map[string][2]bool{"s3:*": {true, true}, "s3:HeadBucket": {true, false}, "s3:ListAllMyBuckets": {false, true}, "s3:ListenBucketNotification": {}} {
		must(t, s.root.Put("box?policy", allowing("eve", action, "*")))
		list, err := eve.Get("")
		must(t, err)
		if got := [2]bool{errOf(eve.Do(io.Discard, http.MethodHead, "box", nil)) == nil, bytes.Contains(list, []byte("<Name>box"))}; got != want {
			t.Errorf("%s allows HEAD and the list of buckets: %v", action, got)
		}
	}
	must(t, s.root.Put("box?policy", policyWith(rule("Allow", "*", "s3:GetObject",
		`"StringEquals":{"aws:principaltype":"User","s3:authType":"REST-QUERY-STRING"},"NumericLessThan":{"s3:signatureAge":600000}`))))
	refused(t, errOf(eve.Get("box/k")), "AccessDenied")
	for ago, want := range map[time.Duration]int{0: http.StatusOK, time.Hour: http.StatusForbidden} {
		if got := presigned(t, eve, http.MethodGet, "box/k?x-id=GetObject", "", ago); got != want {
			t.Errorf("a signature of %v ago: status %d", ago, got)
		}
	}
}

package gateway

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs/proto/metapb"
	"dfs/test/s3client"
)

func remove(c *s3client.Client, target string) error {
	return errOf(c.Do(io.Discard, http.MethodDelete, target, nil))
}

// allowing returns a policy for the bucket "box".
func allowing(id, action, keys string) []byte {
	return fmt.Appendf(nil, `{"Statement":{"Effect":"Allow","Principal":%q,"Action":%q,"Resource":["arn:aws:s3:::box","arn:aws:s3:::box/%s"]}}`, id, action, keys)
}

// Each operation that the table gains is closed to strangers, too.
func TestStrangersGetNoOperation(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	eve := s.key(&metapb.AccessKey{Id: "eve"}, 1000, "eve")
	must(t, s.root.Put("box/k", []byte("text")), eve.Put("eves", nil))
	for route, op := range operations {
		if op.action == "" || route == "POST bucket" {
			continue
		}
		words := append(strings.Fields(route), "")
		method, target := words[0], map[string]string{"bucket": "box?", "object": "box/k?"}[words[1]]+strings.Replace(words[2], "2", "list-type=2", 1)
		body := []byte(map[string]string{"PutObjectTagging": "<Tagging><TagSet></TagSet></Tagging>", "DeleteObjects": "<Delete><Object><Key>k</Key></Object></Delete>"}[op.name])
		sum := md5.Sum(body)
		headers := []string{"X-Amz-Object-Attributes", "ETag", "Content-Md5", base64.StdEncoding.EncodeToString(sum[:])}
		if method == "COPY" {
			method, headers = http.MethodPut, append(headers, "X-Amz-Copy-Source", "eves/k")
		}
		for _, c := range []*s3client.Client{eve, s3client.New(eve.URL, "", "")} {
			var answer strings.Builder
			if _, err := c.Do(&answer, method, target, body, headers...); !strings.Contains(fmt.Sprint(err), "403 Forbidden") && !strings.Contains(answer.String(), "AccessDenied") {
				t.Errorf("%s by %q: %v", op.name, c.ID, err)
			}
		}
	}
	for _, target := range []string{"box/k?acl", "box/k?uploads", "box/k?legal-hold"} {
		refused(t, remove(s.root, target), "<Error>")
	}
	has(t, s.root, "box/k", []byte("text"))
}

func TestACLOpensOnlyWhatItWasGivenTo(t *testing.T) {
	t.Parallel()
	s, text, public := newSite(t, Config{}), []byte("text"), []string{"X-Amz-Acl", "public-read"}
	nobody, eve := s3client.New(s.root.URL, "", ""), s.key(&metapb.AccessKey{Id: "eve"}, 1000, "eve")
	for _, key := range []string{"box/open", "box/edited", "box/old", "box/closed", "box/replaced"} {
		must(t, s.root.Put(key, text, public...))
		has(t, nobody, key, text)
	}
	must(t, s.tree.WriteFile("box/edited", text, 0), s.tree.Rename("box/old", "box/moved"), s.tree.Chmod("box/closed", 0o640),
		s.root.Put("box/replaced", text), s.root.Put("box/copy", nil, "X-Amz-Copy-Source", "box/open"))
	for _, key := range []string{"box", "box/edited", "box/old", "box/moved", "box/closed", "box/replaced", "box/copy"} {
		refused(t, errOf(nobody.Get(key)), "AccessDenied")
	}
	must(t, s.root.Put("box/edited?acl", nil, "X-Amz-Grant-Read", "id=eve"), s.root.Put("box?acl", nil, public...), errOf(nobody.Get("box")))
	has(t, eve, "box/edited", text)
	refused(t, errOf(nobody.Get("box/edited")), "AccessDenied")
	refused(t, errOf(nobody.Get("box/old")), "NoSuchKey")

	must(t, s.root.Put("box?policy", allowing("eve", "s3:PutObject", "*")), eve.Put("box/gift", text))
	refused(t, eve.Put("box/gift", text, public...), "AccessDenied")
	refused(t, eve.Put("box/gift?acl", nil, public...), "AccessDenied")

	must(t, s.root.Put("box?publicAccessBlock", []byte("<PublicAccessBlockConfiguration><IgnorePublicAcls>true</IgnorePublicAcls><BlockPublicPolicy>true</BlockPublicPolicy></PublicAccessBlockConfiguration>")))
	refused(t, errOf(nobody.Get("box/open")), "AccessDenied")
	refused(t, s.root.Put("box?policy", allowing("*", "s3:GetObject", "*")), "AccessDenied")
}

func TestACLsEndAtClosedFolders(t *testing.T) {
	t.Parallel()
	s, text, public := newSite(t, Config{}), []byte("text"), []string{"X-Amz-Acl", "public-read"}
	nobody := s3client.New(s.root.URL, "", "")
	must(t, s.root.Put("box/d/e/secret", text, public...), s.root.Put("box/open", text, public...), s.root.Put("box?acl", nil, "X-Amz-Acl", "public-read-write"))
	for _, folder := range []string{"box/d/e", "box/d", "box"} {
		has(t, nobody, "box/d/e/secret", text)
		must(t, nobody.Put("box/d/e/gift", text), s.tree.Chmod(folder, 0o750))
		for _, err := range []error{
			errOf(nobody.Get("box/d/e/secret")), errOf(nobody.Get("box/d/e/missing")), errOf(nobody.Get("box?prefix=d/e/")),
			nobody.Put("box/d/e/gift", text), remove(nobody, "box/d/e/gift"), s.root.Put("box/d/e/gift?acl", nil, public...),
		} {
			refused(t, err, "AccessDenied")
		}
		if list, err := nobody.Get("box"); bytes.Contains(list, []byte("secret")) || bytes.Contains(list, []byte("<Key>open")) != (folder != "box") {
			t.Errorf("%s is closed, and the listing is %s, %v", folder, list, err)
		}
		must(t, s.tree.Chmod(folder, 0o755))
	}
}

// post sends a form with a signature of version 2, for files of up to 4 bytes. A field follows the file, as a button does.
func post(c *s3client.Client, key, text string) error {
	const field = "--B\r\nContent-Disposition: form-data; name=%q; filename=\"f\"\r\n\r\n%s\r\n"
	rules := base64.StdEncoding.EncodeToString([]byte(`{"expiration":"2999-01-01T00:00:00Z","conditions":[{"bucket":"box"},["starts-with","$key",""],["content-length-range",1,4]]}`))
	var form bytes.Buffer
	for _, pair := range [][2]string{{"key", key}, {"AWSAccessKeyId", c.ID}, {"policy", rules}, {"signature", signVersion2(c.Secret, rules)}, {"file", text}, {"submit", "Send"}} {
		fmt.Fprintf(&form, field, pair[0], pair[1])
	}
	form.WriteString("--B--\r\n")
	return errOf(s3client.New(c.URL, "", "").Do(io.Discard, http.MethodPost, "box", form.Bytes(), "Content-Type", "multipart/form-data; boundary=B", "X-Amz-Acl", "public-read"))
}

func TestGuestsUseFormsAndOlderSignatures(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	eve, nobody := s.key(&metapb.AccessKey{Id: "eve"}, 1000, "eve"), s3client.New(s.root.URL, "", "")
	must(t, s.root.Put("box?policy", allowing("eve", "s3:*", "in/*")), post(eve, "in/${filename}", "text"))
	refused(t, post(eve, "out", "text"), "AccessDenied")
	refused(t, post(eve, "in/f", "longer"), "EntityTooLarge")
	refused(t, post(s3client.New(eve.URL, "eve", "wrong"), "in/f", "x"), "SignatureDoesNotMatch")
	refused(t, errOf(nobody.Get("box/in/f")), "AccessDenied") // nobody has signed the header with the ACL

	presigned := func(valid time.Duration) string {
		end := time.Now().Add(valid).Unix()
		return fmt.Sprintf("box/in/f?AWSAccessKeyId=eve&Expires=%d&Signature=%s", end, url.QueryEscape(signVersion2(eve.Secret, fmt.Sprintf("GET\n\n\n%d\n/box/in/f", end))))
	}
	valid := presigned(time.Hour)
	for target, want := range map[string]int{valid: 200, presigned(-time.Hour): 403, valid + "&acl": 403, valid + "&x-amz-acl=private": 403, strings.Replace(valid, "/f", "/g", 1): 403} {
		reply, err := eve.HTTP.Get(eve.URL + "/" + target)
		must(t, err)
		if reply.Body.Close(); reply.StatusCode != want {
			t.Errorf("%s: %s", target, reply.Status)
		}
	}
	has(t, eve, "box/in/f", []byte("text"))
}

// interrupted sends a request, and calls meanwhile when the gateway has read a part of the body. It returns the status.
func interrupted(t *testing.T, c *s3client.Client, method, target string, body []byte, meanwhile func() error) int {
	t.Helper()
	sum := md5.Sum(body)
	req, err := c.Request(method, target, body, "Content-Md5", base64.StdEncoding.EncodeToString(sum[:]))
	must(t, err)
	from, to := io.Pipe()
	req.Body = from
	go func() {
		_, _ = to.Write(body[:len(body)-1]) // the status shows a failure
		time.Sleep(200 * time.Millisecond)  // on a slower machine the first check gives the same answer
		err := meanwhile()
		if err == nil {
			_, err = to.Write(body[len(body)-1:])
		}
		to.CloseWithError(err)
	}()
	reply, err := c.HTTP.Do(req)
	must(t, err)
	must(t, reply.Body.Close())
	return reply.StatusCode
}

func TestRightsCountUntilTheLastByte(t *testing.T) {
	t.Parallel()
	s, text := newSite(t, Config{}), []byte("stays")
	must(t, s.root.Put("box/k", text))
	removal := append(bytes.Repeat([]byte(" "), 2*documentSmall), "<Delete><Object><Key>k</Key></Object></Delete>"...)
	for i, c := range []struct {
		method, target string
		body           []byte
	}{{http.MethodPut, "box/k", make([]byte, 100_000)}, {http.MethodPut, "box/k", make([]byte, 2<<20)}, {http.MethodPost, "box?delete", removal}} {
		key := &metapb.AccessKey{Id: fmt.Sprint("key", i)}
		status := interrupted(t, s.key(key, 0, "."), c.method, c.target, c.body, func() error {
			return s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
				return errOf(metapb.NewObjectsClient(conn).RemoveAccessKey(ctx, key))
			})
		})
		if status != http.StatusForbidden {
			t.Errorf("%s of %d bytes by a removed key: status %d", c.method, len(c.body), status)
		}
	}
	eve := s.key(&metapb.AccessKey{Id: "eve"}, 1000, "eve")
	for key, want := range map[string]int{"k": http.StatusForbidden, "in/k": http.StatusOK} {
		must(t, s.root.Put("box?policy", allowing("eve", "s3:PutObject", "*")))
		narrow := func() error { return s.root.Put("box?policy", allowing("eve", "s3:PutObject", "in/*")) }
		if status := interrupted(t, eve, http.MethodPut, "box/"+key, make([]byte, 100_000), narrow); status != want {
			t.Errorf("PUT of %s under a new policy: status %d, want %d", key, status, want)
		}
	}
	has(t, s.root, "box/k", text)
}

// A copy of a folder brings the ACLs along, but not the settings that have switched them off.
func TestACLCountsInNoOtherBucketOfItsName(t *testing.T) {
	t.Parallel()
	s, text, public := newSite(t, Config{}), []byte("text"), []string{"X-Amz-Acl", "public-read"}
	nobody := s3client.New(s.root.URL, "", "")
	must(t, s.root.Put("box/old", text, public...), s.root.Put("box", nil))
	has(t, nobody, "box/old", text)
	must(t, s.tree.Rename("box/old", "aside"), errOf(s.root.Do(io.Discard, http.MethodDelete, "box", nil)), s.root.Put("box", nil), s.tree.Rename("aside", "box/old"))
	refused(t, errOf(nobody.Get("box/old")), "AccessDenied")
	must(t, s.root.Put("box/old?acl", nil, public...))
	has(t, nobody, "box/old", text)
}

func TestACLCountsInNoLaterBucketOfAnAdmin(t *testing.T) {
	t.Parallel()
	s, text := newSite(t, Config{}), []byte("text")
	nobody := s3client.New(s.root.URL, "", "")
	addAgain := func() {
		entry, err := s.store.Named(t.Context(), "box")
		must(t, err)
		plain := &metapb.Bucket{Name: entry.Name, Nonce: entry.Nonce + 1, Path: entry.Path, Owner: entry.Owner}
		must(t, s.store.PutBucket(t.Context(), &metapb.PutBucketRequest{Bucket: entry, Remove: true}), s.store.PutBucket(t.Context(), &metapb.PutBucketRequest{Bucket: plain}),
			s.root.Put("box?ownershipControls", []byte("<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>")))
	}
	addAgain()
	must(t, s.root.Put("box/old", text, "X-Amz-Acl", "public-read"))
	has(t, nobody, "box/old", text)
	addAgain()
	refused(t, errOf(nobody.Get("box/old")), "AccessDenied")
}

package gateway

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"dfs"
	"dfs/client"
	"dfs/client/files"
	"dfs/internal/base/virtualtime"
	"dfs/object"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
	"dfs/test/cluster"
	"dfs/test/s3client"
)

// site is a cluster with a gateway, and with the bucket "box" of root.
type site struct {
	*Gateway
	t       *testing.T
	cluster *cluster.Cluster
	tree    *files.FS
	root    *s3client.Client
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func refused(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %s", err, text)
	}
}

func errOf[T any](_ T, err error) error { return err }

func newSite(t *testing.T, cfg Config) *site {
	s := &site{t: t, cluster: cluster.Start(t, cluster.Options{Masters: 1, ChunkServers: 3, SessionTTL: time.Minute})}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	cfg.Client, cfg.Listener, cfg.Logger, cfg.Registry = s.cluster.Client(), listener, slog.New(slog.NewTextHandler(t.Output(), nil)), prometheus.NewRegistry()
	s.Gateway = Start(t.Context(), cfg)
	t.Cleanup(func() { must(t, s.Close()) })
	s.tree = files.As(t.Context(), s.cluster.Client(), dfs.Cred{})
	s.root = s.key(&metapb.AccessKey{Id: "root"}, 0, ".")
	must(t, s.root.Put("box", nil))
	return s
}

// key adds an access key, and its folder if that is missing.
func (s *site) key(k *metapb.AccessKey, uid uint32, folder string) *s3client.Client {
	if s.tree.Mkdir(folder, 0o755) == nil {
		must(s.t, s.tree.Chown(folder, uid, uid), s.tree.Sync())
	}
	info, err := s.tree.Stat(folder)
	must(s.t, err)
	k.Name, k.Secret, k.Folder = k.Id, cmp.Or(k.Secret, k.Id+"-secret"), uint64(info.Sys().(*dfs.Attr).Ino)
	k.Actor = &metapb.Actor{Cred: &metapb.Cred{Uid: uid, Gid: uid, Groups: k.Actor.GetCred().GetGroups()}, Umask: cmp.Or(k.Actor.GetUmask(), 0o022)}
	must(s.t, s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		return errOf(metapb.NewObjectsClient(conn).AddAccessKey(ctx, k))
	}))
	return s3client.New("http://"+s.cfg.Listener.Addr().String(), k.Id, k.Secret)
}

func (s *site) admin(fn func(context.Context, adminpb.AdminClient) error) error {
	return s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error { return fn(ctx, adminpb.NewAdminClient(conn)) })
}

// sdk reads no settings of the machine.
func sdk(c *s3client.Client) *s3.Client {
	return s3.New(s3.Options{
		BaseEndpoint: &c.URL, Region: object.Region, UsePathStyle: true, HTTPClient: c.HTTP,
		RequestChecksumCalculation: aws.RequestChecksumCalculationWhenSupported, ResponseChecksumValidation: aws.ResponseChecksumValidationWhenSupported,
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: c.ID, SecretAccessKey: c.Secret, SessionToken: c.Token}, nil
		}),
	})
}

func has(t *testing.T, c *s3client.Client, target string, want []byte, headers ...string) {
	t.Helper()
	if got, err := c.Get(target, headers...); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%.60s has %d bytes %.20q, %v; want %d bytes %.20q", target, len(got), got, err, len(want), want)
	}
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}

var box = new("box")

func TestSDKRoundTripsSizesAndOddKeys(t *testing.T) {
	t.Parallel()
	s, ctx := newSite(t, Config{}), t.Context()
	c := sdk(s.root)
	keys := []string{"a", "a/b", "a//b", "a/./b", "/lead", "a b+c%20&?#é", ".snapshots/x", ".s3-uploads/x", strings.Repeat("k", object.KeyMax), "d/", "line\nbreak<"}
	for i, key := range keys {
		data := randomBytes([]int{0, 1, 4096, 256<<10 + 1, 1 << 20, 3<<20 + 5}[i%6])
		must(t, errOf(c.PutObject(ctx, &s3.PutObjectInput{Bucket: box, Key: &key, Body: bytes.NewReader(data), ContentType: new("a/b"), Metadata: map[string]string{"n": "v"}})))
		o, err := c.GetObject(ctx, &s3.GetObjectInput{Bucket: box, Key: &key})
		must(t, err)
		got, err := io.ReadAll(o.Body)
		must(t, err, o.Body.Close())
		if !bytes.Equal(got, data) || *o.ETag != fmt.Sprintf(`"%x"`, md5.Sum(data)) || *o.ContentType != "a/b" || o.Metadata["n"] != "v" {
			t.Errorf("%.20q: %d of %d bytes, %s, %s, %v", key, len(got), len(data), *o.ETag, *o.ContentType, o.Metadata)
		}
		if len(data) > 0 {
			has(t, s.root, "box/"+s3client.Escape(key), data[len(data)/2:], "Range", fmt.Sprintf("bytes=%d-", len(data)/2))
		}
	}
	refused(t, errOf(c.DeleteBucket(ctx, &s3.DeleteBucketInput{Bucket: box})), "BucketNotEmpty")
	var listed []string
	var all types.Delete
	for pages := s3.NewListObjectsV2Paginator(c, &s3.ListObjectsV2Input{Bucket: box, MaxKeys: aws.Int32(3)}); pages.HasMorePages(); {
		page, err := pages.NextPage(ctx)
		must(t, err)
		for _, o := range page.Contents {
			listed, all.Objects = append(listed, *o.Key), append(all.Objects, types.ObjectIdentifier{Key: o.Key})
		}
	}
	if slices.Sort(keys); !slices.Equal(listed, keys) {
		t.Errorf("listed %.20q", listed)
	}
	must(t, errOf(c.DeleteObjects(ctx, &s3.DeleteObjectsInput{Bucket: box, Delete: &all})), errOf(c.DeleteBucket(ctx, &s3.DeleteBucketInput{Bucket: box})))
}

func TestCompletionAndCopyWriteNoBytes(t *testing.T) {
	t.Parallel()
	s, ctx := newSite(t, Config{}), t.Context()
	c, key, data := sdk(s.root), new("whole"), randomBytes(11<<20)
	up, err := c.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{Bucket: box, Key: key})
	must(t, err)
	var parts types.CompletedMultipartUpload
	for piece := range slices.Chunk(data, 5<<20+1) {
		n := new(int32(len(parts.Parts) + 1))
		part, err := c.UploadPart(ctx, &s3.UploadPartInput{Bucket: box, Key: key, UploadId: up.UploadId, PartNumber: n, Body: bytes.NewReader(piece)})
		must(t, err)
		parts.Parts = append(parts.Parts, types.CompletedPart{ETag: part.ETag, PartNumber: n})
	}
	before := s.store.Stats().Bytes
	for range 2 { // the first answer may get lost
		must(t, errOf(c.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{Bucket: box, Key: key, UploadId: up.UploadId, MultipartUpload: &parts})))
	}
	must(t, s.root.Put("other", nil), s.root.Put("other/copy", nil, "X-Amz-Copy-Source", "box/whole"))
	if after := s.store.Stats().Bytes; after != before || before == 0 {
		t.Errorf("%d bytes were written before, and %d after", before, after)
	}
	has(t, s.root, "box/whole?partNumber=3", data[10<<20+2:])
	must(t, s.root.Put("box/whole", nil))
	has(t, s.root, "other/copy", data)
}

func TestIdleUploadsExpire(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{UploadsIdle: time.Second})
	must(t, errOf(s.root.Do(io.Discard, http.MethodPost, "box/k?uploads", nil)))
	s.cluster.Eventually("the end of the upload", func() error {
		text, err := s.root.Get("box?uploads")
		if bytes.Contains(text, []byte("<Upload>")) {
			return errors.New(string(text))
		}
		return err
	})
}

func TestConditionalWritesHaveOneWinner(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	condition := []string{"If-None-Match", "*"}
	for _, size := range []int{100, 100, 1<<20 + 1} {
		winners := make(chan []byte, 8)
		var wg sync.WaitGroup
		for range cap(winners) {
			wg.Go(func() {
				data := randomBytes(size)
				if err := s.root.Put("box/new/lock", data, condition...); err == nil {
					winners <- data
				}
			})
		}
		if wg.Wait(); len(winners) != 1 {
			t.Fatalf("%v: %d winners", condition, len(winners))
		}
		refused(t, s.root.Put("box/new/lock", nil, condition...), "PreconditionFailed")
		data := <-winners
		condition = []string{"If-Match", fmt.Sprintf(`"%x"`, md5.Sum(data))}
		has(t, s.root, "box/new/lock", data, condition...)
	}
}

func TestKeysPoliciesAndSnapshots(t *testing.T) {
	t.Parallel()
	s, text := newSite(t, Config{}), []byte("text")
	ann, bob := s.key(&metapb.AccessKey{Id: "ann"}, 1000, "ann"), s.key(&metapb.AccessKey{Id: "bob"}, 1001, "bob")
	reader, guest := s.key(&metapb.AccessKey{Id: "reader", ReadOnly: true}, 1000, "ann"), s.key(&metapb.AccessKey{Id: "guest"}, 1002, "ann")
	nobody := s3client.New(ann.URL, "", "")
	policy := []byte(`{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/public/*"}]}`)
	must(t, ann.Put("photos", nil), ann.Put("photos/own", text), ann.Put("photos/public/k", text), bob.Put("bobs", nil))
	refused(t, errOf(bob.Get("photos/public/k")), "AccessDenied")
	must(t, ann.Put("photos?policy", policy), s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		return errOf(adminpb.NewAdminClient(conn).CreateSnapshot(ctx, &adminpb.CreateSnapshotRequest{Name: "monday", Nonce: 1}))
	}))
	for _, c := range []*s3client.Client{bob, nobody, reader, guest} {
		has(t, c, "photos/public/k", text)
		refused(t, c.Put("photos/public/k", text), "AccessDenied")
		refused(t, c.Put("photos?policy", policy), "AccessDenied")
		refused(t, errOf(c.Do(io.Discard, http.MethodDelete, "photos/own", nil)), "AccessDenied")
	}
	for _, target := range []string{"photos", "photos/own", "photos?uploads", "photos--monday/public/k"} {
		refused(t, errOf(bob.Get(target)), "AccessDenied")
		refused(t, errOf(nobody.Get(target)), "AccessDenied")
	}
	refused(t, errOf(nobody.Get("photos/public/../own")), "<Error>")
	refused(t, bob.Put("bobs/k", nil, "X-Amz-Copy-Source", "photos/own"), "AccessDenied")
	refused(t, ann.Put("photos--monday/own", nil), "AccessDenied")
	must(t, ann.Put("photos/own", nil), ann.Put("photos/own", nil, "X-Amz-Copy-Source", "photos--monday/own"))

	refused(t, errOf(reader.Get("photos--monday/own")), "AccessDenied")
	for _, field := range []string{`"Principal":"*","Conditions":{}`, `"NotPrincipal":"*"`, `"Sid":"x"`} {
		refused(t, ann.Put("photos?policy", bytes.Replace(policy, []byte(`"Principal":"*"`), []byte(field), 1)), "MalformedPolicy")
	}
	refused(t, ann.Put("photos?policy", bytes.Replace(policy, []byte(`"*"`), []byte(`"eve"`), 1)), "<Message>No key")
	must(t, s.tree.Chown("ann/photos", 1003, 1003))
	refused(t, errOf(nobody.Get("photos/public/k")), "AccessDenied")

	signed, err := s3.NewPresignClient(sdk(ann)).PresignGetObject(t.Context(), &s3.GetObjectInput{Bucket: new("photos"), Key: new("own")})
	must(t, err)
	for _, want := range []int{http.StatusOK, http.StatusForbidden} {
		reply, err := nobody.HTTP.Get(signed.URL)
		must(t, err)
		if reply.Body.Close(); reply.StatusCode != want {
			t.Fatalf("the presigned URL: %s, want %d", reply.Status, want)
		} else if want == http.StatusOK {
			has(t, ann, "photos/own", text)
			must(t, s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
				return errOf(metapb.NewObjectsClient(conn).RemoveAccessKey(ctx, &metapb.AccessKey{Id: "ann"}))
			}))
		}
	}
	refused(t, errOf(ann.Get("photos/own")), "InvalidAccessKeyId")
}

func TestFormObeysThePolicy(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box?policy", []byte(`{"Statement":[{"Effect":"Deny","Principal":"*","Action":"s3:PutObject","Resource":"arn:aws:s3:::box/no*"}]}`)))
	for key, want := range map[string]int{"yes": http.StatusNoContent, "no": http.StatusForbidden} {
		signed, err := s3.NewPresignClient(sdk(s.root)).PresignPostObject(t.Context(), &s3.PutObjectInput{Bucket: box, Key: &key})
		must(t, err)
		const field = "--B\r\nContent-Disposition: form-data; name=%q%s\r\n\r\n%s\r\n"
		var form bytes.Buffer
		for name, value := range signed.Values {
			fmt.Fprintf(&form, field, name, "", value)
		}
		fmt.Fprintf(&form, field+"--B--\r\n", "file", `; filename="f"`, "text")
		reply, err := s.root.HTTP.Post(s.root.URL+"/box", "multipart/form-data; boundary=B", &form)
		must(t, err)
		if reply.Body.Close(); reply.StatusCode != want {
			t.Errorf("%s: %s", key, reply.Status)
		}
	}
	has(t, s.root, "box/yes", []byte("text"))
}

func TestDenialHoldsForTheNullVersion(t *testing.T) {
	t.Parallel()
	s, text := newSite(t, Config{}), []byte("text")
	must(t, s.root.Put("box/no", text), s.root.Put("box/yes", text),
		s.root.Put("box?policy", []byte(`{"Statement":[{"Effect":"Deny","Principal":"*","Action":["s3:GetObject","s3:DeleteObject"],"Resource":"arn:aws:s3:::box/no"}]}`)))
	for _, method := range []string{http.MethodGet, http.MethodDelete} {
		refused(t, errOf(s.root.Do(io.Discard, method, "box/no?versionId=null", nil)), "AccessDenied")
		must(t, errOf(s.root.Do(io.Discard, method, "box/yes?versionId=null", nil)))
	}
	_, err := sdk(s.root).DeleteObjects(t.Context(), &s3.DeleteObjectsInput{Bucket: box, Delete: &types.Delete{Objects: []types.ObjectIdentifier{{Key: new("no"), VersionId: new(nullVersion)}}}})
	must(t, err, errOf(s.tree.Stat("box/no")))
}

func TestMetadataEndsWithItsBytes(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box/k", []byte("old"), "X-Amz-Meta-Mtime", "1"), s.tree.WriteFile("box/k", []byte("new"), 0), s.root.Put("box/copy", nil, "X-Amz-Copy-Source", "box/k"))
	info, err := s.tree.Stat("box/k")
	must(t, err)
	must(t, s.cluster.Client().SetXattr(t.Context(), dfs.Cred{}, info.Sys().(*dfs.Attr).Ino, object.XattrPrefix+tagsXattr, []byte("\xff\r\n{"), 0),
		errOf(sdk(s.root).GetObjectTagging(t.Context(), &s3.GetObjectTaggingInput{Bucket: box, Key: new("k")})))
	for _, target := range []string{"box/k", "box/copy"} {
		if h, err := s.root.Do(io.Discard, http.MethodHead, target, nil); err != nil || h.Get("X-Amz-Meta-Mtime") != "" {
			t.Errorf("%s: %v, %v", target, h, err)
		}
	}
}

func TestCopyOntoItselfKeepsTheFile(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	relabel := func(c *s3client.Client, name string) error {
		return c.Put("box/log", nil, "X-Amz-Copy-Source", "box/log", "X-Amz-Metadata-Directive", "REPLACE", name, "set")
	}
	log, err := s.tree.OpenFile("box/log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	must(t, err)
	must(t, errOf(log.Write([]byte("one"))), s.tree.Chown("box/log", 7, 8), s.tree.Chmod("box", 0o777), relabel(s.root, "Cache-Control"), relabel(s.root, "X-Amz-Meta-A"))
	refused(t, relabel(s.key(&metapb.AccessKey{Id: "eve"}, 1000, "."), "X-Amz-Meta-B"), "AccessDenied")
	before, err := s.root.Do(io.Discard, http.MethodHead, "box/log", nil)
	if must(t, err); before.Get("X-Amz-Meta-A") != "set" || before.Get("Cache-Control") != "" {
		t.Errorf("the headers are %v", before)
	}
	must(t, errOf(log.Write([]byte("two"))), log.Close())
	has(t, s.root, "box/log", []byte("onetwo"), "If-None-Match", before.Get("ETag"))
	info, err := s.tree.Stat("box/log")
	must(t, err)
	if a := info.Sys().(*dfs.Attr); a.UID != 7 || a.GID != 8 {
		t.Errorf("the file belongs to %d:%d", a.UID, a.GID)
	}
}

func TestFoldersWithSettingsStay(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box/quota/k", nil), s.root.Put("box/home/k", nil), s.root.Put("box/mode/k", nil), s.tree.Chmod("box/mode", 0o750),
		s.tree.Mkdir("box/closed", 0o700), s.tree.Mkdir("box/plain", 0o755), remove(s.root, "box/plain/"))
	s.key(&metapb.AccessKey{Id: "inner"}, 0, "box/home")
	info, err := s.tree.Stat("box/quota")
	must(t, err)
	s.cluster.Eventually("the quota", func() error {
		return s.admin(func(ctx context.Context, a adminpb.AdminClient) error {
			reply, err := a.SetQuota(ctx, &adminpb.SetQuotaRequest{Kind: adminpb.Quota_FOLDER, Number: uint64(info.Sys().(*dfs.Attr).Ino), BytesMax: aws.Int64(1 << 20)})
			if err == nil && !reply.Ready {
				err = errors.New("the leader counts")
			}
			return err
		})
	})
	for _, folder := range []string{"box/quota", "box/home", "box/mode", "box/closed"} {
		must(t, remove(s.root, folder+"/k"))
		must(t, remove(s.root, folder+"/"), errOf(s.tree.Stat(folder)))
		refused(t, errOf(s.root.Get(folder+"/")), "NoSuchKey")
		must(t, s.root.Put(folder+"/", []byte("x")), remove(s.root, folder+"/"), errOf(s.tree.Stat(folder)))
	}
	refused(t, errOf(s.root.Get("box/plain/")), "NoSuchKey")
	must(t, s.root.Put("box/quota/k", make([]byte, 1<<20)))
	refused(t, s.root.Put("box/quota/more", make([]byte, 4096)), "QuotaExceeded")
}

// partly sends a request without its last byte, and returns the answer.
func (s *site) partly(target string, body []byte, headers ...string) error {
	req, err := s.root.Request(http.MethodPut, target, body, headers...)
	must(s.t, err)
	var text bytes.Buffer
	conn, err := net.Dial("tcp", req.Host)
	must(s.t, err, req.Write(&text))
	defer conn.Close()
	must(s.t, errOf(conn.Write(text.Bytes()[:text.Len()-1])), conn.(*net.TCPConn).CloseWrite())
	answer, err := io.ReadAll(conn)
	return errors.Join(errors.New(string(answer)), err)
}

func TestBadRequestsChangeNothing(t *testing.T) {
	t.Parallel()
	s, text := newSite(t, Config{}), []byte("text")
	must(t, s.root.Put("box/k", text))
	for _, body := range [][]byte{nil, randomBytes(20 << 10), randomBytes(2 << 20)} {
		refused(t, s.root.Put("box/k", body, "Content-Md5", "AAAAAAAAAAAAAAAAAAAAAA=="), "BadDigest")
		refused(t, s.root.Put("box/k", body, "X-Amz-Checksum-Crc32", "AAAAAQ=="), "BadDigest")
		refused(t, s.root.Put("box/k", body, "X-Amz-Content-Sha256", strings.Repeat("0", 64)), "XAmzContentSHA256Mismatch")
		refused(t, s3client.New(s.root.URL, "root", "wrong").Put("box/k", body), "") // an early answer may break the connection
		if body != nil {
			refused(t, s.partly("box/k", body), "IncompleteBody")
		}
	}
	for target, want := range map[string]string{
		"box/a%00b": "InvalidArgument", "box/%FF": "InvalidArgument", "box/../k": "InvalidArgument", "box//": "InvalidArgument", "box/" + strings.Repeat("k", 1025): "KeyTooLong",
		"B": "InvalidBucketName", "none/k": "NoSuchBucket", "box?encryption": "NotImplemented", "box?replication": "NotImplemented", "box/k?partNumber=1&uploadId=..": "NoSuchUpload",
	} {
		refused(t, s.root.Put(target, nil), want)
	}
	refused(t, s.root.Put("box?versioning", []byte("<VersioningConfiguration><Status>Enabled</Status><MfaDelete>Enabled</MfaDelete></VersioningConfiguration>")), "NotImplemented")
	refused(t, s.root.Put("box/k", nil, "X-Amz-Server-Side-Encryption", "AES256"), "NotImplemented")
	refused(t, s.root.Put("box/k", nil, "Content-Range", "bytes 3-5/6"), "InvalidArgument")
	refused(t, s.root.Put("box/k", nil, "X-Amz-Copy-Source", ""), "InvalidArgument")
	refused(t, s.root.Put("box/k", nil, "X-Amz-Meta-Large", strings.Repeat("x", 3000)), "MetadataTooLarge")
	refused(t, s.root.Put("box/k?tagging", append(bytes.Repeat([]byte(" "), documentMax), "<Tagging><TagSet></TagSet></Tagging>"...)), "")
	has(t, s.root, "box/k", text)
}

func TestSlowBodiesEnd(t *testing.T) {
	for perSecond, want := range map[int]error{0: errTimeout, 100: errTimeout, 1100: nil} {
		virtualtime.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			var wg sync.WaitGroup
			defer wg.Wait()
			defer near.Close()
			wg.Go(func() {
				for errOf(far.Write(make([]byte, perSecond))) == nil {
					time.Sleep(time.Second)
				}
			})
			c := &paced{Conn: near, socket: near}
			c.beginBody()
			if _, err := io.CopyN(io.Discard, c, 100<<10); c.broken != want {
				t.Errorf("%d bytes a second: %v, %v", perSecond, err, c.broken)
			}
		})
	}
}

func TestReadOnlyGatewayRefusesAPutAtOnce(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	access, _ := s.cluster.Access("reader")
	access.Restrict = dfs.ReadOnly
	fs, err := client.Dial(t.Context(), access)
	listener, listenErr := net.Listen("tcp", "127.0.0.1:0")
	must(t, err, listenErr)
	other := &site{t: t, cluster: s.cluster, tree: s.tree}
	other.Gateway = Start(t.Context(), Config{Client: fs, Listener: listener, Logger: s.cfg.Logger, Registry: prometheus.NewRegistry()})
	t.Cleanup(func() { must(t, other.Close(), fs.Close()) })
	refused(t, other.key(&metapb.AccessKey{Id: "other"}, 0, ".").Put("box/k", []byte("x")), "This gateway is read-only.")
}

package gateway

import (
	"context"
	"net/http"
	"os"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/proto/metapb"
)

func TestBucketLosesTheGroupThatItsOwnerHasLeft(t *testing.T) {
	t.Parallel()
	s, text := newSite(t, Config{}), []byte("pay")
	old, guest := s.key(&metapb.AccessKey{Id: "old", Actor: &metapb.Actor{Cred: &metapb.Cred{Groups: []uint32{3000}}}}, 1000, "ann"), s.key(&metapb.AccessKey{Id: "guest"}, 1001, "guest")
	must(t, old.Put("own", nil), s.tree.WriteFile("ann/own/f", text, 0o640), s.tree.Chown("ann/own/f", 1002, 3000),
		old.Put("own?policy", []byte(`{"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::own/*"}]}`)))
	s.key(&metapb.AccessKey{Id: "new"}, 1000, "ann")
	has(t, guest, "own/f", text)
	must(t, s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		return errOf(metapb.NewObjectsClient(conn).RemoveAccessKey(ctx, &metapb.AccessKey{Id: "old"}))
	}))
	refused(t, errOf(guest.Get("own/f")), "AccessDenied")
}

func (s *site) copyOntoItself(key string) error {
	return s.root.Put(key, nil, "X-Amz-Copy-Source", key, "X-Amz-Metadata-Directive", "REPLACE")
}

func TestTagsReachNoHardLink(t *testing.T) {
	t.Parallel()
	s, tags := newSite(t, Config{}), []byte("<Tagging><TagSet><Tag><Key>expire</Key><Value>yes</Value></Tag></TagSet></Tagging>")
	must(t, s.root.Put("box/mon", []byte("data")))
	must(t, errOf(s.cluster.Client().Link(t.Context(), dfs.Cred{}, s.attr("box/mon").Ino, s.attr("box").Ino, "tue")))
	refused(t, s.root.Put("box/mon?tagging", tags), "hard links")
	must(t, s.copyOntoItself("box/mon"), s.root.Put("box/mon?tagging", tags))
	shows(t, s.root, "box/mon?tagging", "Key", "expire")
	shows(t, s.root, "box/tue?tagging", "Key", "")
}

func TestNewVersionOfMetadataKeepsTheOpenFile(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.root.Put("box/log", []byte("1")))
	first := versionFrom(t, s.root, http.MethodHead, "box/log", "")
	f, err := s.tree.OpenFile("box/log", os.O_WRONLY|os.O_APPEND, 0)
	must(t, err, s.copyOntoItself("box/log"))
	must(t, errOf(f.Write([]byte("2"))), f.Close())
	has(t, s.root, "box/log", []byte("12"))
	has(t, s.root, "box/log?versionId="+first, []byte("1"))
	shows(t, s.root, "box?versions", "Size", "2 1 1")
	s.check()
}

func TestTouchMakesNoVersionYounger(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.root.Put("box/a", nil), s.root.Put("box/a", nil), s.root.Put("box/b", nil))
	before, err := s.root.Get("box?versions")
	time.Sleep(time.Second) // listings have no finer times
	must(t, err, s.tree.Chtimes("box/a", time.Now(), time.Now()), s.tree.Chtimes("box/b", time.Now(), time.Now()))
	has(t, s.root, "box?versions", before)
}

func TestNewFolderHidesNoVersionOfItsKey(t *testing.T) {
	t.Parallel()
	s, text := newSite(t, Config{}), []byte("text")
	must(t, s.root.Put("box/d/", text), s.root.Put("box?versioning", versioningOf("Enabled")), remove(s.root, "box/d/"), s.tree.Mkdir("box/d", 0o755))
	has(t, s.root, "box/d/?versionId=null", text)
	must(t, remove(s.root, "box/d/?versionId=null"))
	has(t, s.root, "box/d/?versionId=null", nil)
	s.check()
}

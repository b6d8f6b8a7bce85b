package gateway

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"dfs"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

func TestTransitionsMoveObjectsToThePolicyOfTheirClass(t *testing.T) {
	t.Parallel()
	s, data := newSite(t, Config{}), bytes.Repeat([]byte("cold"), 32<<10)
	to := func(class string, days int) string {
		return fmt.Sprintf("<Transition><Days>%d</Days><StorageClass>%s</StorageClass></Transition>", days, class)
	}
	rules := rulesOf("<Prefix>a/b</Prefix>"+to("GLACIER", 2), "<Prefix>a/</Prefix>"+to("STANDARD_IA", 0)+to("GLACIER", 100000),
		"<Filter><And><Prefix>parts</Prefix><ObjectSizeGreaterThan>1</ObjectSizeGreaterThan></And></Filter>"+to("STANDARD_IA", 1),
		"<Prefix>v</Prefix><NoncurrentVersionTransition><NoncurrentDays>1</NoncurrentDays><NewerNoncurrentVersions>1</NewerNoncurrentVersions><StorageClass>STANDARD_IA</StorageClass></NoncurrentVersionTransition>")
	refused(t, s.root.Put("box?lifecycle", rules), "InvalidStorageClass")
	for name, policy := range map[string]string{"standard_ia": "ec=2+1", "GLACIER": "copies=2"} {
		must(t, s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
			return errOf(adminpb.NewClassesClient(conn).SetStorageClass(ctx, &adminpb.StorageClass{Name: name, Policy: policy}))
		}))
	}
	refused(t, s.root.Put("box?lifecycle", rulesOf(to("GLACIER", -1))), "InvalidArgument")
	must(t, s.root.Put("box?lifecycle", rules), s.root.Put("box?versioning", versioningOf("Enabled")), s.root.Put("box/a/small", data[1:]))
	for _, key := range []string{"a/a", "a/b", "v", "v"} {
		must(t, s.root.Put("box/"+key, data))
	}
	must(t, errOf(s.root.Do(io.Discard, http.MethodDelete, "box/v", nil)), s.root.Put("box/v", data)) // a marker is no newer version
	must(t, s.root.Put("box/a/copy", nil, "X-Amz-Copy-Source", "box/a/a"), complete(s.root, "parts", begin(t, s.root, "parts"), "part"))
	shows(t, s.root, "box?lifecycle", "Days", "2 0 100000 1")
	before := *s.attr("box/a/a")
	must(t, s.sweepLater())
	s.cluster.Eventually("five moved objects", func() error {
		if text, err := s.root.Get("box?versions"); bytes.Count(text, []byte("_I")) < 5 {
			return fmt.Errorf("%s, %v", text, err)
		}
		return nil
	})

	s.convertAll(t) // which brings none back
	shows(t, s.root, "box?versions", "Key|StorageClass", "a/a STANDARD_IA a/b GLACIER_IR a/copy STANDARD_IA a/small STANDARD parts STANDARD_IA v STANDARD v v STANDARD v STANDARD_IA")
	if h, err := s.root.Do(io.Discard, http.MethodHead, "box/a/a", nil); h.Get("X-Amz-Storage-Class") != "STANDARD_IA" || *s.attr("box/a/a") != before {
		t.Errorf("the file has changed, or the headers are %v, %v", h, err)
	}
	has(t, s.root, "box/a/copy", data)
	must(t, s.root.Put("box/a/a2", nil, "X-Amz-Copy-Source", "box/a/a"), s.tree.WriteFile("box/a/a", data, 0o644))
	shows(t, s.root, "box?versions&prefix=a/a", "Key|StorageClass", "a/a STANDARD a/a STANDARD_IA a/a2 STANDARD")
	must(t, s.root.Put("box/a/b", nil, "X-Amz-Copy-Source", "box/a/b", "X-Amz-Storage-Class", "STANDARD"))
	shows(t, s.root, "box?prefix=a/b", "StorageClass", "STANDARD")

	// Without the rules it brings all back, also old versions, under the same ids.
	must(t, errOf(s.root.Do(io.Discard, http.MethodDelete, "box?lifecycle", nil)))
	plain, err := s.root.Get("box?versions")
	s.convertAll(t)
	must(t, err, s.root.Put("box?lifecycle", rulesOf(to("STANDARD_IA", 99999)+to("GLACIER", 100000)))) // so classes would show
	has(t, s.root, "box?versions", plain)
}

func TestTransitionsSpareSaferFolders(t *testing.T) {
	t.Parallel()
	s, data := newSite(t, Config{}), make([]byte, 128<<10)
	two, _ := dfs.Copies(2)
	must(t, s.root.Put("box/a/safe", data), s.cfg.Client.SetPolicy(t.Context(), dfs.Cred{}, s.attr("box").Ino, two), s.root.Put("box/z", data))
	must(t, s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		return errOf(adminpb.NewClassesClient(conn).SetStorageClass(ctx, &adminpb.StorageClass{Name: "STANDARD_IA", Policy: "ec=2+1"}))
	}))
	must(t, s.root.Put("box?lifecycle", rulesOf("<Transition><Days>0</Days><StorageClass>STANDARD_IA</StorageClass></Transition>")), s.sweepLater())
	s.cluster.Eventually("the move", func() error {
		if text, err := s.root.Get("box?prefix=z"); !bytes.Contains(text, []byte("_IA")) {
			return fmt.Errorf("%s, %v", text, err)
		}
		return nil
	})
	shows(t, s.root, "box", "StorageClass", "STANDARD STANDARD_IA")

	must(t, s.cfg.Client.SetPolicy(t.Context(), dfs.Cred{}, s.attr("box/a").Ino, dfs.DefaultLayout))
	must(t, s.cfg.Client.Rename(t.Context(), dfs.Cred{}, s.attr("box").Ino, "z", s.attr("box/a").Ino, "z", 0))
	s.convertAll(t)
	shows(t, s.root, "box", "StorageClass", "STANDARD STANDARD")
}

// convertAll is dfs policy apply for the root.
func (s *site) convertAll(t *testing.T) {
	must(t, s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		return errOf(adminpb.NewAdminClient(conn).StartJob(ctx, &adminpb.StartJobRequest{Kind: "convert", Ino: 1}))
	}))
	s.cluster.Eventually("the end of the conversion", func() error {
		return s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
			r, err := adminpb.NewAdminClient(conn).Jobs(ctx, &adminpb.JobsRequest{})
			for _, j := range r.GetJobs() {
				if j.Kind == "convert" && j.State != "done" {
					return fmt.Errorf("%v", j)
				}
			}
			return err
		})
	})
}

const atOnce = "<Transition><Days>0</Days><StorageClass>STANDARD_IA</StorageClass></Transition>"

// newSiteWithClasses has the storage classes STANDARD_IA and GLACIER_IR.
func newSiteWithClasses(t *testing.T) *site {
	s := newSite(t, Config{})
	for name, policy := range map[string]string{"STANDARD_IA": "copies=1", "GLACIER_IR": "copies=2"} {
		must(t, s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
			return errOf(adminpb.NewClassesClient(conn).SetStorageClass(ctx, &adminpb.StorageClass{Name: name, Policy: policy}))
		}))
	}
	return s
}

func (s *site) awaitMove(key string) {
	s.cluster.Eventually("the move of "+key, func() error {
		if h, err := s.root.Do(io.Discard, http.MethodHead, key, nil); !strings.Contains(h.Get("X-Amz-Storage-Class"), "_I") {
			return fmt.Errorf("%v, %v", h, err)
		}
		return nil
	})
}

func TestWaitingTransitionEndsWhenItsObjectIsNoLongerDue(t *testing.T) {
	t.Parallel()
	s, data := newSiteWithClasses(t), make([]byte, 128<<10)
	rate := func(value string) error {
		return s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
			return errOf(adminpb.NewAdminClient(conn).SetConfig(ctx, &adminpb.SetConfigRequest{Name: "aging-rate", Value: value}))
		})
	}
	byTag := "<Filter><Tag><Key>t</Key><Value>1</Value></Tag></Filter>" + atOnce
	old := "<NoncurrentVersionTransition><NoncurrentDays>1</NoncurrentDays><StorageClass>STANDARD_IA</StorageClass></NoncurrentVersionTransition>"
	must(t, rate("0"), s.root.Put("box?versioning", versioningOf("Enabled")), s.root.Put("box?lifecycle", rulesOf(byTag, old)))
	must(t, s.root.Put("abc", nil), s.root.Put("abc?lifecycle", rulesOf(atOnce)), s.root.Put("abc/k", data), s.root.Put("box/revived", data))
	must(t, s.root.Put("box/untagged", data, "X-Amz-Tagging", "t=1"), s.root.Put("box/z", data, "X-Amz-Tagging", "t=1"))
	marker := versionFrom(t, s.root, http.MethodDelete, "box/revived", "")
	must(t, s.sweepLater())
	must(t, remove(s.root, "box/untagged?tagging"), remove(s.root, "box/revived?versionId="+marker), s.root.Put("abc?lifecycle", rulesOf(byTag)), rate(""))
	s.awaitMove("box/z")
	shows(t, s.root, "box", "StorageClass", "STANDARD STANDARD STANDARD_IA")
	shows(t, s.root, "abc", "StorageClass", "STANDARD")
}

func TestInnerBucketDecidesAboutTransitions(t *testing.T) {
	t.Parallel()
	s, data := newSiteWithClasses(t), make([]byte, 128<<10)
	inner := s.key(&metapb.AccessKey{Id: "inner"}, 0, "box")
	must(t, inner.Put("sub", nil), inner.Put("sub/k", data), inner.Put("sub?lifecycle", rulesOf(strings.Replace(atOnce, "STANDARD_IA", "GLACIER_IR", 1))), s.sweepLater())
	s.awaitMove("sub/k")
	must(t, s.root.Put("box/z", data), s.root.Put("box?lifecycle", rulesOf(atOnce)), s.sweepLater())
	s.awaitMove("box/z")
	shows(t, inner, "sub", "StorageClass", "GLACIER_IR")
}

func TestEditedObjectShowsItsClassAndComesBackWhole(t *testing.T) {
	t.Parallel()
	s := newSiteWithClasses(t)
	must(t, s.root.Put("box/k", make([]byte, 128<<10)), s.root.Put("box?lifecycle", rulesOf(atOnce)), s.sweepLater())
	s.awaitMove("box/k")
	must(t, s.root.Put("box?lifecycle", rulesOf("<Prefix>other</Prefix>"+atOnce)))
	f, err := s.tree.OpenFile("box/k", os.O_WRONLY, 0)
	must(t, err)
	must(t, errOf(f.Write([]byte("x"))))
	shows(t, s.root, "box", "StorageClass", "STANDARD_IA")
	must(t, s.root.Put("box/k", nil, "X-Amz-Copy-Source", "box/k", "X-Amz-Storage-Class", "STANDARD", "X-Amz-Metadata-Directive", "REPLACE"))
	shows(t, s.root, "box", "StorageClass", "STANDARD")
	must(t, errOf(f.Write([]byte("y"))), f.Close())
	has(t, s.root, "box/k", append([]byte("xy"), make([]byte, 128<<10-2)...))
}

func TestRenamedObjectMovesAndComesBackAfterARestore(t *testing.T) {
	t.Parallel()
	s := newSiteWithClasses(t)
	must(t, s.root.Put("box/first", make([]byte, 128<<10)), s.root.Put("box/k", nil, "X-Amz-Copy-Source", "box/first"))
	snapshot := s.takeSnapshot("s")
	must(t, remove(s.root, "box/first"), s.root.Put("box?lifecycle", rulesOf(atOnce)))
	s.cluster.Eventually("the move, once the leader has freed the other name", func() error {
		must(t, s.sweepLater())
		if text, err := s.root.Get("box"); !bytes.Contains(text, []byte("_IA")) {
			return fmt.Errorf("%s, %v", text, err)
		}
		return nil
	})
	must(t, s.root.Put("box?lifecycle", rulesOf("<Prefix>other</Prefix>"+atOnce)), remove(s.root, "box/k"), s.restore("box", snapshot))
	shows(t, s.root, "box", "StorageClass", "STANDARD STANDARD_IA")
	must(t, s.root.Put("box/k", nil, "X-Amz-Copy-Source", "box/k", "X-Amz-Storage-Class", "STANDARD"))
	shows(t, s.root, "box", "StorageClass", "STANDARD STANDARD")
}

func TestLockedVersionLosesNoRedundancy(t *testing.T) {
	t.Parallel()
	s, data := newSiteWithClasses(t), make([]byte, 128<<10)
	sum := md5.Sum(data)
	must(t, s.root.Put("vault", nil, "X-Amz-Bucket-Object-Lock-Enabled", "true"),
		s.root.Put("vault/held", data, "X-Amz-Object-Lock-Legal-Hold", "ON", "Content-MD5", base64.StdEncoding.EncodeToString(sum[:])),
		s.root.Put("vault/y", data), s.root.Put("vault/z", data), s.root.Put("vault?lifecycle", rulesOf(atOnce)), s.sweepLater())
	s.awaitMove("vault/z")
	s.awaitMove("vault/y")
	shows(t, s.root, "vault", "StorageClass", "STANDARD STANDARD_IA STANDARD_IA")

	// A later lock brings the data back, also that of an old version.
	id, hold := versionFrom(t, s.root, http.MethodHead, "vault/z", ""), []byte("<LegalHold><Status>ON</Status></LegalHold>")
	sum = md5.Sum(hold)
	must(t, s.root.Put("vault/z", nil), s.root.Put("vault/z?legal-hold&versionId="+id, hold, "Content-MD5", base64.StdEncoding.EncodeToString(sum[:])))
	shows(t, s.root, "vault?versions", "StorageClass", "STANDARD STANDARD_IA STANDARD STANDARD")

	// So does the bucket's default, for a copy onto itself.
	rule := []byte("<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>")
	sum = md5.Sum(rule)
	must(t, s.root.Put("vault?object-lock", rule, "Content-MD5", base64.StdEncoding.EncodeToString(sum[:])),
		s.root.Put("vault/y", nil, "X-Amz-Copy-Source", "vault/y", "X-Amz-Metadata-Directive", "REPLACE"))
	shows(t, s.root, "vault", "StorageClass", "STANDARD STANDARD STANDARD")
}

// A file with hard links gets a new one, which takes long if its bytes have another layout.
func TestCopyOntoItselfUndoesNoWrite(t *testing.T) {
	t.Parallel()
	s, newer := newSite(t, Config{}), []byte("newer")
	one, _ := dfs.Copies(1)
	for i := range 6 {
		key := fmt.Sprint("box/", i)
		must(t, s.root.Put(key, make([]byte, 4<<20)))
		ino := s.attr(key).Ino
		must(t, errOf(s.cfg.Client.Convert(t.Context(), ino, one, nil)))
		if i%2 == 0 {
			must(t, errOf(s.cfg.Client.Link(t.Context(), dfs.Cred{}, ino, dfs.RootIno, fmt.Sprint(i))))
		}
		copied := make(chan error)
		go func() {
			copied <- s.root.Put(key, nil, "X-Amz-Copy-Source", key, "X-Amz-Storage-Class", "STANDARD", "X-Amz-Metadata-Directive", "REPLACE")
		}()
		must(t, s.root.Put(key, newer), <-copied)
		has(t, s.root, key, newer)
	}
}

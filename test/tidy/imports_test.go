package tidy

import (
	"path"
	"strings"
	"testing"
)

// row says which packages of this module a group may import. NAME/* stands for NAME and all below it.
type row struct {
	groups string // separated by spaces; "." is the root package
	may    string
}

// Lists that many rows share.
const (
	basics  = ". internal/base/* internal/wait "                                                      // all but the vocabulary and pure code
	wire    = basics + "object/* auth placement rpc proto/* internal/protocol/* "                     // what talks to other programs
	machine = "meta meta/row meta/versions meta/query "                                               // the state machine, and reads of it
	master  = wire + machine + "meta/store meta/feed meta/raft/* meta/integrity/guard internal/disk " // what runs on each master
	leading = master + "gossip meta/leader meta/clients/lease meta/jobs/* meta/data/repair internal/cli/input internal/cli/text internal/transfer/* "
	inner   = wire + "client/journal client/internal/lifecycle internal/activity internal/receipt " // the parts of the client
	program = wire + "client client/append client/diskcache client/fetch client/files client/journal client/objects fuse internal/* "
)

// table lists the imports that each group may have. The first row that names a package counts, and a package without a row fails.
// The packages of one NAME/* may import each other.
var table = []row{
	// The vocabulary, and pure code.
	{"internal/cli/input internal/protocol/format internal/clock internal/disk/* internal/wait proto/* s3/elements", ""},
	{"scripts/package.d/image scripts/kubernetes.d/names", ""},
	{".", "internal/protocol/format internal/cli/input"},
	{"auth object/* placement chunk/code client/cache client/journal internal/protocol/access internal/transfer/staging internal/openfile", "."},
	{"internal/base/*", "internal/wait"},

	// The state machine knows nothing of what a leader does with it.
	{"meta/row", ". object internal/protocol/access internal/protocol/format"},
	{"meta/versions", ". object meta/row internal/protocol/access internal/transfer/staging"},
	{"meta", ". object meta/row meta/versions internal/base/invariant internal/protocol/access internal/protocol/format internal/protocol/timeline internal/transfer/staging"},
	{"meta/history/exposure", ". object/* internal/base/subtree internal/protocol/access proto/adminpb"},
	{"meta/query", machine + ". object meta/history/exposure internal/base/subtree internal/protocol/access internal/protocol/format internal/transfer/omission"},
	{"meta/feed", basics + machine + "object proto/metapb internal/protocol/access internal/protocol/timeline internal/transfer/staging"},
	{"meta/store", basics + "meta internal/disk"},

	// The masters. Where two groups need each other, one names only the packages that it needs.
	{"meta/integrity/guard", "."},
	{"meta/raft/*", master + "internal/clock internal/daemon/probe internal/transfer/backupintent"},
	{"meta/clients/*", master},
	{"meta/jobs/claims", machine + ". internal/base/subtree meta/history/delta proto/* internal/transfer/staging"},
	{"meta/leader", master + "meta/clients/lease meta/data/repair meta/jobs/claims"},
	{"meta/certs meta/data/* meta/jobs/* meta/rates", leading},
	{"meta/integrity/*", master + "meta/certs meta/data/repair internal/daemon/health"},
	{"meta/s3/*", leading + "meta/certs meta/tree/quota"},
	{"meta/history/*", leading + "meta/certs meta/s3/listing meta/tree/quota meta/tree/subvolume"},
	{"meta/tree/*", leading + "meta/certs meta/history"},
	{"meta/mirrors", leading + "meta/certs meta/data/aging meta/history/* meta/s3/listing"},
	{"meta/server", leading + "meta/* internal/clock internal/daemon/* internal/host/address"},

	// The chunk servers. They meet the masters only in proto.
	{"chunk/server", wire + "chunk/* gossip internal/daemon/* internal/disk internal/host/*"},
	{"chunk/*", basics + "internal/disk"},
	{"gossip", basics + "internal/host/address"},
	{"rpc", basics + "object auth proto/* internal/cli/input internal/host/socket internal/protocol/access"},

	// The client. Its parts have rows of their own, since their order is what lets a reader check the lease protocol alone.
	{"client/internal/budget client/internal/clockskew client/internal/loss", basics + "client/journal"},
	{"client/internal/lifecycle", basics + "client/journal internal/activity internal/clock internal/protocol/allowance"},
	{"client/internal/data", inner + "client/append client/internal/budget"},
	{"client/internal/predict client/internal/lease", inner + "client/internal/data"},
	{"client/internal/session", inner + "client/internal/clockskew internal/daemon/probe"},
	{"client/internal/kernel", inner + "client/internal/data client/internal/lease"},
	{"client/internal/queue client/internal/quota", inner + "client/internal/lease client/internal/session internal/mount/yield"},
	{"client/internal/locks client/internal/atime client/internal/closes", inner + "client/internal/lease client/internal/queue client/internal/session"},
	{"client/internal/*", inner + "client/append client/fetch"},
	{"client/append", wire + "chunk/code client/journal internal/activity"},
	{"client/diskcache", wire + "internal/disk"},
	// chunk/record: a client on the machine of a chunk server reads its files.
	{"client/fetch", wire + "chunk/code chunk/record client/cache client/diskcache client/internal/predict internal/activity internal/daemon/probe"},
	{"client/files", ". client internal/protocol/access"},
	{"client/objects", wire + "client client/append client/fetch client/internal/session internal/activity"},
	{"client", inner + "client/* internal/cli/input internal/clock internal/daemon/enroll internal/disk internal/mount/yield internal/openfile"},
	{"fuse/internal/replay", basics + "client fuse/internal/caller fuse/internal/device"},
	{"fuse/internal/*", basics + "rpc internal/host/mountinfo internal/protocol/access internal/receipt"},
	{"fuse", basics + "object client client/diskcache client/journal fuse/* internal/activity internal/cli/input internal/host/mountinfo internal/mount/yield internal/protocol/access internal/protocol/allowance internal/receipt"},

	// What several programs share.
	{"internal/activity", ". proto/metapb"},
	{"internal/receipt", ". client/journal"},
	{"internal/protocol/*", wire + "internal/disk"},
	{"internal/transfer/*", wire + "internal/cli/text"},
	{"internal/cli/*", wire + "internal/daemon/enroll"},
	{"internal/daemon/*", wire + "internal/cli/* internal/disk internal/host/mountinfo"},
	{"internal/host/*", wire + "chunk meta internal/cli/* internal/daemon/* internal/disk"},
	{"internal/mount/*", basics + "client client/diskcache client/journal fuse internal/cli/input internal/clock internal/disk internal/host/*"},

	// The other programs reach a cluster as clients.
	{"s3/* csi/*", program},
	{"mirror/*", program + "meta/history/exposure"},
	{"cmd/*", program + "chunk/* gossip meta/*"},
}

// importers has, for each dependency, the only packages that may import it.
var importers = map[string]string{
	"github.com/hashicorp/memberlist":        "gossip",
	"github.com/klauspost/reedsolomon":       "chunk/code",
	"github.com/klauspost/compress":          "mirror/restic",
	"golang.org/x/crypto":                    "mirror/restic",
	"github.com/cockroachdb/pebble":          "meta/store",
	"go.etcd.io/raft":                        "meta/raft/replica",
	"github.com/google/go-containerregistry": "scripts/package.d/image",
	"github.com/hanwen/go-fuse":              "fuse fuse/internal/device fuse/internal/replay",
	"google.golang.org/grpc":                 "meta/certs meta/clients/* meta/data/* meta/history meta/integrity/* meta/jobs/* meta/leader meta/mirrors meta/rates meta/raft/group meta/s3/objects meta/s3/webhooks s3/webhook meta/server meta/tree/* mirror/* csi/* rpc chunk/server client client/append client/internal/* cmd/* proto/* internal/cli/adminclient internal/daemon/probe internal/protocol/throttle internal/transfer/backupintent",
	"github.com/prometheus":                  "meta/mirrors s3/gateway internal/daemon/adminhttp internal/mount/mounthost rpc meta/server chunk/server client fuse cmd/*",
	"github.com/spf13":                       "mirror/cmd/* csi/cmd/* csi/cluster internal/cli s3/cmd/* cmd/*",
	"google.golang.org/protobuf":             "meta/certs meta/data/* meta/history/* meta/integrity/* meta/jobs/* meta/leader meta/mirrors meta/rates meta/raft/* meta/s3/objects meta/s3/webhooks meta/server meta/tree/* mirror/* csi/* s3/gateway rpc chunk/server client client/objects client/internal/* cmd/* proto/*",
	"google.golang.org/genproto":             "rpc",
	"go.yaml.in/yaml":                        "cmd/dfs/internal/command",
	"golang.org/x/sync":                      "meta/data/* meta/integrity/* meta/jobs/* meta/mirrors meta/s3/objects meta/server meta/tree/* mirror/* s3/gateway rpc chunk chunk/server client/* cmd/*",
	"golang.org/x/time":                      "internal/base/ratelimit",
	"golang.org/x/net":                       "internal/daemon/webui s3/gateway",
	"golang.org/x/sys":                       "mirror/ingest csi/node internal/clock internal/disk internal/host/machine internal/mount/mounthost internal/host/mountinfo internal/mount/supervisor rpc client/fetch fuse fuse/internal/* cmd/*",
	"github.com/container-storage-interface": "csi/plugin csi/controller csi/node",
	"github.com/miekg/dns":                   "scripts/kubernetes.d/names",
	"k8s.io/apimachinery":                    "scripts/kubernetes.d/names",
	"k8s.io/client-go":                       "scripts/kubernetes.d/names",
	"k8s.io/kubelet":                         "csi/node",
	"github.com/versity/versitygw":           "s3/gateway",
	"github.com/aws/aws-sdk-go-v2":           "s3/gateway",
	"github.com/gofiber/fiber":               "s3/gateway",
	"github.com/valyala/fasthttp":            "s3/gateway",
	"github.com/coreos/go-oidc":              "s3/issuer",
	"github.com/go-jose/go-jose":             "s3/issuer",
	"github.com/minio/crc64nvme":             "s3/gateway",
	"github.com/minio/minio-go":              "mirror/store mirror/ingest",
	"pgregory.net/rapid":                     "", // tests only
	"github.com/anishathalye/porcupine":      "", // tests only
	"github.com/rogpeppe/go-internal":        "",
	"github.com/cockroachdb/datadriven":      "",
}

// has reports whether a list of names contains the package, by name or by NAME/*.
func has(list, pkg string) bool { return match(list, pkg) != "" }

// match returns the name of a list that stands for the package; empty: none does.
func match(list, pkg string) string {
	for name := range strings.FieldsSeq(list) {
		top, all := strings.CutSuffix(name, "/*")
		if top == pkg || all && strings.HasPrefix(pkg, top+"/") {
			return name
		}
	}
	return ""
}

// mayImport returns what the table allows a package to import. ok is false when no row names it.
func mayImport(pkg string) (may string, ok bool) {
	for _, r := range table {
		if group := match(r.groups, pkg); group != "" {
			return r.may + " " + group, true
		}
	}
	return "", false
}

func TestPackagesImportOnlyWhatTheTableAllows(t *testing.T) {
	each(t, func(s *source) {
		pkg := s.dir
		if pkg == "" {
			pkg = "."
		}
		if s.test || strings.HasPrefix(pkg, "test/") {
			return
		}
		may, ok := mayImport(pkg)
		if !ok {
			t.Errorf("%s: the import table has no row for package %s", s.name, pkg)
			return
		}
		for p := range s.imports() {
			ours, isOurs := strings.CutPrefix(p, module+"/")
			if p == module {
				ours, isOurs = ".", true
			}
			if isOurs && !has(may, ours) {
				t.Errorf("%s imports %s; %s may import: %s", s.name, p, pkg, may)
			}
		}
	})
}

func TestTestPackagesAreImportedByTestsOnly(t *testing.T) {
	each(t, func(s *source) {
		if s.test || strings.HasPrefix(s.dir, "test/") {
			return
		}
		for p := range s.imports() {
			if strings.HasPrefix(p, module+"/test/") {
				t.Errorf("%s imports %s: only tests may", s.name, p)
			}
		}
	})
}

func TestParentsDoNotImportChildrenWhichImportThem(t *testing.T) {
	uses := map[string]bool{}
	each(t, func(s *source) {
		if s.test {
			return
		}
		for p := range s.imports() {
			uses[path.Join(module, s.dir)+" "+p] = true
		}
	})
	for use := range uses {
		from, to, _ := strings.Cut(use, " ")
		if uses[to+" "+from] {
			t.Errorf("%s and %s import each other", from, to)
		}
	}
}

// A dependency has one importer, so that it can be replaced there.
func TestDependenciesHaveTheirOneImporter(t *testing.T) {
	each(t, func(s *source) {
		if s.test || strings.HasPrefix(s.dir, "test/") {
			return
		}
		for p := range s.imports() {
			host, _, _ := strings.Cut(p, "/")
			if !strings.Contains(host, ".") {
				continue // the standard library, or this module
			}
			known := false
			for prefix, allowed := range importers {
				if p != prefix && !strings.HasPrefix(p, prefix+"/") {
					continue
				}
				if known = true; !has(allowed, s.dir) {
					t.Errorf("%s imports %s, which only %s may", s.name, p, allowed)
				}
			}
			if !known {
				t.Errorf("%s imports %s: a new dependency wants an entry here and a record in docs/adr", s.name, p)
			}
		}
	})
}

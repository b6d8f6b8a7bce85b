package auth_test

import (
	"path"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"dfs/auth"
	_ "dfs/proto/adminpb"
	_ "dfs/proto/authpb"
	_ "dfs/proto/chunkpb"
	_ "dfs/proto/metapb"
	_ "dfs/proto/mirrorpb"
	_ "dfs/proto/volumepb"
)

// TestEveryMethodHasARow compares the table with all services of dfs. A new method needs a row with its roles.
func TestEveryMethodHasARow(t *testing.T) {
	rows := auth.Methods()
	files, err := filepath.Glob("../proto/*/*_grpc.pb.go")
	if err != nil || len(files) == 0 {
		t.Fatalf("no files with services: %v", err)
	}
	unseen := map[string]bool{}
	for _, name := range files {
		unseen[strings.TrimSuffix(filepath.Base(name), "_grpc.pb.go")+".proto"] = true
	}
	protoregistry.GlobalFiles.RangeFiles(func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			s := f.Services().Get(i)
			if !strings.HasPrefix(string(s.FullName()), "dfs.") {
				continue
			}
			delete(unseen, path.Base(f.Path()))
			for j := range s.Methods().Len() {
				name := "/" + string(s.FullName()) + "/" + string(s.Methods().Get(j).Name())
				if !rows[name] {
					t.Errorf("%s has no row in the table of methods", name)
				}
				delete(rows, name)
			}
		}
		return true
	})
	for name := range unseen {
		t.Errorf("this test does not see the services of %s: import its package here", name)
	}
	for name := range rows {
		t.Errorf("the table has %s, which no service has", name)
	}
}

func TestRolesMayCallTheirMethodsOnly(t *testing.T) {
	for _, c := range []struct {
		role   auth.Role
		method string
		may    bool
	}{
		{auth.Stranger, "/dfs.auth.v1.Auth/Join", true},
		{auth.Stranger, "/dfs.meta.v1.Cluster/Hello", false},
		{auth.Mount, "/dfs.meta.v1.Meta/Mutate", true},
		{auth.Mount, "/dfs.admin.v1.Admin/Status", false},
		{auth.Mount, "/dfs.chunk.v1.Chunk/GetBackup", false},
		{auth.Viewer, "/dfs.admin.v1.Admin/Status", true},
		{auth.Viewer, "/dfs.admin.v1.Admin/SetServer", false},
		{auth.Chunk, "/dfs.meta.v1.Raft/Messages", false},
		{auth.Master, "/dfs.meta.v1.Raft/Messages", true},
		{auth.Admin, "/dfs.meta.v1.Raft/Messages", false},
		{auth.Admin, "/no.such/Method", false},
	} {
		if got := c.role.MayCall(c.method); got != c.may {
			t.Errorf("%s may call %s: %v", c.role, c.method, got)
		}
	}
	if got := auth.ShortMethod("/dfs.admin.v1.Admin/SetServer"); got != "Admin.SetServer" {
		t.Errorf("got %s", got)
	}
}

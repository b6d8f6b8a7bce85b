package machine

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func fileWith(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o640); err != nil {
		t.Fatal(err)
	}
	return path
}

func wantFile(t *testing.T, path, want string) {
	t.Helper()
	if got, err := read(path); got != want || err != nil {
		t.Errorf("the file has\n%s(%v), want\n%s", got, err, want)
	}
}

func TestSettingsKeepWhatAnAdminHasWritten(t *testing.T) {
	s := Chunk
	s.Settings = fileWith(t, "# DFS_ZONE=old\nDFS_NAME='mine'\nDFS_DIR=/old\nDFS_ADMIN_LISTEN=127.0.0.1:9")
	for _, want := range []bool{true, false} {
		changed, err := s.Configure(Variables{"DFS_DIR": "/srv/a b", "DFS_ZONE": `"$x"\`}, Variables{"DFS_NAME": "chunk-a"})
		if changed != want || err != nil {
			t.Errorf("changed: %v, %v, want %v", changed, err, want)
		}
	}
	wantFile(t, s.Settings, "# DFS_ZONE=old\nDFS_NAME='mine'\nDFS_DIR=\"/srv/a b\"\nDFS_ADMIN_LISTEN=127.0.0.1:9\n"+`DFS_ZONE="\"\$x\"\\"`+"\n")
	want := Variables{"DFS_NAME": "mine", "DFS_DIR": "/srv/a b", "DFS_ADMIN_LISTEN": "127.0.0.1:9", "DFS_ZONE": `"$x"\`}
	if got, err := ReadVariables(s.Settings); !maps.Equal(got, want) || err != nil {
		t.Errorf("read %v, %v, want %v", got, err, want)
	}
	if info, err := os.Stat(s.Settings); err != nil || info.Mode() != 0o640 {
		t.Errorf("the mode has changed: %v, %v", info, err)
	}
}

func TestOnlyRootReadsANewFileOfVariables(t *testing.T) {
	path := filepath.Join(t.TempDir(), "new", "first")
	if _, err := (Variables{"DFS_JOIN": "token"}).Write(path, "# head\n"); err != nil {
		t.Fatal(err)
	}
	wantFile(t, path, "# head\nDFS_JOIN=\"token\"\n")
	if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
		t.Errorf("got %v, %v", info, err)
	}
}

func TestMountIsAddedOnce(t *testing.T) {
	const had = "#a /mnt/my\\040files fuse.dfs\n/dev/vdb /data/ ext4 defaults 0 2"
	table := fileWith(t, had)
	for range 2 {
		if err := AddMount(table, "a:7400", "/mnt/my files"); err != nil {
			t.Fatal(err)
		}
	}
	if err := AddMount(table, "a:7400", "/data"); err == nil {
		t.Error("a mount hides another file system")
	}
	wantFile(t, table, had+"\na:7400  /mnt/my\\040files  fuse.dfs  "+mountOptions+"  0  0\n")
}

func TestOwnAddress(t *testing.T) {
	for list, want := range map[string]string{"127.0.0.1:7400": "127.0.0.1:7400", "192.0.2.250:7400": "", "192.0.2.250:7400 127.0.1.1:7400": "error"} {
		got, err := OwnAddress(t.Context(), strings.Fields(list))
		if err != nil {
			got = "error"
		}
		if got != want {
			t.Errorf("%s: got %q, %v, want %q", list, got, err, want)
		}
	}
}

func TestExamineKernelAndFolders(t *testing.T) {
	var found Findings
	for _, release := range []string{"5.10.0-28-amd64", "5.14.0", "6.8.0", "6.18.5", "7.0"} {
		found.kernel(release)
	}
	found.folders(t.Context(), Chunk, []string{"/proc/none", "/proc/self", "/proc/self/fd"})
	var got []string
	for _, f := range found {
		got = append(got, f.Result)
	}
	if want := "warning note note ok ok critical ok warning"; strings.Join(got, " ") != want {
		t.Errorf("got %+v, want %s", found, want)
	}
}

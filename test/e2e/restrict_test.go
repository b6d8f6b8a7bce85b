package e2e

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// token runs 'dfs auth token'.
func (c *cluster) token(t *testing.T, flags ...string) string {
	t.Helper()
	out, code := c.admin(t, append([]string{"auth", "token"}, flags...)...)
	if code != 0 {
		t.Fatal(out)
	}
	return strings.TrimSpace(out)
}

// byOptionAndByToken runs a test twice, with a full mount and with one that has a limit.
func byOptionAndByToken(t *testing.T, limit string, test func(t *testing.T, name string, full, limited *mount)) {
	c := shared.get(t)
	full := c.mount(t)
	t.Run("option", func(t *testing.T) { test(t, limit+"-option", full, c.mount(t, limit)) })
	t.Run("token", func(t *testing.T) { test(t, limit+"-token", full, c.mount(t, c.token(t, "--"+limit))) })
}

// TestMountOfOneFolderReachesNoOther runs by option and by token.
func TestMountOfOneFolderReachesNoOther(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	c.says(t, 0, "", "auth", "require")
	full := c.mount(t)
	for way, limit := range map[string]func(t *testing.T, path string) string{
		"option": func(_ *testing.T, path string) string { return "path=" + path },
		"token":  func(t *testing.T, path string) string { return c.token(t, "--path", filepath.Join(full.dir, path)) },
	} {
		t.Run(way, func(t *testing.T) {
			above, err := os.MkdirTemp(full.dir, "folder-")
			must(t, err)
			mkdir(t, filepath.Join(above, "own"))
			must(t, errors.Join(writeSynced(filepath.Join(above, "own", "old"), []byte("own")), writeSynced(filepath.Join(above, "secret"), []byte("secret"))))
			must(t, os.Symlink("../secret", filepath.Join(above, "own", "link")))
			testFolder(t, above, c.mount(t, limit(t, "/"+filepath.Base(above)+"/own")))
		})
	}
}

// testFolder gets a folder on a full mount, and a mount of "own" in it.
func testFolder(t *testing.T, above string, m *mount) {
	must(t, writeSynced(filepath.Join(m.dir, "new"), []byte("own")))
	for _, name := range []string{filepath.Join(m.dir, "old"), filepath.Join(above, "own", "new")} {
		if got, err := os.ReadFile(name); err != nil || string(got) != "own" {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
	for _, name := range []string{"secret", "../secret", "link", filepath.Base(above) + "/secret"} {
		if got, err := os.ReadFile(m.dir + "/" + name); !errors.Is(err, unix.ENOENT) {
			t.Errorf("%s leads outside: %q, %v", name, got, err)
		}
	}
	must(t, exec.Command("mv", filepath.Join(above, "own", "old"), above).Run())
	if list, err := os.ReadDir(m.dir); err != nil || len(list) != 2 || list[0].Name() != "link" || list[1].Name() != "new" {
		t.Errorf("the mount lists %v, %v", list, err)
	}
}

// TestReadOnlyMountIsRefusedByTheMasters removes the kernel's refusal, so that the masters must refuse.
func TestReadOnlyMountIsRefusedByTheMasters(t *testing.T) {
	byOptionAndByToken(t, "ro", testReadOnly)
}

func testReadOnly(t *testing.T, name string, a, b *mount) {
	must(t, os.WriteFile(filepath.Join(a.dir, name), []byte("text"), 0o666))
	if err := unix.Access(filepath.Join(b.dir, name), unix.W_OK); !errors.Is(err, unix.EROFS) {
		t.Errorf("the kernel says to 'test -w': %v, want EROFS", err)
	}
	if err := os.WriteFile(filepath.Join(b.dir, name), []byte("other"), 0o666); !errors.Is(err, unix.EROFS) {
		t.Errorf("write: %v, want EROFS", err)
	}
	must(t, unix.Mount("", b.dir, "", unix.MS_REMOUNT|unix.MS_NOSUID|unix.MS_NODEV, ""))
	for what, try := range map[string]func(dir string) error{
		"create": func(dir string) error { return os.WriteFile(filepath.Join(dir, "new"), nil, 0o644) },
		"mkdir":  func(dir string) error { return os.Mkdir(filepath.Join(dir, "new"), 0o755) },
		"unlink": func(dir string) error { return os.Remove(filepath.Join(dir, name)) },
		"rename": func(dir string) error { return os.Rename(filepath.Join(dir, name), filepath.Join(dir, "new")) },
		"chmod":  func(dir string) error { return os.Chmod(filepath.Join(dir, name), 0o600) },
		"xattr":  func(dir string) error { return unix.Setxattr(filepath.Join(dir, name), "user.x", []byte("y"), 0) },
		"write": func(dir string) error {
			f, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY, 0)
			if err != nil {
				return err
			}
			defer f.Close()
			if _, err := f.WriteString("other"); err != nil {
				return err
			}
			return f.Sync()
		},
	} {
		if err := try(b.dir); !errors.Is(err, unix.EROFS) {
			t.Errorf("%s past the kernel: %v, want EROFS", what, err)
		}
	}
	for _, m := range []*mount{a, b} {
		if got, err := os.ReadFile(filepath.Join(m.dir, name)); err != nil || string(got) != "text" {
			t.Errorf("%s: %q, %v", m.name, got, err)
		}
	}
}

func TestRootIsSquashed(t *testing.T) { byOptionAndByToken(t, "root-squash", testSquashed) }

func testSquashed(t *testing.T, name string, a, b *mount) {
	here, there := filepath.Join(a.dir, name), filepath.Join(b.dir, name)
	mkdir(t, here)
	mkdir(t, filepath.Join(here, "open"))
	must(t, os.Chmod(filepath.Join(here, "open"), 0o1777))
	must(t, os.WriteFile(filepath.Join(here, "secret"), []byte("s"), 0o600))
	must(t, os.WriteFile(filepath.Join(here, "public"), []byte("p"), 0o644))
	for what, err := range map[string]error{
		"create in root's folder": os.WriteFile(filepath.Join(there, "new"), nil, 0o644),
		"remove root's file":      os.Remove(filepath.Join(there, "public")),
		"truncate root's file":    os.Truncate(filepath.Join(there, "public"), 0),
		"chmod root's file":       os.Chmod(filepath.Join(there, "public"), 0o666),
		"chown root's file":       os.Chown(filepath.Join(there, "public"), 1000, 1000),
	} {
		if !errors.Is(err, unix.EACCES) && !errors.Is(err, unix.EPERM) {
			t.Errorf("%s: %v, want EACCES or EPERM", what, err)
		}
	}
	if got, err := os.ReadFile(filepath.Join(there, "secret")); !errors.Is(err, unix.EACCES) {
		t.Errorf("root's secret: %q, %v, want EACCES", got, err)
	}
	if got, err := os.ReadFile(filepath.Join(there, "public")); err != nil || string(got) != "p" {
		t.Errorf("root's public file: %q, %v", got, err)
	}
	mine := filepath.Join(there, "open", "mine")
	must(t, os.WriteFile(mine, []byte("m"), 0o600))
	var st unix.Stat_t
	must(t, unix.Stat(filepath.Join(here, "open", "mine"), &st))
	if st.Uid != 65534 || st.Gid != 65534 {
		t.Errorf("made by %d:%d, want nobody", st.Uid, st.Gid)
	}
	if got, err := os.ReadFile(mine); err != nil || string(got) != "m" {
		t.Errorf("what it has made: %q, %v", got, err)
	}
	must(t, os.Remove(mine))
	// The owner's calls must leave no name in the kernel by which root passes.
	ann := filepath.Join(there, "open", "ann")
	script := "mkdir -m 700 $0; mkdir $0/../late; echo s | tee $0/f $0/../late/f; cat $0/f $0/../late/f; chmod 700 $0/../late; sleep 0.5"
	if out, err := exec.Command("setpriv", "--reuid=1000", "--regid=1000", "--clear-groups", "sh", "-ec", script, ann).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, path := range []string{filepath.Join(ann, "f"), filepath.Join(ann, "../late/f")} {
		if got, err := os.ReadFile(path); !errors.Is(err, unix.EACCES) {
			t.Errorf("%s: %q, %v, want EACCES", path, got, err)
		}
	}
}

func TestFormerOwnerLosesItsRightsOnAllMounts(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	here, there := filepath.Join(c.mount(t).dir, "f"), filepath.Join(c.mount(t).dir, "f")
	must(t, os.WriteFile(here, nil, 0o600))
	must(t, os.Chown(here, 1000, 1000))
	f, err := os.Open(there)
	must(t, err)
	defer f.Close()
	must(t, os.Chown(here, 0, 0))
	cmd := exec.Command("setpriv", "--reuid=1000", "--regid=1000", "--clear-groups", "python3", "-c", "import os; os.fchmod(3, 0o4777)")
	cmd.ExtraFiles, cmd.Env = []*os.File{f}, []string{"PATH=/usr/bin:/bin"}
	if out, err := cmd.CombinedOutput(); !bytes.Contains(out, []byte("PermissionError")) {
		t.Errorf("fchmod: %v, want EPERM: %s", err, out)
	}
	must(t, f.Chmod(0o644))
	must(t, errors.Join(f.Chown(stranger, stranger), os.Chown(here, 0, 0)))
	must(t, strangerMay(false, func() error { return unix.UtimesNanoAt(int(f.Fd()), "", nil, unix.AT_EMPTY_PATH) }))
}

package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// shifted is the first id of a container's users on the machine.
const shifted = 100000

// idmapped mounts a folder at another place, where its users appear with shifted ids.
func idmapped(t *testing.T, dir, at string) error {
	t.Helper()
	ids := []syscall.SysProcIDMap{{ContainerID: 0, HostID: shifted, Size: 65536}}
	holder := exec.Command("sleep", "600")
	holder.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWUSER, UidMappings: ids, GidMappings: ids}
	must(t, holder.Start())
	defer end(holder)
	users, err := os.Open(fmt.Sprintf("/proc/%d/ns/user", holder.Process.Pid))
	must(t, err)
	defer users.Close()
	tree, err := unix.OpenTree(unix.AT_FDCWD, dir, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	must(t, err)
	defer unix.Close(tree)
	if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP, Userns_fd: uint64(users.Fd())}); err != nil {
		return err
	}
	mkdir(t, at)
	must(t, unix.MoveMount(tree, "", unix.AT_FDCWD, at, unix.MOVE_MOUNT_F_EMPTY_PATH))
	t.Cleanup(func() { must(t, unix.Unmount(at, unix.MNT_DETACH)) })
	return nil
}

// shellAs runs a line of shell as a user, in a folder.
func shellAs(user uint32, dir, line string) error {
	cmd := exec.Command("sh", "-ec", line)
	cmd.Dir, cmd.SysProcAttr = dir, &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: user, Gid: user}}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", line, err, out)
	}
	return nil
}

func kernelAtLeast(major, minor int) bool {
	var system unix.Utsname
	var a, b int
	_ = unix.Uname(&system)
	_, _ = fmt.Sscanf(unix.ByteSliceToString(system.Release[:]), "%d.%d", &a, &b)
	return a > major || a == major && b >= minor
}

func TestIdmappedMountSeesTheRightUser(t *testing.T) {
	if !kernelAtLeast(6, 15) {
		t.Skip("this machine lacks Linux 6.15, which shows the maps of idmapped mounts")
	}
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	m := c.mount(t, "idmap", "suid")
	home, pod := filepath.Join(m.dir, "home"), filepath.Join(c.dir, "pod")
	mkdir(t, home)
	must(t, os.Chmod(home, 0o777))
	c.do(t, "trash", "set", home, "1d", "--all")
	c.do(t, "quota", "set", "--user", fmt.Sprint(siteOwner), "1M")
	must(t, idmapped(t, home, pod))
	stat := func(name string) (st unix.Stat_t) {
		must(t, unix.Stat(filepath.Join(home, name), &st))
		return st
	}

	must(t, shellAs(shifted+siteOwner, pod, "echo x >mine; echo x >removed; rm removed"))
	must(t, shellAs(stranger, home, "echo x >plain; rm plain"))
	if st := stat("mine"); st.Uid != siteOwner || st.Gid != siteOwner {
		t.Errorf("the new file belongs to %d:%d", st.Uid, st.Gid)
	}
	if err := shellAs(shifted+siteOwner+1, pod, "echo y >>mine"); err == nil {
		t.Error("another user writes to the file")
	}
	if err := shellAs(shifted+siteOwner, pod, "head -c 2M /dev/zero >large"); err == nil || stat("large").Size > 1<<20 {
		t.Errorf("the user's quota does not hold: %v", err)
	}
	var trash struct {
		Entries []struct {
			Path string
			UID  uint32
		}
	}
	c.asJSON(t, "dfs.trash/v1", &trash, "trash", "list", home)
	removers := map[string]uint32{}
	for _, e := range trash.Entries {
		removers[filepath.Base(e.Path)] = e.UID
	}
	if removers["removed"] != siteOwner || removers["plain"] != stranger {
		t.Errorf("the trash names the users %v", removers)
	}

	for _, change := range []string{"echo y >>setid", "fallocate -l 100 setid", "truncate -s 5 setid"} {
		for _, who := range []struct {
			user uint32
			dir  string
			want uint32
		}{{0, home, 0o6777}, {stranger, home, 0o777}, {shifted + 7, pod, 0o777}} {
			must(t, shellAs(0, home, "echo x >setid; chmod 6777 setid"))
			must(t, shellAs(who.user, who.dir, change))
			if mode := stat("setid").Mode & 0o7777; mode != who.want {
				t.Errorf("%q by user %d leaves mode %o, want %o", change, who.user, mode, who.want)
			}
		}
	}

	// Setgid without the group's x bit goes too, unless the program is in the group.
	for _, change := range []string{"chgrp 54321 setid", "unshare -Ur sh -c 'echo y >>setid'"} {
		must(t, shellAs(0, home, "chown 54321:7 setid; chmod 2767 setid"))
		if must(t, shellAs(stranger, home, change)); stat("setid").Mode&unix.S_ISGID != 0 {
			t.Errorf("%q leaves the setgid bit", change)
		}
	}

	c.do(t, "snapshot", "create", "kept")
	if err := shellAs(stranger, m.dir, "rmdir .dfs-snapshots/kept"); err == nil {
		t.Error("an ordinary user removes a snapshot")
	}
	must(t, shellAs(0, m.dir, "rmdir .dfs-snapshots/kept"))
	// Behind a map, any user of the machine could be root to the kernel, and the masters would not learn of it.
	squashed := c.mount(t, "idmap", "root-squash")
	if err := idmapped(t, squashed.dir, pod+"-squashed"); !errors.Is(err, unix.EINVAL) {
		t.Errorf("an idmapped mount of a mount that squashes root: %v", err)
	}
}

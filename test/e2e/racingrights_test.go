package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// The kernel checks a stranger's call, and root changes the rights on another mount before the call takes effect.
func TestRacingCallsKeepToTheRights(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	here, there := c.mount(t).dir, c.mount(t).dir
	for i := range 30 {
		name := fmt.Sprint(i)
		at := func(file string) string { return filepath.Join(here, name, file) }
		must(t, errors.Join(os.Mkdir(at(""), 0o777), unix.Chmod(at(""), 0o1777)))
		for _, file := range []string{"moved", "given"} {
			must(t, errors.Join(os.WriteFile(at(file), nil, 0o644), os.Chown(at(file), stranger, stranger)))
		}
		dir, err := os.Open(filepath.Join(there, name))
		must(t, err)
		fd, as := int(dir.Fd()), asStranger
		if i >= 10 {
			as = asCapableStranger
		}
		race := func(strangers, roots func() error) {
			var wg sync.WaitGroup
			defer wg.Wait()
			lead := time.Duration(i%10-4) * 200 * time.Microsecond
			wg.Go(func() {
				time.Sleep(-lead)
				if err := as(strangers); err != nil && !errors.Is(err, os.ErrPermission) && !errors.Is(err, unix.EINTR) {
					t.Errorf("the stranger gets %v", err)
				}
			})
			time.Sleep(lead)
			must(t, roots())
		}
		var st unix.Stat_t
		must(t, errors.Join(os.WriteFile(at("roots"), nil, 0o600), unix.Fstatat(fd, "moved", &st, 0), unix.Fstatat(fd, "given", &st, 0)))

		race(func() error { return unix.Renameat(fd, "moved", fd, "x") }, func() error { return unix.Rename(at("roots"), at("x")) })
		if must(t, unix.Stat(at("x"), &st)); st.Uid != 0 {
			t.Error("the stranger has replaced root's file in a sticky folder")
		}
		race(func() error { return unix.Fchmodat(fd, "given", 0o4755, 0) }, func() error { return unix.Chown(at("given"), 0, 0) })
		if must(t, unix.Stat(at("given"), &st)); st.Mode&unix.S_ISUID != 0 {
			t.Error("the stranger has made root's file setuid")
		}
		must(t, dir.Close())
	}
}

// The kernel has admitted the stranger, and the lookup waits for a recall. What it finds then can be younger than the chmod.
func TestLookupIsRefusedIfItsFolderClosesMeanwhile(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	admin, there, writer := c.mount(t).dir, c.mount(t).dir, c.mount(t)
	must(t, os.Mkdir(admin+"/d", 0o755))
	must(t, os.WriteFile(admin+"/d/f", nil, 0o644))
	f, err := os.OpenFile(writer.dir+"/d/f", os.O_WRONLY, 0)
	must(t, err)
	defer f.Close()
	must(t, os.Chmod(admin+"/d", 0o711)) // so the writer has no lease on the folder
	dir, err := os.Open(there + "/d")
	must(t, err)
	defer dir.Close()
	_, err = f.WriteString("new")
	worker := writer.worker()
	must(t, errors.Join(err, unix.Kill(worker, unix.SIGSTOP)))
	var lookup sync.WaitGroup
	open := func() error {
		for { // a name that may lead to a mountpoint is refused in two steps
			if err := openIn(dir, "f", unix.O_RDONLY); !errors.Is(err, unix.EINTR) {
				return err
			}
		}
	}
	lookup.Go(func() { err = strangerMay(false, open) })
	time.Sleep(200 * time.Millisecond)
	closed := errors.Join(os.Chmod(admin+"/d", 0o700), unix.Kill(worker, unix.SIGCONT))
	lookup.Wait()
	must(t, errors.Join(err, closed))
}

// asCapableStranger is asStranger with CAP_DAC_OVERRIDE, which lets it into all folders, and makes it the owner of nothing.
func asCapableStranger(fn func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		kept := [2]unix.CapUserData{{Effective: 1 << unix.CAP_DAC_OVERRIDE, Permitted: 1 << unix.CAP_DAC_OVERRIDE}}
		err := errors.Join(unix.Setfsgid(stranger), unix.Setfsuid(stranger), unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &kept[0]))
		if err != nil {
			done <- fmt.Errorf("cannot become the stranger: %s", err.Error())
			return
		}
		done <- fn()
	}()
	return <-done
}

package e2e

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestChattrHoldsOnAllMounts(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	a, b := c.mount(t), c.mount(t)
	command(t, a.dir, "sh", "-ec", `
		refused() { ! said=$(LC_ALL=C sh -c "$1" 2>&1) && case $said in *"not permitted"*) return; esac; echo "+$flag, $PWD: $1: $said"; exit 1; }
		for flag in i a; do
			mkdir "$0/$flag"; cd "$0/$flag"; mkdir d; echo one >f; touch other d/in
			cat "$1/$flag/f"; chattr +$flag f d
			for mount in "$0" "$1"; do
				cd "$mount/$flag"
				test "$(lsattr -d f d | tr -d '\n-')" = "$flag f$flag d"
				for call in 'echo >f' ': 1<>f' 'truncate -s 1 f' 'rm -f f' 'mv f g' 'mv other f' 'ln f g' 'chmod 600 f' 'chown 1 f' 'touch -d 2001-01-01 f' \
					'setfacl -m u:1:r f' 'rm d/in' 'mv d/in .' 'mv other d/in' 'mv d e' "setpriv --bounding-set -linux_immutable chattr -$flag f"; do
					refused "$call"
				done
				for call in 'echo more >>f' 'mktemp -p d' 'mktemp -d -p d'; do
					if [ $flag = i ]; then refused "$call"; else sh -c "$call"; fi
				done
			done
			if chattr +c other; then exit 1; fi
			chattr -$flag f d; cd "$0/$flag"; cat f >>../all; rm -r f d
		done
		test "$(xargs <../all)" = "one one more more"`, a.dir, b.dir)

	// The kernel copies a write into its cached page before the mount can refuse it.
	page := strings.Repeat("o", os.Getpagesize())
	must(t, writeSynced(a.dir+"/cached", []byte(page)))
	writer, err := os.OpenFile(b.dir+"/cached", os.O_RDWR, 0)
	must(t, err)
	command(t, "/", "chattr", "+i", a.dir+"/cached")
	time.Sleep(1500 * time.Millisecond) // a mount keeps no pages of a file that another has just changed
	for range 3 {
		if got, err := os.ReadFile(writer.Name()); string(got) != page {
			t.Errorf("after a refused write: %.8q, %v", got, err)
		}
		if _, err := writer.WriteAt([]byte("new"), 0); !errors.Is(err, unix.EPERM) {
			t.Errorf("a write into a cached page: %v", err)
		}
	}
	must(t, writer.Close())

	// What a program has stored before the flag stays. Its open file and its mapping change nothing afterwards.
	for flag, by := range map[string]*mount{"+i": a, "+a": b} {
		name := "/mapped" + flag
		must(t, os.WriteFile(a.dir+name, []byte("..."), 0o644))
		f, err := os.OpenFile(a.dir+name, os.O_RDWR, 0)
		must(t, err)
		mapped, err := unix.Mmap(int(f.Fd()), 0, 3, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		must(t, err)
		mapped[0] = 'a'
		command(t, "/", "chattr", flag, by.dir+name)
		if _, err := f.WriteAt([]byte("b"), 1); !errors.Is(err, unix.EPERM) {
			t.Errorf("%s: a write: %v", flag, err)
		}
		if err := unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, 3); !errors.Is(err, unix.EPERM) {
			t.Errorf("%s: a hole: %v", flag, err)
		}
		mapped[2] = 'c'
		_ = unix.Msync(mapped, unix.MS_SYNC) // it reports the refusal, unless a child of a parallel test has closed the file
		must(t, unix.Munmap(mapped))
		_ = f.Close() // likewise
		for _, m := range []*mount{a, b} {
			if got, err := os.ReadFile(m.dir + name); string(got) != "a.." {
				t.Errorf("%s: %s has %q, %v", flag, m.dir, got, err)
			}
		}
	}
}

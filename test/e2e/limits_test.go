package e2e

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/test/calls"
)

func TestQuotaHoldsAgainstMappingsAndRemovedFiles(t *testing.T) {
	h := newHistory(t)
	const limit, size = 2 << 20, 24 << 20
	h.run(0, "mkdir q; dfs quota set q 2M", "exec 3>q/log; rm q/log; ! head -c 9M /dev/zero >&3", "! fallocate -l 9M q/f", "truncate -s 24M q/f")
	f, err := os.OpenFile(filepath.Join(h.dir, "q/f"), os.O_RDWR, 0)
	must(t, err)
	defer f.Close()
	store := func(b byte, n int) error {
		p, err := unix.Mmap(int(f.Fd()), 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		must(t, err)
		copy(p, bytes.Repeat([]byte{b}, n))
		return errors.Join(unix.Msync(p, unix.MS_SYNC), unix.Munmap(p))
	}
	must(t, store(1, limit))
	if err := store(2, size); !errors.Is(err, unix.EDQUOT) {
		t.Errorf("msync far beyond the quota: %v", err)
	}
	_ = f.Sync() // it may report the same loss
	other := filepath.Join(h.mount(t).dir, "q/f")
	var st unix.Stat_t
	must(t, unix.Stat(other, &st))
	if has := st.Blocks * 512; has > limit+client.MappedMargin {
		t.Errorf("the file has %d bytes", has)
	}
	data, err := os.ReadFile(other)
	if must(t, err); !bytes.Equal(data[:limit], bytes.Repeat([]byte{2}, limit)) {
		t.Error("stores over bytes that exist are lost")
	}
	must(t, store(3, limit))
}

func TestSoftAndDefaultQuotasFromTheCommand(t *testing.T) {
	h := newHistory(t)
	h.run(0, "chmod 777 .; dfs quota set --each-user 1M --soft 100K --grace 3d", "! dfs quota set --each-user --soft 2M", "! dfs quota set . --grace 1d",
		"mkdir one two; echo x >one/f; ln one/f two/g; dfs quota set two 1M 2>&1 | grep -q 'no hard link may cross .*\"g\"'",
		"cp -a two/g two/new; mv two/new two/g; dfs quota set two 1M; ! ln one/f two/h",
		"dfs quota remove two; i=$(stat -c %i two/g); mv two/g one; test $(stat -c %i one/g) = $i")
	h.run(siteOwner, "! head -c 2M /dev/zero >big; test $(stat -c %s big) = 1048576", "dfs quota list . | grep -q 'user (default) *1.0 MiB of 1.0 MiB, soft 100.0 KiB (3 days left)'")
	contains(t, h.do(t, "quota", "list"), "1.0 MiB, soft 100.0 KiB (grace 3 days)")
	contains(t, h.do(t, "quota", "list", "-o", "json"), `"default_user"`, `"bytes_grace_end"`, `"inherited": true`)
	h.do(t, "quota", "remove", "--each-user")
	h.run(siteOwner, "head -c 2M /dev/zero >big")
}

func TestNoCopyOfATreeFreesTrash(t *testing.T) {
	h := newHistory(t)
	tool(t, "rsync", "rsync")
	tool(t, "git", "git")
	const vault = "v=$(mktemp -dp .); mkdir $v/sub; echo gone | tee $v/gone >$v/sub/gone; rm -r $v/gone $v/sub; "
	const kept = "; test -f $v/.dfs-trash/gone -a -f $v/.dfs-trash/sub/gone"
	h.run(0, "cp $(command -v rsync) mirror; mkdir -p folder/.trash file; echo own | tee folder/.trash/own >file/.trash")
	copies := []string{"-a --delete-before", "-a --delete-after", "-a --delete-delay", "-r --delete"}
	for _, options := range copies {
		h.run(0, vault+"./mirror "+options+" folder/ $v; diff -r folder $v"+kept, vault+"./mirror "+options+" file/ $v; diff -r file $v"+kept)
	}
	h.run(0, vault+"git init -q --bare repo; export GIT_DIR=$PWD/repo; git --work-tree file add .trash; git --work-tree $v checkout-index -af; diff -r file $v"+kept,
		vault+"rsync -a $v/.trash/ rescued; test -f rescued/sub/gone; rm -r $v/.trash/gone $v/.trash/sub; test -z \"$(ls $v/.trash)\""+kept)
	h.run(0, vault+"(cd $v; find .trash/ -name gone -execdir rm {} +); test ! -e $v/.trash/gone"+kept,
		vault+"(cd $v/.trash; rm gone sub/gone); test ! -e $v/.trash/gone -a ! -e $v/.trash/sub/gone"+kept)
	h.run(0, vault+"find $v/.trash -type f -delete; test ! -e $v/.trash/gone -a ! -e $v/.trash/sub/gone"+kept,
		vault+"rsync -r --delete-before folder/.trash $v"+kept, vault+"rsync -r --delete-before folder/.trash/ $v/.trash/ || true"+kept)

	h.run(0, vault+"rmdir $v/.trash/sub 2>&1 | grep -q 'not empty'; mv $v/.trash/sub $v; grep -q gone $v/sub/gone",
		vault+"rm $v/.trash/gone; mv $v/.dfs-trash/gone $v; rm $v/gone; test -f $v/.trash/gone",
		"mkdir many; cd many; touch $(seq 300) last; rm *; rm .trash/[0-9]*; test $(ls .trash) = last")

	h.run(0, "mkdir long; echo own >long/gone; touch -d yesterday long; tar -cf long.tar --transform s/long/.dfs-trash/ long",
		vault+failsWith("./mirror -a --delete long/ $v/.dfs-trash/", "Read-only")+failsWith("tar -C $v -xf long.tar", "gone")+"true"+kept)

	// A walk removes no snapshot, and a script that rotates them does.
	h.run(0, "mkdir .dfs-snapshots/s; find .snapshots -mindepth 1 -maxdepth 2 -delete 2>&1 | grep -q 'not empty'; ls .snapshots/s",
		"find .snapshots -maxdepth 1 -name s -delete; test ! -e .dfs-snapshots/s")

	// This mount sees no program in /proc.
	h.dir = h.unseeingMount(t).dir
	h.run(0, "cp -a folder cp; diff -r folder cp; cp -a file cp2; diff -r file cp2; mkdir -p new/.trash/x; test $(ls -A new) = .trash",
		vault+"cp -a folder/. $v; diff -r folder $v"+kept, vault+"rsync -r --delete-before folder/ $v; diff -r folder $v"+kept,
		vault+"rm $v/.trash/gone; test ! -e $v/.trash/gone"+kept+"; rm $v/.dfs-trash/gone; test ! -e $v/.dfs-trash/gone")
}

// mkdir32 makes the folder .trash as a 32-bit program, and exits with the errno.
const mkdir32 = `
.globl _start
_start:	mov $39, %eax; mov $name, %ebx; mov $0755, %ecx; int $0x80
	neg %eax; mov %eax, %ebx; mov $1, %eax; int $0x80
.data
name:	.asciz ".trash"
`

func TestShortNamesGiveWayToCallsThatProcDoesNotExplain(t *testing.T) {
	h := newHistory(t)
	h.run(0, "mkdir ring old i386; touch old/f; rm old/f")
	must(t, calls.MkdirByRing(h.dir+"/ring/.trash"))
	if err := calls.MkdirByRing(h.dir + "/old/.trash"); !errors.Is(err, unix.EEXIST) {
		t.Errorf("mkdir beside a trash with entries: %v", err)
	}
	h.run(0, "test $(ls -A ring) = .trash; test -f old/.trash/f")
	program := filepath.Join(t.TempDir(), "mkdir32")
	must(t, os.WriteFile(program+".s", []byte(mkdir32), 0o644))
	build, try := exec.Command(tool(t, "gcc", "gcc"), "-m32", "-nostdlib", "-static", "-o", program, program+".s"), exec.Command(program)
	try.Dir = t.TempDir()
	if out, err := build.CombinedOutput(); err != nil || try.Run() != nil {
		t.Skipf("this machine lacks support for i386: %v %s", err, out)
	}
	h.run(0, "cd i386; "+program+"; test $(ls -A) = .trash")
}

// The test runs the commands of the manual, with its own folders.
func TestResticBacksASnapshotUp(t *testing.T) {
	h := newHistory(t)
	tool(t, "restic", "restic")
	page, err := os.ReadFile("../../docs/manual/get-files-back.md")
	must(t, err)
	_, section, _ := strings.Cut(string(page), "## Back up to another place")
	blocks := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, 3)
	if len(blocks) != 3 {
		t.Fatalf("the recipe has %d blocks of commands", len(blocks))
	}
	local := t.TempDir()
	paths := strings.NewReplacer("/mnt/dfs", h.dir, "/srv", local, "/etc", local)
	run := func(block int) {
		t.Helper()
		h.run(0, "set -e; export RESTIC_CACHE_DIR="+local+"/cache\n"+paths.Replace(strings.Join(strings.SplitAfter(blocks[0][1], "\n")[:1], "")+blocks[block][1]))
	}
	h.run(0, "echo secret >"+local+"/restic.key", `mkdir -p site/d/.snapshots; cd site; head -c 300K /dev/urandom >d/f; ln d/f link; ln -s d sym; echo x >d/.snapshots/own
		chown 1000:7 d/f; chmod 2750 d; setfacl -m u:9:r d/f`)
	run(0)
	run(1)
	const list = "(cd $1; find . -mindepth 1 -printf '%p %M %U %G %n %l\\n' | sort; find . -type f -printf '%p %T@\\n' | sort; getfacl -n d/f; cksum d/f)"
	h.run(0, "list() { "+list+"; }; list site >before; rm -r site; ! dfs snapshot list | grep restic")
	run(2)
	h.run(0, "list() { "+list+"; }; list site | diff before -")
}

func TestRelativeTimesBelongToTheCommands(t *testing.T) {
	h := newHistory(t)
	h.run(0, `echo a >f; dfs snapshot create s; sleep 1.1; test -f .snapshots/@1s/f; test ! -e .dfs-snapshots/@1s
		test -f .dfs-snapshots/@$(date +%s)/f; dfs snapshot diff . --since 1s
		cp -a .dfs-snapshots/@$(date +%s) back; diff -r back .dfs-snapshots/s; test -f back/f`)
}

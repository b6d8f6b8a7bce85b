package e2e

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// history is a mount of a cluster with a trash for all files. Its users run shell lines, in which dfs is the tool.
type history struct {
	*cluster
	t   *testing.T
	dir string
}

func newHistory(t *testing.T) history {
	t.Helper()
	return historyWith(t)
}

func historyWith(t *testing.T, settings ...string) history {
	t.Helper()
	t.Parallel()
	must(t, os.Chmod(binaries, 0o755))
	c := newCluster(t, options{masters: 1})
	for _, setting := range settings {
		c.do(t, "config", "set", setting)
	}
	h := history{c, t, c.mount(t).dir}
	c.do(t, "trash", "set", h.dir, "1d", "--all")
	return h
}

func (h history) try(user uint32, line string) error {
	return shellAs(user, h.dir, "PATH="+binaries+":$PATH HOME=/nonexistent; export HOME; umask 022; "+line)
}

func (h history) run(user uint32, lines ...string) {
	h.t.Helper()
	for _, line := range lines {
		if err := h.try(user, line); err != nil {
			h.t.Error(err)
		}
	}
}

func TestShortNamesAreOrdinaryWhenTurnedOff(t *testing.T) {
	h := historyWith(t, "short-names=off")
	tool(t, "rsync", "rsync")
	h.run(0, "cp $(command -v rsync) mirror; mkdir -p tree/.trash tree/.snapshots; echo own >tree/.trash/own; mkdir .dfs-snapshots/s")
	for _, h.dir = range []string{h.dir, h.unseeingMount(t).dir} {
		for _, line := range []string{"./mirror -r --delete-before tree/ $v", "tar -C tree -c . | tar -C $v -x", "cp -a tree/. $v",
			"mkdir $v/.trash $v/.snapshots; cp tree/.trash/own $v/.trash"} {
			h.run(0, "v=$(mktemp -dp .); touch $v/gone; rm $v/gone; "+line+"; diff -r tree $v; rm $v/.dfs-trash/gone; test ! -e $v/.dfs-trash/gone")
		}
		h.run(0, "./mirror -r --delete-before tree/.snapshots .; rmdir .snapshots; test -d .dfs-snapshots/s")
	}
	h.run(0, "sleep 1; date +@%s >time; cp -a tree/.dfs-snapshots/$(cat time) back; diff -r tree back")
	h.dir = h.mount(t).dir
	h.run(0, `at=tree/.dfs-snapshots/$(cat time); name=$(readlink $at); cp -a $at again; diff -r tree/.dfs-snapshots/$name again
		test $(realpath $at) = $PWD/tree/.dfs-snapshots/$name`)
}

func TestNameOfTheFUSELibraryIsOrdinary(t *testing.T) {
	h := historyWith(t)
	h.run(0, `n=.go-fuse-epoll-hack; test ! -e $n; mkdir $n; rmdir $n; mkfifo $n; rm $n; ln -s $n $n; mv $n link; echo own >f; ln f $n; rm $n
		echo own >$n; mv $n x$n; mv x$n $n; sync $n`)
	h.dir = h.mount(t).dir
	h.run(0, "cmp f link; cmp f .go-fuse-epoll-hack")
}

func TestHiddenFoldersGiveWay(t *testing.T) {
	h := newHistory(t)
	tool(t, "rsync", "rsync")
	tool(t, "git", "git")
	h.run(0, "install -d -o 1000 -g 1000 home")
	h.dir = filepath.Join(h.dir, "home")
	h.run(siteOwner, "mkdir -p old vault/sub tree/a/b; echo gone >vault/gone; echo gone >vault/sub/gone; rm vault/gone vault/sub/gone")
	h.do(t, "snapshot", "create", "s")
	h.run(siteOwner,
		`cd tree; mkdir -p .snapshots/deep .trash a/.trash; echo 1 >.snapshots/deep/f; echo 2 >.trash/f; echo 3 >a/.snapshots; echo 4 >a/.trash/f
		 ln -s ../.trash a/b/.trash; test "$(ls -A | xargs)" = ".snapshots .trash a"`,
		"cp -a tree cp; diff -r tree cp",
		"mkdir tar; tar -C tree -c . | tar -C tar -x; diff -r tree tar",
		"rsync -a --delete tree/ rsync; diff -r tree rsync",
		"cp -a tree repo; git -C repo init -q; git -C repo add .; git -C repo -c user.name=a -c user.email=a@b commit -qm a; git clone -q repo git; diff -r -x .git tree git",
		// A program that works in the hidden folder goes on in the real one.
		`cd old/.snapshots; test -d s; echo 5 >f; mkdir d; mv f d/g; test "$(ls)" = d; cd ..; test "$(cat .snapshots/d/g)" = 5; test -d .dfs-snapshots/s`,
		// The trash stays, also if the source has the mode and the times of the target.
		"mkdir -p source/.trash source/sub/.trash; touch -r vault source/.trash; rsync -a --delete source/ vault; test -f vault/.dfs-trash/gone -a -f vault/sub/.dfs-trash/gone -a ! -e vault/.trash/gone",
		"dfs trash list vault -o json | grep -q /.dfs-trash/gone",
		"mkdir mine; cd mine; touch f; rm f; dfs trash list -o json | grep -q /.trash/f; rm .trash/f; test -z \"$(ls -A . .trash | grep -v :)\"; mkdir d; ! mv -T d .dfs-trash",
	)
	h.run(0, "cd ..; mkdir -p .snapshots/short; mkdir .dfs-snapshots/long; test $(ls -A) = home")
	contains(t, h.do(t, "snapshot", "list"), "short", "long")

	lacksShortNames := func(top string) error {
		_, short := os.Stat(filepath.Join(top, ".snapshots"))
		if _, err := os.Stat(filepath.Join(top, ".dfs-snapshots", "s")); err != nil || errors.Is(short, fs.ErrNotExist) {
			return err
		}
		return errors.New("the short name is there")
	}
	must(t, lacksShortNames(h.mount(t, "short-names=off").dir))
	h.do(t, "config", "set", "short-names=off")
	must(t, eventually(time.Minute, "the setting", func() error { return lacksShortNames(h.dir) }))
}

func TestReadersOfASnapshotDoNotDisturbEachOther(t *testing.T) {
	h := newHistory(t)
	h.run(0, "mkdir -p t/1/2/3 t/neighbour")
	h.do(t, "snapshot", "create", "s")
	h.run(0, `top=$PWD; cd .dfs-snapshots/s/t/1/2; here=$PWD
		ls $top/t/1/2/.dfs-snapshots/s/3 $top/t/1/.snapshots/s/2 $top/.snapshots/s/t/1/2
		test "$(/bin/pwd -P)" = $here; test -d ../../neighbour
		test $(stat -c %i .) = $(stat -c %i $top/t/1/2/.snapshots/s)`)
}

func TestPastGivesNoRight(t *testing.T) {
	h := newHistory(t)
	const alice, bob = 1000, 1001
	h.do(t, "trash", "set", h.dir, "off")
	h.run(0, "chmod 777 .; install -m 4755 /usr/bin/id id; mkdir bin; cp -p id bin")
	h.run(alice, `mkdir -p public home/project home/www hr/sub own later pay; chmod 700 home own pay
		for f in home/project/f home/www/f hr/f hr/sub/f own/f later/f pay/f; do echo secret >$f; done`)
	h.do(t, "trash", "set", filepath.Join(h.dir, "pay"), "1d", "--all")
	h.do(t, "trash", "set", filepath.Join(h.dir, "bin"), "1d", "--all")
	h.do(t, "snapshot", "create", "s")
	h.run(alice, `rm home/project/f home/www/f pay/f; mv home/project public; chmod 711 home later; chmod 700 hr; rm -r hr; chmod 777 pay`)
	h.run(0, "chgrp 77 own; setfacl -m u:7:rx own; rm bin/id")
	h.do(t, "free-space", "--keep", "1h", "--yes") // the leader frees the orphans that it may
	for _, path := range []string{"public/project/.snapshots/s/f", "home/www/.dfs-snapshots/s/f", ".snapshots/s/hr/f", ".snapshots/s/hr/sub/f", "pay/.trash/f", "own/.snapshots/s/f"} {
		// The kernel has the names cached when the second user comes.
		h.run(0, "as() { u=$1; shift; setpriv --reuid $u --regid $u --clear-groups \"$@\"; }; as 1000 grep -q secret "+path+"; as 1001 cat "+path+" 2>&1 | grep -q denied")
	}
	h.run(bob, "grep -q secret later/.snapshots/s/f", "! ls later/.snapshots/s", `test -z "$(ls pay/.trash)"`, "! dfs trash list pay | grep pay/",
		"dfs trash restore pay || true; test ! -e pay/f", "test $(.snapshots/s/id -u) = 1001")
	h.run(0, `cd .dfs-snapshots/s; test "$(stat -c %a hr later own id public | xargs)" = "755 755 700 4755 755"`)
	h.dir = h.mount(t, "suid").dir
	h.run(bob, "test $(./id -u) = 0", "test $(.snapshots/s/id -u) = 1001")
	h.run(0, "chown 1001 bin; cp -p id bin/again; setpriv --reuid 1001 rm -f bin/again")
	h.run(bob, "test -u bin/.trash/again; ! bin/.trash/again")
	h.dir = h.mount(t, "suid", "at=s").dir
	h.run(bob, "test -u id; ! ./id", "! cat hr/f")
	h.dir = h.mount(t, "at=s").dir
	h.run(bob, "test -u id; test $(./id -u) = 1001")
	command(t, "/", "mount", "-i", "-o", "remount,bind,ro,suid", h.dir)
	h.run(bob, "test $(./id -u) = 1001")
	for _, h.dir = range []string{h.mount(t, "at=s").dir, h.unseeingMount(t, "at=s").dir} {
		h.run(0, "test -u id", `unshare -m sh -ec 'mount -i -o remount,bind,ro,suid "$PWD"; test $(setpriv --reuid 1001 ./id -u) = 1001'`)
	}
}

func TestCommandsTakeThePathOfThen(t *testing.T) {
	h := newHistory(t)
	h.run(0, `mkdir site site.new app app/work; echo good >site/index; echo broken >site.new/index; echo file >x; echo old >app/key; echo w >app/work/f
		echo one >same; touch -d 2020-01-01 same; dfs snapshot create s
		echo two >same; touch -d 2020-01-01 same; dfs log same | grep -q snapshots/s/same
		mv site site.old; mv site.new site; grep -q good $(dfs log site/index | awk '/snapshots/ {print $1}')
		dfs snapshot restore site --at s --yes 2>&1 | grep 'was /site.new'; grep -q good site/index
		dfs purge site/index --yes 2>&1 | grep "site.old/index.*Nothing was purged"
		dfs purge site/index --other-paths --yes; test ! -e .dfs-snapshots/s/site/index -a ! -e .dfs-snapshots/s/site.new/index`,
		"rm x; mkdir x; touch x/y; dfs snapshot restore x --at s --yes; grep -q file x",
		`echo new >app/k; mv app/k app/key; rm -r app; mkdir app; dfs purge app/key --yes; test "$(ls .dfs-trash/app)" = work
		dfs trash restore app/work; grep -q w app/work/f`,
		"dfs snapshot schedule 1m --keep-all 7d 2>&1 | grep 'needs 10103 snapshots'; dfs snapshot schedule | grep 'for 1 day'",
		// A listed time names its snapshot in any zone.
		`at=$(TZ=Asia/Tokyo dfs snapshot list | awk '$1 == "s" {print $2 "T" $3}'); test -d .dfs-snapshots/@$at/; dfs snapshot diff . --since $at >/dev/null
		test ! -e .dfs-snapshots/@2999-01-01T00:00:00Z; dfs snapshot restore . --at 2999-01-01 2>&1 | grep -q future`,
	)
}

func TestTrashRestoreUndoesOneRemoval(t *testing.T) {
	h := newHistory(t)
	tool(t, "sqlite3", "sqlite3")
	h.run(0, `mkdir -p app/sub tree; touch app/notes app/sent app/sub/a app/sub/b tree/sent tree/kept; rm app/sent; sleep 2.1
		chmod 777 tree; setpriv --reuid 1000 rm -f tree/sent
		sqlite3 app/db 'create table t(x); insert into t values (1); insert into t values (2)'
		rm -r app/sub app/notes; rm -r tree
		test $(dfs trash restore app --dry-run | wc -l) = 4; test ! -e app/notes
		dfs trash restore app; test "$(ls app app/sub | xargs)" = "app: db notes sub app/sub: a b"; test $(sqlite3 app/db 'select count(*) from t') = 2
		dfs trash restore tree; test "$(ls tree)" = kept
		dfs trash restore app --since $(date -d '1 minute ago' +%F); test -e app/sent -a ! -e app/db-journal
		dfs trash restore tree --all; test -e tree/sent`)
}

func TestRestoreNamesTheHardLinksThatABoundarySplits(t *testing.T) {
	h := newHistory(t)
	const restore = "dfs snapshot restore h --at s --yes >said 2>&1 && exit 1; grep 'not a hard link' said; grep 'were one file' said | grep /h/in/f | grep /h/out/f; cmp h/in/f h/out/f"
	h.run(0, "mkdir -p h/in h/out; echo 1 >h/in/f; ln h/in/f h/out/f; dfs snapshot create s; mv h/out/f h/in/g; dfs quota set h/in 1G", restore, "rm -r h", restore)
}

func TestConversionNamesSubfoldersWithAnotherPolicy(t *testing.T) {
	h := newHistory(t)
	h.run(0, "mkdir -p top/sub/deep; echo data >top/sub/deep/f; sync top/sub/deep/f",
		"dfs policy set top copies=2 2>said; grep 'top/sub keeps the policy copies=3' said",
		"dfs policy apply top --yes --wait 2>said && exit 1; grep 'left out: ./top/sub.$' said",
		"dfs policy set top/sub copies=3; dfs policy apply top --yes --wait",
		"dfs policy set -r top copies=1 2>said && exit 1; grep 'top/sub has copies=3' said; dfs policy get top | grep copies=2",
		"dfs policy set -r top copies=2 --dry-run && exit 1; mkdir -p plain/sub; dfs policy set -r plain copies=2",
		"dfs policy set -r top copies=2 --force; dfs policy apply top --yes --wait 2>said; dfs policy get top/sub/deep/f | grep copies=2; ! grep note: said",
		`changes() { dfs policy apply one --dry-run -o json | grep "changed.: *$1,"; }
		mkdir one; dfs policy set one copies=1; ln top/sub/deep/f one/f; ln one/f one/g; changes 0; rm top/sub/deep/f; changes 1`)
}

func TestNoMountBeginsWithoutAJournal(t *testing.T) {
	h := newHistory(t)
	dir := t.TempDir()
	h.run(0, "prlimit --fsize=2147483648 timeout 20 dfs-mount -f "+h.addrs[0]+" "+dir+" 2>&1 | grep 'no memory for the journal'", "! mountpoint "+dir)
}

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
	t.Parallel()
	must(t, os.Chmod(binaries, 0o755))
	c := newCluster(t, options{masters: 1})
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
		"mkdir mine; cd mine; touch f; rm f; rm .trash/f; test -z \"$(ls -A . .dfs-trash | grep -v :)\"; mkdir d; ! mv -T d .dfs-trash",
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

package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs"
)

// feature is something that came after the release e5a6093. Its shell lines work on that release's data, in the mount $A.
// The mount $B is of the release, if the test has its programs.
type feature struct {
	name  string
	level uint32 // of a cluster that has used nothing else
	lines []string
}

// featureShell has what the lines of a feature may call.
const featureShell = `umask 022
user() { id=$1; shift; setpriv --reuid $id --regid $id --clear-groups "$@"; }
fails() { text=$1; shift; if out=$("$@" 2>&1); then return 1; fi; echo "$out"; echo "$out" | grep -qi "$text"; }
fill() { user $1 dd if=/dev/zero of=$2 bs=$3 count=1 conv=fsync; }
soon() { for i in $(seq 600); do if eval "$1"; then return; fi; sleep 0.1; done; return 1; }
set -x
`

var ordinaryUse = feature{"ordinary use", 7, []string{
	"rm $B/*/sparse", // large files would slow each comparison
	"mkdir -m 777 $B/team $B/limited/team; cp -a $B/limited/inner $B/team/tree; diff -r limited/inner team/tree; chown -R 1000:1000 team/tree",
	"echo one >$B/team/f; dfs snapshot create third; echo two >team/f; grep -qx one $B/team/.snapshots/third/f; grep -qx two $B/team/f",
	"dfs snapshot restore team --at third --yes; grep -qx one $B/team/f; dfs purge team/f --yes; dfs snapshot remove third --yes",
	"dfs trash set team 1d --all; rm $B/team/f; dfs trash restore team/f; grep -qx one $B/team/f",
	"mkdir -m 777 small; dfs quota set small 10000; fails quota fill 1000 $B/small/f 20000; test $(stat -c %s small/f) = 10000",
	"for f in $(find ec copies2 -type f); do echo over | dd of=$B/$f conv=notrunc,fsync; done; rm -r $B/plain/deep0",
	"fails format-level user 1000 dfs clone team/tree team/early; fails format-level user 1000 dfs remove team/tree --yes",
	"dfs status; dfs snapshot usage; dfs snapshot list --size; dfs quota list; dfs jobs list",
}}

var features = []feature{
	{"du", 7, []string{
		`dfs du limited/inner -o json | grep '"bytes": 181000'; user 1000 dfs du team/tree -o json | grep '"files": 21'`,
	}},
	{"snapshot of a folder", 9, []string{
		"exec 3>$B/ec/open; echo unsent >&3; dfs snapshot create own --path ec; echo later >&3",
		`for m in $A $B; do test "$(cat $m/ec/.snapshots/own/open)" = unsent; diff -r --no-dereference -x open $m/ec/.snapshots/own ec; test ! -e $m/.snapshots/own -a ! -e $m/kept/.snapshots/own; done`,
		"ln $B/team/f $B/team/g; fails cross-device ln $B/team/f $B/ec/g; rm $B/team/g",
		"dfs snapshot create own --path limited/inner; rm $B/limited/inner/*; diff -r $B/limited/inner/.snapshots/own team/tree",
		"dfs snapshot restore limited/inner --at own --yes; diff -r $B/limited/inner team/tree",
	}},
	{"schedule off", 9, []string{
		"dfs snapshot schedule off --path copies2; date >$B/copies2/new; date >$B/team/mark; dfs snapshot schedule 1s",
		"soon 'ls .snapshots/@*/team/mark'; dfs snapshot schedule off",
		"s=$(ls .snapshots | grep @ | tail -1); for m in $A $B; do test -d $m/.snapshots/$s/ec -a ! -e $m/.snapshots/$s/copies2; ls $m/.snapshots/$s $m/copies2/.snapshots | grep -c -x -e copies2 -e $s | grep -x 0; done",
		"dfs snapshot restore . --at $(ls .snapshots | grep @ | tail -1) --yes; test -s $B/copies2/new",
	}},
	{"floor", 7, []string{
		"dfs config set snapshot-floor=3d; dfs config list | grep -E 'snapshot-floor +(3d|72h)'",
	}},
	{"hold and limit", 9, []string{
		"date >$B/team/held; dfs snapshot schedule 1s; soon 'ls .snapshots/@*/team/held'; dfs snapshot schedule off",
		"s=$(ls .snapshots | grep @ | tail -1); dfs snapshot hold $s; dfs free-space --path limited --yes; cmp team/held $B/.snapshots/$s/team/held",
		"dfs snapshot limit limited 1G; dfs snapshot usage | grep '^/limited .* 1.0 GiB'",
	}},
	{"clone and remove", 9, []string{
		"dfs config set format-level=9; test ! -e $B/team/clone; user 1000 dfs clone team/tree team/clone; diff -r $B/team/clone team/tree",
		"dfs clone .dfs-snapshots/first/ec limited/team/ec; diff -r --no-dereference -x sparse $B/limited/team/ec .dfs-snapshots/first/ec",
		"for f in $B/team/clone/*; do echo more >>$f; done; diff -r team/tree limited/inner; diff -r team/clone $B/team/clone",
		"fails quota dfs clone team/tree small/tree; test ! -e $B/small/tree",
		"f=$(ls $B/team/clone/* | head -1); exec 3<$f; user 1000 dfs remove team/clone --yes --wait; test ! -e $f -a ! -e $B/team/clone; grep -q more <&3",
		"dfs remove plain --yes --wait; test ! -e $B/plain",
	}},
	{"soft limit", 9, []string{
		"fill 1001 $B/team/soft 1000; dfs quota set --user 1001 1M --soft 5000 --grace 1s; fill 1001 $B/team/soft 9000",
		"for m in $B $A; do soon \"fails quota user 1001 dd if=/dev/zero of=$m/team/soft bs=1 count=1 oflag=append conv=notrunc,fsync\"; done",
		"rm team/soft; fill 1001 $B/team/soft 4000",
	}},
	{"default quota", 9, []string{
		"fill 1002 $B/team/each 1000; dfs quota set --each-user 500000",
		"for m in $B $A; do fails quota fill 1002 $m/team/each 600000; test $(stat -c %s team/each) = 500000; done",
		"fails quota fill 1003 $B/team/first 600000; fill 1234 $B/team/own 600000; dfs quota remove --each-user; fill 1003 $B/team/first 600000",
	}},
}

// TestNewFeaturesWorkOnReleasedData starts the cluster that e5a6093 has left. Ordinary use must leave its level.
// Each later feature must work after those before it, and as the first one. See scripts/upgrade-test for -old.
func TestNewFeaturesWorkOnReleasedData(t *testing.T) {
	if *old == "" {
		t.Parallel() // else it changes the folder of the programs
	}
	must(t, os.Chmod(binaries, 0o755))
	release := filepath.Join(repository(), "test", "released", "testdata", "e5a6093")
	firsts := features
	if !*full && *old == "" {
		firsts = features[:1] // all others follow it
	}
	for i, first := range firsts {
		t.Run(first.name, func(t *testing.T) {
			c, _ := openReleased(t, filepath.Join(release, "data.tar.gz"))
			must(t, os.Chmod(c.dir, 0o755))
			a := c.mount(t, "suid", "dev")
			c.hosts.all["mount-2"] = c.hosts.all["mount-1"]
			b := c.olderMount(t)
			use := func(f feature) {
				for _, line := range f.lines {
					env := []string{"env", "PATH=" + binaries + ":" + os.Getenv("PATH"), "DFS_MASTERS=" + strings.Join(c.addrs, ","), "A=" + a.dir, "B=" + b.dir}
					all := inside(c.hosts.all["admin"].holder, append(env, "sh", "-ec", featureShell+line)...)
					command(t, a.dir, all[0], all[1:]...)
				}
			}
			for _, f := range []feature{ordinaryUse, first} {
				use(f)
				if s, err := c.status(time.Minute); err != nil || s.Level != f.level {
					t.Fatalf("after %s the level is %d, want %d: %v", f.name, s.Level, f.level, err)
				}
			}
			if i == 0 {
				for _, f := range features[1:] {
					use(f)
				}
			}
			sameTree(t, "the second mount", manifest(t, b.dir), manifest(t, a.dir))
			hasReleasedHistory(t, release, a.dir)
			for _, name := range []string{"first", "second"} {
				in := filepath.Join(dfs.SnapshotsName, name)
				command(t, "/", "diff", "-r", "--no-dereference", "-x", "sparse", filepath.Join(a.dir, in, "ec"), filepath.Join(b.dir, in, "ec"))
			}
			c.do(t, "check")
		})
	}
}

// olderMount mounts with the programs of -old, if there are any.
func (c *cluster) olderMount(t *testing.T) *mount {
	if *old != "" {
		defer func(this string) { binaries = this }(binaries)
		binaries = *old
	}
	return c.mount(t, "suid", "dev")
}

// hasReleasedHistory requires that the snapshots and the trash of a release are as its manifest says.
func hasReleasedHistory(t *testing.T, release, root string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(release, "manifest"))
	must(t, err)
	want := slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return !strings.HasPrefix(line, "in ") })
	var got []string
	for _, folder := range []string{dfs.SnapshotsName + "/first", dfs.SnapshotsName + "/second", "kept/" + dfs.TrashName} {
		got = append(got, hiddenManifest(t, root, folder)...)
	}
	sameTree(t, "the history of the release", got, want)
}

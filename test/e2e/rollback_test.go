package e2e

import (
	"errors"
	"testing"
	"time"
)

func TestGatewayExitsAndBackupsGoOnAfterARollbackOfAllServers(t *testing.T) {
	h := newHistory(t)
	h.startMirror()
	gateway, s3 := h.localS3(t)
	old, repository := t.TempDir(), t.TempDir()+"/box"
	h.run(0, "echo secret >pw; sync pw; dfs backup add box "+repository+" --password-file pw --every 1h")
	h.whileOff("cp -a" + serverFolders + old)
	must(t, s3.Put("box/lost", []byte("lost")))
	h.run(0, "dfs backup now box")
	must(t, umount(h.dir, time.Minute))
	time.Sleep(4 * time.Second) // heartbeats tell of these changes
	h.whileOff("rm -r" + serverFolders + "; mv " + old + "/* .")

	must(t, eventually(time.Minute, "the gateway's exit", func() error {
		if gateway.alive() {
			return errors.New("it runs")
		}
		return nil
	}))
	serveS3(t, gateway)
	must(t, clientOfS3(gateway).Put("box/new", []byte("new")))
	h.dir = h.mount(t).dir
	h.run(0, wholeRound("dfs backup now box")+`dfs backup verify box; test "$(ls box)" = new`)
}

func TestMirrorStopsWhenItsSourceIsRolledBack(t *testing.T) {
	a, other := newHistory(t), newCluster(t, options{masters: 1})
	b, old := history{other, t, other.mount(t).dir}, t.TempDir()
	b.startMirror()
	a.run(0, "mkdir site; export DFS_MASTERS="+a.addrs[0]+"; dfs auth require; dfs auth token --role mirror --path /site -o name >token")
	b.run(0, "dfs mirror add "+a.addrs[0]+" site --every 1h --token-file "+a.dir+"/token")
	a.whileOff("cp -a" + serverFolders + old)
	a.run(0, "echo new >site/new")
	b.run(0, "dfs mirror now site || dfs mirror now site; test -e site/new") // the first may meet a broken connection
	must(t, umount(a.dir, time.Minute))
	a.whileOff("rm -r" + serverFolders + "; mv " + old + "/* .")
	must(t, eventually(time.Minute, "the question", func() error {
		return b.try(0, failsWith("dfs mirror now site", "gone back to a state before"))
	}))
	b.run(0, "test -e site/new; dfs mirror accept site; "+wholeRound("dfs mirror now site")+"test ! -e site/new")
}

// wholeRound repeats a round while a client that has ended without closing its session may still write back. A rollback
// brings such sessions back, and they take 30 s to expire.
func wholeRound(command string) string {
	return "n=0; until " + command + " >said 2>&1; do grep 'did not write back' said || { cat said; exit 1; }; test $((n+=1)) -lt 90; sleep 1; done; "
}

const serverFolders = " master-1 chunk-1 chunk-2 chunk-3 "

// whileOff runs a line in the cluster's folder while its servers are stopped.
func (h history) whileOff(line string) {
	for _, p := range h.all() {
		must(h.t, p.stop())
	}
	command(h.t, h.cluster.dir, "sh", "-ec", line)
	must(h.t, h.startHealthy())
}

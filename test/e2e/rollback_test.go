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
	const folders = " master-1 chunk-1 chunk-2 chunk-3 "
	whileOff := func(line string) {
		for _, p := range h.all() {
			must(t, p.stop())
		}
		command(t, h.cluster.dir, "sh", "-ec", line)
		must(t, h.startHealthy())
	}
	h.run(0, "echo secret >pw; sync pw; dfs backup add box "+repository+" --password-file pw --every 1h")
	whileOff("cp -a" + folders + old)
	must(t, s3.Put("box/lost", []byte("lost")))
	h.run(0, "dfs backup now box")
	must(t, umount(h.dir, time.Minute))
	time.Sleep(4 * time.Second) // heartbeats tell of these changes
	whileOff("rm -r" + folders + "; mv " + old + "/* .")

	must(t, eventually(time.Minute, "the gateway's exit", func() error {
		if gateway.alive() {
			return errors.New("it runs")
		}
		return nil
	}))
	serveS3(t, gateway)
	must(t, clientOfS3(gateway).Put("box/new", []byte("new")))
	h.dir = h.mount(t).dir
	h.run(0, `dfs backup now box; dfs backup verify box; test "$(ls box)" = new`)
}

package server

import (
	"time"

	"dfs"
)

// copiedServer is the last chunk server that was refused because another process has its identity. The refused one may be the
// original, if the copy has joined while that was cut off.
type copiedServer struct {
	serving dfs.Server
	refused string // the address
	at      time.Time
}

// copiedFor outlasts several tries of the refused server.
const copiedFor = 15 * time.Second

func (d *diagnosis) copiedServers() {
	l := d.s.leading.Load()
	if l == nil {
		return
	}
	if c := l.copied.Load(); c != nil && time.Since(c.at) < copiedFor {
		d.say("SERVER_COPIED", warning, "stop the dfs-chunk on the copied folders, and keep them until 'dfs check --quick --repair' succeeds",
			"chunk server %s runs twice: the one at %s serves, and the one at %s was refused", c.serving.Name, c.serving.Addr, c.refused)
	}
}

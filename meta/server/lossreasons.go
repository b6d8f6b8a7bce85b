package server

import (
	"fmt"
	"strings"

	"dfs"
	"dfs/meta/repair"
)

// This file has what the status says after a loss, a backup or a restore.

// removedNamed is how many removed servers an advice names.
const removedNamed = 10

// resumeAdvice begins the advice for unreadable chunks, if a removed server may have them. A revoked one cannot come back.
func resumeAdvice(m *dfs.ClusterMap) string {
	var names []string
	servers := m.Servers
	for i := range servers {
		if servers[i].State == dfs.ServerGone && !m.Revoked(uint64(servers[i].ID)) && len(names) < removedNamed {
			names = append(names, repair.ResumeName(servers, &servers[i]))
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("if a removed server (%s) still has its disks, run 'dfs servers resume NAME' and start it; or ", strings.Join(names, ", "))
}

// keptBytes names the settings that keep dead bytes, while space is short.
func (d *diagnosis) keptBytes(m *dfs.ClusterMap) {
	l := d.s.leading.Load()
	if l == nil || !l.keeper.ShortOfSpace() {
		return
	}
	if d.s.keepsUnknown() {
		d.say("SPACE_KEPT", note, "add space; or, if you will restore no newer metadata, run 'dfs config set keep-unknown-until='",
			"space is short, and files from before the restore or recovery free none until %s (keep-unknown-until)", m.Settings["keep-unknown-until"])
	}
	if !d.s.group.Guard().Passed(m.Setting("keep-dead-until", 0)) {
		d.say("SPACE_KEPT", warning, "add space, then make a new backup with 'dfs meta backup FILE --keep 24h'",
			"space is short, so the bytes of a backup file may be freed before %s (keep-dead-until)", m.Settings["keep-dead-until"])
	}
}

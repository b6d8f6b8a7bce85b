package machine

import (
	"maps"
	"slices"
	"strings"
)

// Flags of the daemons, without those that describe the program. The tests of the daemons compare them.
const (
	sharedFlags = "admin-listen admin-open advertise dir gossip-advertise gossip-listen host listen log-level name reserve zone "
	masterFlags = sharedFlags + "backup-every bootstrap expected insecure join on-health page-certificate page-listen peers repair-after secure session-ttl snapshot-every"
	chunkFlags  = sharedFlags + "masters repair-rate scrub-every scrub-rate weight"
)

// Names returns the variables that the daemon of the service reads.
func (s Service) Names() (names []string) {
	for flag := range strings.FieldsSeq(s.flags) {
		names = append(names, "DFS_"+strings.ToUpper(strings.ReplaceAll(flag, "-", "_")))
	}
	slices.Sort(names)
	return names
}

// Public returns the settings without the values that may be secret: the URL of a web hook, and all that dfs does not know.
func (s Service) Public(v Variables) Variables {
	out := maps.Clone(v)
	for name := range out {
		if name == "DFS_ON_HEALTH" || !slices.Contains(s.Names(), name) {
			out[name] = "..."
		}
	}
	return out
}

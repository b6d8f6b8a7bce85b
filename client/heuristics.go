package client

import "strings"

// heuristic names a guess that can be switched off.
type heuristic string

// The heuristics of a client. docs/internals/sharing.md and leases.md explain them.
const (
	useTurns       heuristic = "turns"        // a recall waits while a program goes on
	useFolderTurns heuristic = "folder-turns" // ask for the exclusive lease on a contended folder
	usePassFiles   heuristic = "pass-files"   // new files go back with their folder
	useStreaks     heuristic = "streaks"      // a change asks for the leases of the next ones
	useReturnNear  heuristic = "return-near"  // a recall returns the next files too
	useLists       heuristic = "lists"        // list a folder in place of many lookups
	useNear        heuristic = "near"         // fetch small files together with their neighbours
	usePolling     heuristic = "polling"      // the leader holds the request for an awaited name
	useStripes     heuristic = "stripes"      // ask for byte-range leases
	useReadAhead   heuristic = "read-ahead"
	useMissed      heuristic = "missed"     // keep a folder's names over a recall
	useRegain      heuristic = "regain"     // keep the cache over a failover
	useAnchors     heuristic = "anchors"    // sync a new file's name and bytes at once
	usePushPages   heuristic = "push-pages" // give the kernel a small file at its open
)

// off lists heuristics with commas, or is "all". Only the linker sets it, for tests and measurements: see docs/testing.md.
var off string

// on reports whether the heuristic gives advice.
func (h heuristic) on() bool {
	return off == "" || off != "all" && !strings.Contains(","+off+",", ","+string(h)+",")
}

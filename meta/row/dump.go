package row

import (
	"fmt"
	"reflect"
	"unicode/utf8"

	"dfs"
	"dfs/internal/plain"
)

// rowKinds has the name of each kind of rows, and how to read it.
var rowKinds = map[byte]struct {
	name string
	read func(k, b []byte) (any, error)
}{
	KindCluster:   {"cluster", func(_, b []byte) (any, error) { return DecodeCluster(b) }},
	KindCounters:  {"counters", func(_, b []byte) (any, error) { return DecodeCounters(b) }},
	KindChunk:     {"chunk", func(_, b []byte) (any, error) { return DecodeChunk(b) }},
	KindDentry:    {"dentry", func(_, b []byte) (any, error) { return DecodeDentries(b) }},
	KindExtent:    {"extent", func(k, b []byte) (any, error) { return DecodeExtent(Number(k, 1), b) }},
	KindEntry:     {"entry", func(k, b []byte) (any, error) { return DecodeEntry(k, b) }},
	KindHome:      {"home", func(_, b []byte) (any, error) { return DecodeHome(b) }},
	KindGroup:     {"group", DecodeAny("group")},
	KindSplit:     {"split", DecodeAny("split")},
	KindInode:     {"inode", func(k, b []byte) (any, error) { return DecodeInode(dfs.Ino(Number(k, 0)), b) }},
	KindLocked:    {"locked", DecodeMarker},
	KindLock:      {"lock", func(_, b []byte) (any, error) { return DecodeLocks(b) }},
	KindLayout:    {"layout", DecodeMarker},
	KindMaster:    {"master", func(k, b []byte) (any, error) { return DecodeMaster(dfs.NodeID(Number(k, 0)), b) }},
	KindNonce:     {"nonce", DecodeAny("nonce")},
	KindOrphan:    {"orphan", DecodeMarker},
	KindDroppable: {"droppable", DecodeMarker},
	KindToken:     {"token", DecodeAny("token")},
	KindReply:     {"reply", func(_, b []byte) (any, error) { return DecodeReply(b) }},
	KindSession:   {"session", func(k, b []byte) (any, error) { return DecodeSession(dfs.SessionID(Number(k, 0)), b) }},
	KindTally:     {"tally", func(_, b []byte) (any, error) { return DecodeTally(b) }},
	KindUnsealed:  {"unsealed", DecodeMarker},
	KindServer:    {"server", func(k, b []byte) (any, error) { return DecodeServer(dfs.NodeID(Number(k, 0)), b) }},
	KindSetting:   {"setting", func(_, b []byte) (any, error) { return DecodeSetting(b) }},
	KindArea:      {"area", func(_, b []byte) (any, error) { return DecodeArea(b) }},
	KindJob:       {"job", func(k, b []byte) (any, error) { return DecodeJob(Number(k, 0), b) }},
	KindXattr:     {"xattr", func(_, b []byte) (any, error) { return DecodeXattr(b) }},

	KindFeatures:     {"features", func(_, b []byte) (any, error) { return DecodeFeatures(b) }},
	KindSnapshot:     {"snapshot", func(_, b []byte) (any, error) { return DecodeSnapshot(b) }},
	KindOldIndex:     {"old-index", DecodeAny("old index")},
	KindAreaIndex:    {"area-index", DecodeAny("old index")},
	KindHistoryLimit: {"history-limit", DecodeAny("limit of history")},
	KindHistoryBytes: {"history-bytes", DecodeAny("history")},
	KindAreaHistory:  {"area-history", DecodeAreaHistory},

	KindTreeJob:   {"tree-job", func(k, b []byte) (any, error) { return DecodeTreeJob(k, b) }},
	KindCloning:   {"cloning", func(_, b []byte) (any, error) { return DecodeCloning(b) }},
	KindCloneLink: {"clone-link", DecodeAny("clone link")},

	KindPurge:     {"purge", func(_, b []byte) (any, error) { return DecodePurging(b) }},
	KindTrashRule: {"trash-rule", func(_, b []byte) (any, error) { return DecodeTrashRule(b) }},
	KindTrash:     {"trash", func(_, b []byte) (any, error) { return DecodeTrashed(0, 0, b) }},
	KindTrashName: {"trash-name", DecodeMarker},
	KindTrashDue:  {"trash-due", DecodeMarker},
	KindOrder:     {"order", DecodeAny("order")},
	KindHeld:      {"held", DecodeMarker},
	KindQuota:     {"quota", func(_, b []byte) (any, error) { return DecodeQuota(QuotaID{}, b) }},
}

// DumpedRow is a row in a form for people.
type DumpedRow struct {
	Kind    string   `json:"kind"`
	Numbers []uint64 `json:"numbers,omitempty"` // of the key, see docs/formats.md
	Name    string   `json:"name,omitempty"`    // what follows the numbers
	Value   any      `json:"value,omitempty"`
	Born    uint64   `json:"born,omitempty"` // only later snapshots have the row
	Last    uint64   `json:"last,omitempty"` // of an old row: no later snapshot has it
	Area    uint64   `json:"area,omitempty"` // of an old row: whose history it is

	NameBytes []byte `json:"name_bytes,omitempty"` // of a name that is not UTF-8
}

// Dump converts a row into a form for people.
func Dump(k, b []byte) (DumpedRow, error) {
	if key, last, ok := CutOldKey(k); ok {
		r, err := Dump(key, b)
		r.Kind, r.Last, r.Area = "old-"+r.Kind, last, uint64(OldArea(b))
		return r, err
	}
	kind, known := rowKinds[k[0]]
	if !known || len(b) == 0 {
		return DumpedRow{}, fmt.Errorf("meta: key %x is of no known kind", k)
	}
	r := DumpedRow{Kind: kind.name}
	if KeptKind(k[0]) {
		r.Born, _ = CutBorn(b)
	}
	rest := k[1:]
	for ; k[0] == KindAreaHistory && len(rest) >= 8; rest = rest[8:] {
		r.Numbers = append(r.Numbers, Number(k, len(r.Numbers)))
	}
	if k[0] != KindSetting {
		for limit := 2; len(rest) >= 8 && limit > 0 && (k[0] != KindXattr && k[0] != KindOrder || limit == 2); limit-- {
			r.Numbers = append(r.Numbers, Number(append([]byte{0}, rest...), 0))
			rest = rest[8:]
		}
	}
	if (k[0] == KindExtent || k[0] == KindEntry) && len(r.Numbers) != 2 || (k[0] == KindInode || k[0] == KindMaster || k[0] == KindSession || k[0] == KindServer || k[0] == KindJob) && len(r.Numbers) != 1 {
		return DumpedRow{}, fmt.Errorf("meta: key %x is too short", k)
	}
	if r.Name = string(rest); !utf8.ValidString(r.Name) {
		r.NameBytes = rest
	}
	value, err := kind.read(k, b)
	if err == nil && value != nil {
		r.Value = plain.Of(reflect.ValueOf(value))
	}
	return r, err
}

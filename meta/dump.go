package meta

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
	kindCluster:   {"cluster", func(_, b []byte) (any, error) { return decodeCluster(b) }},
	kindCounters:  {"counters", func(_, b []byte) (any, error) { return decodeCounters(b) }},
	kindChunk:     {"chunk", func(_, b []byte) (any, error) { return decodeChunk(b) }},
	kindDentry:    {"dentry", func(_, b []byte) (any, error) { return decodeDentries(b) }},
	kindExtent:    {"extent", func(k, b []byte) (any, error) { return decodeExtent(number(k, 1), b) }},
	kindEntry:     {"entry", func(k, b []byte) (any, error) { return decodeEntry(k, b) }},
	kindHome:      {"home", func(_, b []byte) (any, error) { return decodeHome(b) }},
	kindGroup:     {"group", decodeAny("group")},
	kindSplit:     {"split", decodeAny("split")},
	kindInode:     {"inode", func(k, b []byte) (any, error) { return decodeInode(dfs.Ino(number(k, 0)), b) }},
	kindLocked:    {"locked", decodeMarker},
	kindLock:      {"lock", func(_, b []byte) (any, error) { return decodeLocks(b) }},
	kindLayout:    {"layout", decodeMarker},
	kindMaster:    {"master", func(k, b []byte) (any, error) { return decodeMaster(dfs.NodeID(number(k, 0)), b) }},
	kindNonce:     {"nonce", decodeAny("nonce")},
	kindOrphan:    {"orphan", decodeMarker},
	kindDroppable: {"droppable", decodeMarker},
	kindToken:     {"token", decodeAny("token")},
	kindReply:     {"reply", func(_, b []byte) (any, error) { return decodeReply(b) }},
	kindSession:   {"session", func(k, b []byte) (any, error) { return decodeSession(dfs.SessionID(number(k, 0)), b) }},
	kindTally:     {"tally", func(_, b []byte) (any, error) { return decodeTally(b) }},
	kindUnsealed:  {"unsealed", decodeMarker},
	kindServer:    {"server", func(k, b []byte) (any, error) { return decodeServer(dfs.NodeID(number(k, 0)), b) }},
	kindSetting:   {"setting", func(_, b []byte) (any, error) { return decodeSetting(b) }},
	kindArea:      {"area", func(_, b []byte) (any, error) { return decodeArea(b) }},
	kindJob:       {"job", func(k, b []byte) (any, error) { return decodeJob(number(k, 0), b) }},
	kindXattr:     {"xattr", func(_, b []byte) (any, error) { return decodeXattr(b) }},

	kindFeatures:     {"features", func(_, b []byte) (any, error) { return decodeFeatures(b) }},
	kindSnapshot:     {"snapshot", func(_, b []byte) (any, error) { return decodeSnapshot(b) }},
	kindOldIndex:     {"old-index", decodeAny("old index")},
	kindAreaIndex:    {"area-index", decodeAny("old index")},
	kindHistoryLimit: {"history-limit", decodeAny("limit of history")},
	kindHistoryBytes: {"history-bytes", decodeAny("history")},
	kindAreaHistory:  {"area-history", decodeAreaHistory},

	kindTreeJob:   {"tree-job", func(k, b []byte) (any, error) { return decodeTreeJob(k, b) }},
	kindCloning:   {"cloning", func(_, b []byte) (any, error) { return decodeCloning(b) }},
	kindCloneLink: {"clone-link", decodeAny("clone link")},

	kindPurge:     {"purge", func(_, b []byte) (any, error) { return decodePurging(b) }},
	kindTrashRule: {"trash-rule", func(_, b []byte) (any, error) { return decodeTrashRule(b) }},
	kindTrash:     {"trash", func(_, b []byte) (any, error) { return decodeTrashed(0, 0, b) }},
	kindTrashName: {"trash-name", decodeMarker},
	kindTrashDue:  {"trash-due", decodeMarker},
	kindOrder:     {"order", decodeAny("order")},
	kindHeld:      {"held", decodeMarker},
	kindQuota:     {"quota", func(_, b []byte) (any, error) { return decodeQuota(QuotaID{}, b) }},
}

func decodeMarker(_, _ []byte) (any, error) { return nil, nil }

func decodeAny(what string) func(_, b []byte) (any, error) {
	return func(_, b []byte) (any, error) { return decodeNumber(what, b) }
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
	if key, last, ok := cutOldKey(k); ok {
		r, err := Dump(key, b)
		r.Kind, r.Last, r.Area = "old-"+r.Kind, last, uint64(oldArea(b))
		return r, err
	}
	kind, known := rowKinds[k[0]]
	if !known || len(b) == 0 {
		return DumpedRow{}, fmt.Errorf("meta: key %x is of no known kind", k)
	}
	r := DumpedRow{Kind: kind.name}
	if keptKind(k[0]) {
		r.Born, _ = cutBorn(b)
	}
	rest := k[1:]
	for ; k[0] == kindAreaHistory && len(rest) >= 8; rest = rest[8:] {
		r.Numbers = append(r.Numbers, number(k, len(r.Numbers)))
	}
	if k[0] != kindSetting {
		for limit := 2; len(rest) >= 8 && limit > 0 && (k[0] != kindXattr && k[0] != kindOrder || limit == 2); limit-- {
			r.Numbers = append(r.Numbers, number(append([]byte{0}, rest...), 0))
			rest = rest[8:]
		}
	}
	if (k[0] == kindExtent || k[0] == kindEntry) && len(r.Numbers) != 2 || (k[0] == kindInode || k[0] == kindMaster || k[0] == kindSession || k[0] == kindServer || k[0] == kindJob) && len(r.Numbers) != 1 {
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

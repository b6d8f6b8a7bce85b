package row

import "dfs"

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

// DecodeMarker checks a value that has only a version.
func DecodeMarker(_, _ []byte) (any, error) { return nil, nil }

// DecodeAny is DecodeNumber for the table of kinds.
func DecodeAny(what string) func(_, b []byte) (any, error) {
	return func(_, b []byte) (any, error) { return DecodeNumber(what, b) }
}

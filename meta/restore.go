package meta

import (
	"fmt"

	"dfs"
)

// KeptBelowSetting has the first chunk number after the last restore, and the keep-unknown-until that the restore has set.
const KeptBelowSetting = "keep-unknown-below"

// KeptBelow returns the sequence number below which keep-unknown-until keeps chunks. Restored metadata knows all about the
// chunks that were written after the restore, so these are freed as usual. A date that an admin has set keeps all chunks.
func KeptBelow(m *dfs.ClusterMap) (seq uint64) {
	var until string
	if _, err := fmt.Sscan(m.Settings[KeptBelowSetting], &seq, &until); err != nil || until != m.Settings["keep-unknown-until"] {
		return 1 << dfs.ChunkSeqBits
	}
	return seq
}

// UncheckedSetting is set while too few chunk servers have confirmed that the metadata is the newest. It says where the log
// ended then: the leader's changes make it longer, so later leaders must still compare the servers' marks with that end.
const UncheckedSetting = "unchecked-since"

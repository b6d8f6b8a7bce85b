package meta

import "dfs/meta/row"

// WrittenLevel is the level from which the row of a file has Attr.Written. Below it, Written is Change.
const WrittenLevel = 8

// settleWritten gives a file the version of its bytes. The command must have made its last change of the inode.
func (tx *tx) settleWritten(in *row.Inode) {
	if in.IsFile() && (in.Written == 0 || tx.memo.level < WrittenLevel) {
		in.SettleWritten(tx.memo.level >= TrustLevel)
	}
}

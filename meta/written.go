package meta

import "dfs/object"

// writtenLevel is the level from which the row of a file has Attr.Written. Below it, Written is Change.
const writtenLevel = 8

// newBytes notes that the command changes the bytes or the size of a file. No ETag outlives them.
func (in *inode) newBytes() {
	in.Written, in.s3.digest, in.edited = 0, object.Digest{}, in.edited || in.s3.digest.ETag != ""
}

// settleWritten gives a file the version of its bytes. The command must have made its last change of the inode.
func (tx *tx) settleWritten(in *inode) {
	if in.IsFile() && (in.Written == 0 || tx.memo.level < writtenLevel) {
		in.Written = in.Change
	}
}

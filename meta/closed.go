package meta

import "dfs"

// Closed says that the last writers of a session have closed some files, whose bytes are all committed. It changes no row.
// It is in the log so that each master has its events, in order with the writes.
type Closed struct{ Files []ClosedFile }

// ClosedFile is a file with the user who has closed it.
type ClosedFile struct {
	Ino dfs.Ino
	UID uint32
}

func (o *Closed) apply(tx *tx) (Reply, error) { return Reply{}, tx.needSession() }

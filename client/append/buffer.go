package append

import (
	"sync/atomic"

	"dfs/client/journal"
)

// Buffer is memory with several holders, for instance a file that shows it to readers and a record
// that gRPC is sending. It is recycled when the last holder has dropped it.
type Buffer struct {
	Bytes []byte
	Entry *journal.Entry // has Bytes; nil: they end with this process
	refs  atomic.Int32
	free  func(*Buffer)
}

// NewBuffer returns a buffer with one holder. It calls free once, when no holder is left, on any
// goroutine. free must not block.
func NewBuffer(b []byte, free func(*Buffer)) *Buffer {
	buf := &Buffer{Bytes: b, free: free}
	buf.refs.Store(1)
	return buf
}

// Hold adds a holder; the caller must be one.
func (b *Buffer) Hold() { b.refs.Add(1) }

// Drop removes a holder.
func (b *Buffer) Drop() {
	if b.refs.Add(-1) == 0 && b.free != nil {
		b.free(b)
	}
}

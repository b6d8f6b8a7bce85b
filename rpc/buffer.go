package rpc

import (
	"math/bits"
	"sync"
)

// Pooled buffers have a power of two as their capacity, between these.
const (
	bufferBitsMin = 12 // 4 KiB: below it, the garbage collector is as cheap
	bufferBitsMax = 23 // 8 MiB: MessageBytesMax
)

// hugeBitsMin is for 128 KiB. From there on, buffers carry streams.
const hugeBitsMin = 17

// buffers has one pool for each capacity. It is package state without effect: a recycled buffer is as
// good as a new one.
var buffers [bufferBitsMax - bufferBitsMin + 1]sync.Pool

// headers recycles the slice headers, which sync.Pool needs as pointers.
var headers = sync.Pool{New: func() any { return new([]byte) }}

// Alloc returns n bytes with unknown content, from a pool if that pays. The caller may return the buffer
// with Free, once, or leave it to the garbage collector.
func Alloc(n int) []byte {
	if n < 1<<bufferBitsMin/2 || n > 1<<bufferBitsMax {
		return make([]byte, n)
	}
	class := max(bits.Len(uint(n-1)), bufferBitsMin)
	if h, ok := buffers[class-bufferBitsMin].Get().(*[]byte); ok {
		b := *h
		*h = nil
		headers.Put(h)
		return b[:n]
	}
	b := make([]byte, n, 1<<class)
	if class >= hugeBitsMin {
		adviseHuge(b)
	}
	return b
}

// Free recycles a buffer from Alloc, or the data of a message that this package has decoded. The slice
// may have become shorter, but must begin where it began. The caller must hold the only reference,
// because the next user of the buffer overwrites it. Free ignores buffers with a capacity that Alloc
// never returns.
func Free(b []byte) {
	c := cap(b)
	if c < 1<<bufferBitsMin || c > 1<<bufferBitsMax || c&(c-1) != 0 {
		return
	}
	h := headers.Get().(*[]byte)
	*h = b[:c]
	buffers[bits.Len(uint(c))-1-bufferBitsMin].Put(h)
}

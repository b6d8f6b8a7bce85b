package gateway

import (
	"bufio"
	"bytes"
	"fmt"
	"math"
	"strconv"
)

// chunkMin is the least size that the library accepts of a chunk before the last.
const chunkMin = 8192

// joinedChunks joins the small chunks of an unsigned body. The SDK for JavaScript sends each piece of a stream as it comes.
// From the last chunk or the first mistake on, the body stays as it is, and the library judges it.
type joinedChunks struct {
	from  *bufio.Reader
	ready bytes.Buffer
	raw   int64 // bytes to pass on after those
}

func (c *joinedChunks) Read(p []byte) (int, error) {
	if c.ready.Len() == 0 && c.raw == 0 {
		c.join()
	}
	if c.ready.Len() > 0 {
		return c.ready.Read(p)
	}
	n, err := c.from.Read(p[:min(int64(len(p)), c.raw)])
	c.raw -= int64(n)
	return n, err
}

// join begins the next chunk. The body repeats its errors, so Read meets those of Peek again.
func (c *joinedChunks) join() {
	const lineMax, end = 16, "\r\n"
	var small []byte
	for {
		next, _ := c.from.Peek(lineMax)
		line, _, whole := bytes.Cut(next, []byte(end))
		size, err := strconv.ParseUint(string(line), 16, 40)
		if !whole || err != nil || size == 0 {
			break
		}
		head := len(line) + len(end)
		if sum := uint64(len(small)) + size; sum >= chunkMin {
			_, _ = c.from.Discard(head)
			fmt.Fprintf(&c.ready, "%x%s%s", sum, end, small)
			c.raw = int64(size) + int64(len(end))
			return
		}
		if next, err = c.from.Peek(head + int(size) + len(end)); err != nil || !bytes.HasSuffix(next, []byte(end)) {
			break
		}
		small = append(small, next[head:][:size]...)
		_, _ = c.from.Discard(len(next))
	}
	if c.raw = math.MaxInt64; len(small) > 0 {
		fmt.Fprintf(&c.ready, "%x%s%s%[2]s", len(small), end, small)
	}
}

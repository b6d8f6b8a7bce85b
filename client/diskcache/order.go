package diskcache

import "time"

// Xattr begins the names of the extended attributes by which the dfs command uses the cache of a mount. An Order in JSON
// follows it, and the value is an Answer in JSON.
const Xattr = "system.dfs.cache."

// Order asks a mount for the state of its cache, after it has done something.
type Order struct {
	Drop  bool `json:"drop,omitempty"`
	Unpin bool `json:"unpin,omitempty"` // all chunks, or what the warm-up with Since has pinned

	Warm  bool      `json:"warm,omitempty"` // the next bytes of the file that has the attribute
	Off   int64     `json:"off,omitempty"`
	Since time.Time `json:"since,omitzero"` // see Warming
	Pin   bool      `json:"pin,omitempty"`
}

// Answer is the result of an Order.
type Answer struct {
	Stats *Stats `json:"stats"`          // nil: the mount has no cache
	Next  int64  `json:"next,omitempty"` // Order.Off of the next order; 0: the file is whole
	Full  bool   `json:"full,omitempty"` // the error is ErrFull
	Error string `json:"error,omitempty"`
}

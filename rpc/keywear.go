package rpc

import (
	"errors"
	"net"
)

// RFC 8446, 5.5 lets one key of AES-GCM encrypt about 360 GiB, and crypto/tls begins no key update. So a busy connection is
// replaced. Lines of calls and of appends are replaced between two messages. Any other connection breaks, and its callers retry.
const (
	wornBytes = 256 << 30
	keyBytes  = 352 << 30
)

var errKeyUsedUp = errors.New("the TLS key of this connection has encrypted all that it may")

// isWorn reports whether a connection should be replaced.
func isWorn(conn net.Conn) bool {
	s, is := conn.(*sealed)
	return is && s.under.carried.Load() >= wornBytes
}

package objects

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	mathrand "math/rand/v2"

	"dfs/meta/keys"
	"dfs/object"
)

// A page of versions may end among rows that its user cannot see, or it would take as long as those are many. The place has a
// private name in it, so it travels encrypted. A later leader cannot read it, and passes those rows again.

// hiddenMax varies, so that the end of a page tells no more about the hidden names than its duration does.
func hiddenMax() int { return object.PageMax + mathrand.N(object.PageMax) }

// bookmarkStep hides the length of a name.
const bookmarkStep = 256

type bookmarks struct{ aead cipher.AEAD }

func newBookmarks() bookmarks {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // none of these can fail
	block, _ := aes.NewCipher(key)
	aead, _ := cipher.NewGCMWithRandomNonce(block)
	return bookmarks{aead}
}

// seal binds a position to the request that is to continue there. With others, a user could compare it with any name.
func (b bookmarks) seal(position string, next keys.Query) string {
	plain := append(binary.BigEndian.AppendUint16(nil, uint16(len(position))), position...)
	plain = append(plain, make([]byte, bookmarkStep-len(plain)%bookmarkStep)...)
	return base64.RawURLEncoding.EncodeToString(b.aead.Seal(nil, nil, plain, beginningOf(next)))
}

// open returns "" for anything but a bookmark of this leader for this request.
func (b bookmarks) open(text string, q keys.Query) string {
	sealed, _ := base64.RawURLEncoding.DecodeString(text) // Open refuses the rest
	plain, err := b.aead.Open(nil, nil, sealed, beginningOf(q))
	if err != nil {
		return ""
	}
	return string(plain[2:][:binary.BigEndian.Uint16(plain)])
}

func beginningOf(q keys.Query) []byte {
	return fmt.Appendf(nil, "%q %q %q", q.Prefix, q.Delimiter, q.After)
}

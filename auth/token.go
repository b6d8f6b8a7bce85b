package auth

import (
	"crypto/rand"
	"encoding/base32"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"hash/crc32"
	"regexp"
	"strings"
	"unicode"

	"dfs"
)

// Token admits a program to a cluster. As text it has 76 letters and digits after its prefix.
type Token struct {
	Cluster   dfs.ClusterID
	Authority [hashLen]byte // hash of the authority's public key
	Number    uint32        // by which the masters find it
	Secret    [16]byte
}

const (
	tokenPrefix  = "dfs1-"
	tokenVersion = 1
	tokenBytes   = 1 + 8 + hashLen + 4 + 16 + 2
)

var letters = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// NewToken makes a token with a new secret.
func (a *Authority) NewToken(cluster dfs.ClusterID, number uint32) Token {
	t := Token{Cluster: cluster, Authority: hashOf(a.cert), Number: number}
	_, _ = rand.Read(t.Secret[:]) // it never fails
	return t
}

// Renews reports whether a program needs new keys for the token: it has none, or those of an authority that is gone.
func (t *Token) Renews(r *Ring) bool {
	for _, k := range r.All() {
		if t == nil || hashOf(k.authority) == t.Authority {
			return false
		}
	}
	return true
}

// AuthorityID returns the id of the authority that the token names.
func (t Token) AuthorityID() string { return hex.EncodeToString(t.Authority[:]) }

// String returns the token as people pass it on. It is a secret.
func (t Token) String() string {
	b := make([]byte, 0, tokenBytes)
	b = append(b, tokenVersion)
	b = binary.BigEndian.AppendUint64(b, uint64(t.Cluster))
	b = append(b, t.Authority[:]...)
	b = binary.BigEndian.AppendUint32(b, t.Number)
	b = append(b, t.Secret[:]...)
	b = binary.BigEndian.AppendUint16(b, uint16(crc32.ChecksumIEEE(b)))
	return tokenPrefix + letters.EncodeToString(b)
}

var errToken = errors.New("the token is not complete: copy all of it, from dfs1- to the @ before the addresses")

// ParseToken reads a token. Case does not matter, nor do spaces and line breaks within it.
func ParseToken(text string) (Token, error) {
	text = strings.ToLower(strings.Join(strings.Fields(text), ""))
	rest, ok := strings.CutPrefix(text, tokenPrefix)
	if !ok {
		return Token{}, errToken
	}
	b, err := letters.DecodeString(rest)
	if err != nil || len(b) != tokenBytes || letters.EncodeToString(b) != rest {
		return Token{}, errToken
	}
	if uint16(crc32.ChecksumIEEE(b[:tokenBytes-2])) != binary.BigEndian.Uint16(b[tokenBytes-2:]) {
		return Token{}, errors.New("the token has a typing error: copy it again")
	}
	if b[0] != tokenVersion {
		return Token{}, errors.New("the token is of a later version of dfs: use that version here too")
	}
	t := Token{Cluster: dfs.ClusterID(binary.BigEndian.Uint64(b[1:])), Number: binary.BigEndian.Uint32(b[9+hashLen:])}
	copy(t.Authority[:], b[9:])
	copy(t.Secret[:], b[13+hashLen:])
	return t, nil
}

// tokenLike matches the beginning of a token. The name of a host, such as dfs1-ib, does not match.
var tokenLike = regexp.MustCompile(`(?i)dfs1-[0-9a-z]{24}`)

// CutToken separates the token from the addresses of the masters, as in TOKEN@ADDRESS,ADDRESS. The token is nil if
// there is none. Quotes and a byte order mark around the text or the token do not count. No error shows the token.
func CutToken(masters string) (t *Token, addresses string, err error) {
	trimmed := bare(masters)
	text, addresses, cut := strings.Cut(trimmed, "@")
	first := len(text) >= len(tokenPrefix) && strings.EqualFold(text[:len(tokenPrefix)], tokenPrefix)
	switch {
	case first && cut && !tokenLike.MatchString(addresses):
		token, err := ParseToken(bare(text))
		return &token, bare(addresses), err
	case !tokenLike.MatchString(trimmed):
		return nil, trimmed, nil
	case first && !cut:
		return nil, "", errors.New("no address follows the token: want TOKEN@ADDRESS")
	}
	return nil, "", errors.New("want one token, before all addresses: TOKEN@ADDRESS,ADDRESS")
}

// bare removes what editors and shells leave around a text.
func bare(text string) string {
	return strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune("\"'`\ufeff“”‘’", r) })
}

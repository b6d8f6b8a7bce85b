package dfs

import (
	"encoding/binary"
	"encoding/hex"
	"slices"
	"strings"
)

// The security of a cluster travels with its settings, to all daemons and clients. 'dfs auth' changes it, not 'dfs
// config'. Without the setting a cluster has no certificates.
const (
	SecuritySetting  = "security" // one of these words, then the authorities, see Security
	SecurityOffered  = "offered"  // programs get certificates, and are let in without
	SecurityTokens   = "tokens"   // programs get certificates for tokens only, and are let in without
	SecurityRequired = "required" // every program needs a certificate
)

// Security says which programs a cluster lets in. Each step of 'dfs auth' changes it as a whole.
type Security struct {
	Required bool // a program needs a certificate
	Tokens   bool // a program needs a token to get a certificate, although none is required
	// Authorities are the ids of the keys whose certificates count, the newest first. There are two while a new one
	// replaces the old one. None: the cluster has no certificates.
	Authorities []string
}

// String returns the value of the setting.
func (s Security) String() string {
	if len(s.Authorities) == 0 {
		return ""
	}
	word := SecurityOffered
	if s.Required {
		word = SecurityRequired
	} else if s.Tokens {
		word = SecurityTokens
	}
	return strings.Join(append([]string{word}, s.Authorities...), " ")
}

// Newest returns the authority that signs certificates, or an empty string.
func (s Security) Newest() string {
	if len(s.Authorities) == 0 {
		return ""
	}
	return s.Authorities[0]
}

// Counts reports whether certificates of an authority count.
func (s Security) Counts(authority string) bool { return slices.Contains(s.Authorities, authority) }

// Security returns which programs the cluster lets in.
func (m *ClusterMap) Security() Security {
	if m == nil {
		return Security{}
	}
	words := strings.Fields(m.Settings[SecuritySetting])
	if len(words) < 2 {
		return Security{}
	}
	tokens := words[0] == SecurityTokens
	return Security{Required: words[0] != SecurityOffered && !tokens, Tokens: tokens, Authorities: words[1:]}
}

// RevokedPrefix stands before the id of a certificate in the name of the setting that ends it.
const RevokedPrefix = "revoked-"

// RevokedSetting returns the name of the setting that ends a certificate.
func RevokedSetting(id uint64) string { return string(appendRevoked(nil, id)) }

func appendRevoked(b []byte, id uint64) []byte {
	return hex.AppendEncode(append(b, RevokedPrefix...), binary.BigEndian.AppendUint64(make([]byte, 0, 8), id))
}

// Revoked reports whether an admin has ended the certificate with an id. Each request asks, so it allocates nothing.
func (m *ClusterMap) Revoked(id uint64) bool {
	return m != nil && m.Settings[string(appendRevoked(make([]byte, 0, 32), id))] != ""
}

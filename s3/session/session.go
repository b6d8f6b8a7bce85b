// Package session makes and checks the temporary credentials of S3. They are stored nowhere: the token says all about them, and
// its MAC and the temporary secret both derive from the secret of the access key. So each gateway can check them, and they end
// with their key.
package session

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/proto/metapb"
)

// IDPrefix begins the id of temporary credentials, as at AWS. No access key has such an id.
const IDPrefix = "ASIA"

// Bounds of a session.
const (
	Longest   = 12 * time.Hour
	PolicyMax = 4 << 10 // a token then still fits into the 8 KiB that proxies allow for a header

	clockSkew = 15 * time.Minute // between gateways; signatures get as much
)

// Why credentials do not count.
var (
	ErrInvalid = errors.New("the token is not from this key")
	ErrExpired = errors.New("the token has expired")
	ErrNoRule  = errors.New("the key no longer has the trust rule of the token")
)

// Session is what a token says.
type Session struct {
	ID     string // random; requests name it in the place of the key's id
	Key    string // the id of the access key
	Ends   int64  // seconds
	Rule   uint64 // the serial of the trust rule that has admitted the caller; 0: the key itself has asked
	Label  string // the caller's name for the session, without a line break
	Policy string // JSON that limits the session; empty: none
}

// A token is its fields, a dot, and their MAC. The fields are lines, of which the first is this version.
const (
	version = "1"
	fields  = 7
)

var encoding = base64.RawURLEncoding

// Issue gives a session its ID and its key, and returns its token and its secret.
func (s *Session) Issue(k *metapb.AccessKey) (token, secret string) {
	s.ID, s.Key = IDPrefix+rand.Text()[:16], k.Id
	lines := [fields]string{version, s.ID, s.Key, strconv.FormatInt(s.Ends, 10), strconv.FormatUint(s.Rule, 10), s.Label, s.Policy}
	text := encoding.EncodeToString([]byte(strings.Join(lines[:], "\n")))
	sum, secret := derive(k, text)
	return text + "." + sum, secret
}

// derive returns the MAC of a token's text, and its secret. Neither tells anything about the other. Both depend on when the key
// was made, so that a removed key does not bring its tokens back if an admin imports it again.
func derive(k *metapb.AccessKey, text string) (sum, secret string) {
	h, rest := hmac.New(sha256.New, []byte(k.Secret)), []byte(strconv.FormatInt(k.Made, 10)+" "+text)
	of := func(purpose string) string {
		h.Reset()
		h.Write([]byte(purpose))
		h.Write(rest)
		return encoding.EncodeToString(h.Sum(nil)[:30]) // 40 characters, as the secrets of AWS have
	}
	return of("dfs session token "), of("dfs session secret ")
}

// Parse reads a token. Nothing in the result can be believed before Secret has accepted the token.
func Parse(token string) (*Session, error) {
	text, _, _ := strings.Cut(token, ".")
	plain, err := encoding.DecodeString(text)
	lines := strings.SplitN(string(plain), "\n", fields)
	if err != nil || len(lines) != fields || lines[0] != version || len(lines[6]) > PolicyMax {
		return nil, ErrInvalid
	}
	ends, endsErr := strconv.ParseInt(lines[3], 10, 64)
	rule, ruleErr := strconv.ParseUint(lines[4], 10, 64)
	if endsErr != nil || ruleErr != nil {
		return nil, ErrInvalid
	}
	return &Session{ID: lines[1], Key: lines[2], Ends: ends, Rule: rule, Label: lines[5], Policy: lines[6]}, nil
}

// Secret returns the temporary secret of a token, if this key has issued it.
func Secret(k *metapb.AccessKey, token string) (string, error) {
	text, given, _ := strings.Cut(token, ".")
	sum, secret := derive(k, text)
	if !hmac.Equal([]byte(given), []byte(sum)) {
		return "", ErrInvalid
	}
	return secret, nil
}

// Check says whether a session still counts.
func (s *Session) Check(k *metapb.AccessKey, now time.Time) error {
	switch {
	case now.Unix() >= s.Ends:
		return ErrExpired
	case s.Ends > now.Add(Longest+clockSkew).Unix(): // whoever has the key's secret can make tokens without a gateway
		return ErrInvalid
	case s.Rule != 0 && !slices.ContainsFunc(k.Trust, func(r *metapb.TrustRule) bool { return r.Serial == s.Rule }):
		return ErrNoRule
	}
	return nil
}

package auth

import (
	"crypto/ecdh"
	"crypto/ed25519"
	"crypto/hpke"
)

// Envelope carries an authority from one master to another. Only the receiver can open it, whatever the connection is.
type Envelope struct{ key hpke.PrivateKey }

// envelopeUse separates these messages from other kinds that may be sealed one day.
const envelopeUse = "dfs authority"

// NewEnvelope returns an envelope for one authority.
func NewEnvelope() (*Envelope, error) {
	key, err := hpke.DHKEM(ecdh.X25519()).GenerateKey()
	return &Envelope{key: key}, err
}

// Address is what the sender needs to seal the envelope.
func (e *Envelope) Address() []byte { return e.key.PublicKey().Bytes() }

// Open returns the authority in the envelope.
func (e *Envelope) Open(sealed []byte) (*Authority, error) {
	b, err := hpke.Open(e.key, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(envelopeUse), sealed)
	if err != nil {
		return nil, err
	}
	return DecodeAuthority(b)
}

// Seal returns the authority with its private key, for the owner of an envelope.
func (a *Authority) Seal(address []byte) ([]byte, error) {
	to, err := hpke.DHKEM(ecdh.X25519()).NewPublicKey(address)
	if err != nil {
		return nil, err
	}
	b, err := a.Encode()
	if err != nil {
		return nil, err
	}
	return hpke.Seal(to, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(envelopeUse), b)
}

// SignAddress proves that the owner of the keys has made an envelope.
func (k *Keys) SignAddress(address []byte) []byte {
	key, ok := k.own.PrivateKey.(ed25519.PrivateKey)
	if !ok {
		return nil
	}
	return ed25519.Sign(key, append([]byte(envelopeUse), address...))
}

// SignedAddress reports whether the owner of a public key has made an envelope.
func SignedAddress(public ed25519.PublicKey, address, signature []byte) bool {
	return len(public) == ed25519.PublicKeySize && ed25519.Verify(public, append([]byte(envelopeUse), address...), signature)
}

package auth

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
)

// SealSecret encrypts the secret of an access key. So a backup of the metadata does not show it.
func (a *Authority) SealSecret(secret, id string) ([]byte, error) {
	c, err := a.secrets()
	if err != nil {
		return nil, err
	}
	return c.Seal(nil, nil, []byte(secret), []byte(id)), nil
}

// OpenSecret is the opposite of SealSecret.
func (a *Authority) OpenSecret(sealed []byte, id string) (string, error) {
	c, err := a.secrets()
	if err != nil {
		return "", err
	}
	secret, err := c.Open(nil, nil, sealed, []byte(id))
	return string(secret), err
}

func (a *Authority) secrets() (cipher.AEAD, error) {
	key, err := hkdf.Key(sha256.New, a.key.Seed(), nil, "dfs secrets", 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

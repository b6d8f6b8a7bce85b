package restic

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/json"
	"errors"
	"slices"
	"time"

	//lint:ignore SA1019 the format prescribes Poly1305-AES, which no other package has
	"golang.org/x/crypto/poly1305"
	"golang.org/x/crypto/scrypt"
)

// Sealed bytes are a nonce, the text in AES-256-CTR, and its Poly1305-AES.
const (
	nonceBytes = aes.BlockSize
	sealBytes  = nonceBytes + poly1305.TagSize
)

// secrets is the stored form of a key.
type secrets struct {
	MAC struct {
		K []byte `json:"k"`
		R []byte `json:"r"`
	} `json:"mac"`
	Encrypt []byte `json:"encrypt"`
}

const secretsBytes = 64

func splitSecrets(b []byte) (s secrets) {
	s.Encrypt, s.MAC.K, s.MAC.R = b[:32], b[32:48], b[48:]
	return s
}

type key struct {
	text, nonce cipher.Block
	r           []byte
}

func (s secrets) key() (*key, error) {
	if len(s.Encrypt) != 32 || len(s.MAC.K) != 16 || len(s.MAC.R) != 16 {
		return nil, errors.New("a key has a wrong length")
	}
	text, _ := aes.NewCipher(s.Encrypt)
	nonce, _ := aes.NewCipher(s.MAC.K)
	return &key{text, nonce, s.MAC.R}, nil
}

func (k *key) mac(nonce, text []byte) *poly1305.MAC {
	var once [32]byte
	copy(once[:], k.r)
	k.nonce.Encrypt(once[16:], nonce)
	mac := poly1305.New(&once)
	_, _ = mac.Write(text)
	return mac
}

// seal appends to out.
func (k *key) seal(out, plain []byte) []byte {
	nonce := random(nonceBytes)
	out = append(slices.Grow(out, len(plain)+sealBytes), nonce...)
	text := out[len(out) : len(out)+len(plain)]
	cipher.NewCTR(k.text, nonce).XORKeyStream(text, plain)
	return k.mac(nonce, text).Sum(out[:len(out)+len(plain)])
}

var errChecksum = errors.New("its checksum is wrong")

func (k *key) unseal(sealed []byte) ([]byte, error) {
	if len(sealed) < sealBytes {
		return nil, errChecksum
	}
	end := len(sealed) - poly1305.TagSize
	nonce, text := sealed[:nonceBytes], sealed[nonceBytes:end]
	if !k.mac(nonce, text).Verify(sealed[end:]) {
		return nil, errChecksum
	}
	plain := make([]byte, len(text))
	cipher.NewCTR(k.text, nonce).XORKeyStream(plain, text)
	return plain, nil
}

func random(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // it never fails
	return b
}

// keyFile has the key of the repository, sealed by one that comes from a password.
type keyFile struct {
	Created time.Time `json:"created"`
	User    string    `json:"username"`
	KDF     string    `json:"kdf"`
	N       int       `json:"N"`
	R       int       `json:"r"`
	P       int       `json:"p"`
	Salt    []byte    `json:"salt"`
	Data    []byte    `json:"data"`
}

// scryptCost is N of a new key file: it takes 32 MiB, and about a quarter of a second.
const scryptCost = 1 << 15

func (f *keyFile) derive(password string) (*key, error) {
	// Nothing authenticates these numbers. The bounds are 1 GiB, and about half a minute.
	if f.KDF != "scrypt" || min(f.N, f.R, f.P) < 1 || max(f.R, f.P) > 1<<8 || f.N > 1<<23/f.R || f.N*f.R > 1<<26/f.P {
		return nil, errors.New("its key derivation is unknown or too costly")
	}
	b, err := scrypt.Key([]byte(password), f.Salt, f.N, f.R, f.P, secretsBytes)
	if err != nil {
		return nil, err
	}
	return splitSecrets(b).key()
}

func newKeyFile(s secrets, password string, cost int) ([]byte, error) {
	f := keyFile{Created: time.Now(), User: program, KDF: "scrypt", N: cost, R: 8, P: 3, Salt: random(64)}
	outer, err := f.derive(password)
	if err != nil {
		return nil, err
	}
	plain, err := json.Marshal(s)
	if err != nil {
		return nil, err
	}
	f.Data = outer.seal(nil, plain)
	return json.Marshal(f)
}

func openKeyFile(data []byte, password string) (*key, error) {
	var f keyFile
	if err := json.Unmarshal(data, &f); err != nil {
		return nil, err
	}
	outer, err := f.derive(password)
	if err != nil {
		return nil, err
	}
	plain, err := outer.unseal(f.Data)
	if err != nil {
		return nil, ErrPassword
	}
	var s secrets
	if err := json.Unmarshal(plain, &s); err != nil {
		return nil, err
	}
	return s.key()
}

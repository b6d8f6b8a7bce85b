package auth

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"strconv"
	"strings"
	"time"

	"dfs"
)

// Every certificate is valid at this date, and programs assume that it is today.
var (
	today    = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	validity = [2]time.Time{time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)}
)

// Types of PEM blocks.
const (
	certificateBlock = "CERTIFICATE"
	keyBlock         = "PRIVATE KEY"
)

// Authority signs the certificates of a cluster. Each master has it.
type Authority struct {
	cert *x509.Certificate
	key  ed25519.PrivateKey
}

// NewAuthority makes an authority for a cluster.
func NewAuthority(cluster dfs.ClusterID) (*Authority, error) {
	public, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	spki, err := x509.MarshalPKIXPublicKey(public)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		// Two authorities of one cluster have different names. So each end of a connection finds the certificate that the
		// other one accepts.
		Subject: pkix.Name{CommonName: common(cluster), SerialNumber: idOf(spki)}, SerialNumber: serial(),
		NotBefore: validity[0], NotAfter: validity[1],
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	return &Authority{cert: cert, key: key}, err
}

func serial() *big.Int {
	b := make([]byte, 16)
	_, _ = rand.Read(b) // it never fails
	b[0] &= 0x7f        // a serial number is positive
	return new(big.Int).SetBytes(b)
}

// Cluster returns the cluster of the authority; 0 if its name is not one of dfs.
func (a *Authority) Cluster() dfs.ClusterID {
	text, _, _ := strings.Cut(a.cert.Subject.CommonName, ".")
	n, _ := strconv.ParseUint(text, 16, 64)
	return dfs.ClusterID(n)
}

// Admin makes the keys of an admin.
func (a *Authority) Admin() (*Keys, error) {
	return a.Issue(Identity{ID: serial().Uint64(), Role: Admin, Cluster: a.Cluster()})
}

// Issue makes a private key and its certificate.
func (a *Authority) Issue(i Identity) (*Keys, error) {
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	public, _ := key.Public().(ed25519.PublicKey)
	certificate, err := a.Sign(public, i)
	if err != nil {
		return nil, err
	}
	return NewKeys(key, certificate, a.Certificate())
}

// ID identifies the authority.
func (a *Authority) ID() string { return authorityID(a.cert) }

// Certificate returns the authority's own certificate.
func (a *Authority) Certificate() []byte { return a.cert.Raw }

// Sign makes a certificate for the owner of a public key.
func (a *Authority) Sign(public ed25519.PublicKey, i Identity) ([]byte, error) {
	if len(public) != ed25519.PublicKeySize {
		return nil, fmt.Errorf("a public key of %d bytes: want %d", len(public), ed25519.PublicKeySize)
	}
	template := &x509.Certificate{
		Subject: i.subject(), SerialNumber: serial(),
		NotBefore: validity[0], NotAfter: validity[1],
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
		DNSNames: []string{i.String()}, URIs: i.rights(),
	}
	switch i.Role {
	case Master, Chunk:
		template.DNSNames = append(template.DNSNames, common(i.Cluster))
	case Mount, Admin: // a mount of root on a machine of a master uses the admin's
		template.DNSNames = append(template.DNSNames, "mount."+common(i.Cluster))
	}
	return x509.CreateCertificate(rand.Reader, template, a.cert, public, a.key)
}

// GossipKey returns the key with which daemons encrypt gossip. It does not reveal the authority's private key.
func (a *Authority) GossipKey() ([]byte, error) {
	return hkdf.Key(sha256.New, a.key.Seed(), nil, "dfs gossip", 32)
}

// Encode returns the authority with its private key, as PEM.
func (a *Authority) Encode() ([]byte, error) { return encodePEM(a.key, a.cert.Raw) }

// DecodeAuthority reads what Encode has written.
func DecodeAuthority(b []byte) (*Authority, error) {
	key, certs, err := decodePEM(b)
	if err != nil {
		return nil, err
	}
	if len(certs) != 1 || !certs[0].IsCA {
		return nil, errors.New("this is not the key of an authority")
	}
	return &Authority{cert: certs[0], key: key}, owns(key, certs[0])
}

// owns checks that a private key belongs to a certificate.
func owns(key ed25519.PrivateKey, c *x509.Certificate) error {
	public, ok := c.PublicKey.(ed25519.PublicKey)
	if !ok || !public.Equal(key.Public()) {
		return errors.New("the key belongs to another certificate")
	}
	return nil
}

func encodePEM(key ed25519.PrivateKey, certs ...[]byte) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	b := pem.EncodeToMemory(&pem.Block{Type: keyBlock, Bytes: der})
	for _, c := range certs {
		b = append(b, pem.EncodeToMemory(&pem.Block{Type: certificateBlock, Bytes: c})...)
	}
	return b, nil
}

func decodePEM(b []byte) (key ed25519.PrivateKey, certs []*x509.Certificate, err error) {
	key, certs, rest, err := nextPEM(b)
	if err == nil && len(rest) > 0 {
		err = errors.New("it has more than one private key")
	}
	return key, certs, err
}

// nextPEM reads a private key with the certificates behind it. rest begins at the next private key.
func nextPEM(b []byte) (key ed25519.PrivateKey, certs []*x509.Certificate, rest []byte, err error) {
	for {
		block, after := pem.Decode(b)
		if block == nil {
			b = nil
			break
		}
		if block.Type == keyBlock && key != nil {
			break
		}
		b = after
		switch block.Type {
		case keyBlock:
			k, err := x509.ParsePKCS8PrivateKey(block.Bytes)
			if err != nil {
				return nil, nil, nil, fmt.Errorf("private key: %w", err)
			}
			if key, _ = k.(ed25519.PrivateKey); key == nil {
				return nil, nil, nil, fmt.Errorf("private key: want one of Ed25519, not a %T", k)
			}
		case certificateBlock:
			c, err := x509.ParseCertificate(block.Bytes)
			if err == nil && c.IsCA {
				err = c.CheckSignatureFrom(c) // nothing else notices damage in the certificate of an authority
			}
			if err != nil {
				return nil, nil, nil, fmt.Errorf("certificate: %w", err)
			}
			certs = append(certs, c)
		default:
			return nil, nil, nil, fmt.Errorf("a %.32q does not belong here", block.Type)
		}
	}
	if key == nil || len(certs) == 0 {
		return nil, nil, nil, errors.New("want a private key and a certificate, as PEM")
	}
	return key, certs, b, nil
}

// hashLen is how much of an authority's hash a token has.
const hashLen = 16

// hashOf identifies an authority by its public key.
func hashOf(c *x509.Certificate) (h [hashLen]byte) {
	sum := sha256.Sum256(c.RawSubjectPublicKeyInfo)
	copy(h[:], sum[:])
	return h
}

// idOf returns the same for people and settings, in hex.
func idOf(spki []byte) string {
	sum := sha256.Sum256(spki)
	return hex.EncodeToString(sum[:hashLen])
}

func authorityID(c *x509.Certificate) string { return idOf(c.RawSubjectPublicKeyInfo) }

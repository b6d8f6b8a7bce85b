// Package receiver is the address of a webhook, as the admin's tool sends it, the masters store it, and gateways use it.
package receiver

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"unicode"
)

// Address says where and how a gateway posts.
type Address struct {
	URL    string
	Token  string // empty: none
	CACert []byte // PEM; empty: the roots of the machine
}

// Secret returns the URL and the token as one text, which the masters seal. A URL can have a password too.
func (a Address) Secret() string { return a.URL + "\n" + a.Token }

// FromSecret is the opposite of Secret.
func FromSecret(secret string, caCert []byte) Address {
	address, token, _ := strings.Cut(secret, "\n")
	return Address{address, token, caCert}
}

// Check says what is wrong with an address. The error has no part of it.
func (a Address) Check() error {
	u, err := url.Parse(a.URL)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || strings.ContainsFunc(a.URL, unicode.IsSpace) {
		return errors.New("the receiver needs a URL such as https://hooks.example.org/s3")
	}
	if port, err := strconv.ParseUint(u.Port(), 10, 16); u.Port() != "" && (err != nil || port == 0) {
		return errors.New("the port of the URL must be between 1 and 65535")
	}
	switch {
	case strings.ContainsFunc(a.Token, func(c rune) bool { return c < ' ' || c > '~' }):
		return errors.New("the token must be one line of ASCII, because it goes into a header")
	case len(a.CACert) > 0 && u.Scheme != "https":
		return errors.New("a CA certificate needs a URL with https")
	case len(a.CACert) > 0 && a.Roots() == nil:
		return errors.New("the CA file has no certificate in PEM form")
	}
	return nil
}

// Shown returns the URL without user, password and query, for lists and logs.
func (a Address) Shown() string {
	u, err := url.Parse(a.URL)
	if err != nil {
		return ""
	}
	return (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String()
}

// Authorization returns the value of that header. As with MinIO, a token of several words names its own scheme.
func (a Address) Authorization() string {
	if a.Token == "" || strings.Contains(a.Token, " ") {
		return a.Token
	}
	return "Bearer " + a.Token
}

// Roots returns the certificates of CACert; nil if it has none.
func (a Address) Roots() *x509.CertPool {
	if pool := x509.NewCertPool(); pool.AppendCertsFromPEM(a.CACert) {
		return pool
	}
	return nil
}

var (
	nameForm    = regexp.MustCompile(`^\w[\w.-]*$`)
	bucketsForm = regexp.MustCompile(`^[a-z0-9.*-]+$`)
)

// CheckNames says what is wrong with the name of a webhook, or with those of its buckets, in which a star stands for any text.
func CheckNames(name string, buckets []string) error {
	if !nameForm.MatchString(name) || len(name) > 64 {
		return fmt.Errorf("%.80q: the name of a webhook has 1 to 64 letters of ASCII, digits and _.-", name)
	}
	if len(buckets) == 0 {
		return errors.New("name the buckets that may use the webhook, such as --bucket photos, or --bucket '*' for all")
	}
	for _, b := range buckets {
		if !bucketsForm.MatchString(b) || len(b) > 63 {
			return fmt.Errorf("%.80q is no name of a bucket: want lower-case letters, digits, dots and hyphens, or '*' in quotes for any text", b)
		}
	}
	return nil
}

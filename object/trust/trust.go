// Package trust says what a trust rule of an access key may be, and which OpenID Connect tokens it covers. It is pure.
package trust

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Kubernetes is the issuer that stands for the cluster in which a gateway runs, whatever URL its tokens name.
const Kubernetes = "kubernetes"

// textMax bounds an issuer, an audience and a subject.
const textMax = 512

// RolePrefix and the id of a key are the ARN by which clients ask for its temporary credentials.
const RolePrefix = "arn:aws:iam::0:role/"

// Check refuses a rule that would trust strangers, or that no token could match.
func Check(issuer, audience, subject string) error {
	for _, text := range []string{issuer, audience, subject} {
		if text == "" || len(text) > textMax || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
			return fmt.Errorf("a rule needs an issuer, an audience and a subject, each of 1 to %d printable characters", textMax)
		}
	}
	switch {
	case issuer != Kubernetes && (!IsSafeURL(issuer) || strings.ContainsAny(issuer, "?#")):
		return fmt.Errorf("the issuer %q: want %s, or the URL in the claim iss of its tokens, such as https://id.example.org; http:// works only on loopback", issuer, Kubernetes)
	case strings.Contains(audience, "*"):
		return errors.New("an audience has no star: give the one in the claim aud of the tokens")
	case subject == "*":
		return errors.New("the subject * would let in everybody who has an account with the issuer: give its beginning too, such as system:serviceaccount:etl:*")
	case strings.Contains(strings.TrimSuffix(subject, "*"), "*"):
		return errors.New("a subject can have a star only at its end: add one rule for each beginning")
	}
	return nil
}

// IsSafeURL reports whether nobody on the network can change what comes from a URL.
func IsSafeURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.User != nil {
		return false
	}
	addr, _ := netip.ParseAddr(u.Hostname()) // a name gives the zero value
	return u.Scheme == "https" || u.Scheme == "http" && (addr.IsLoopback() || u.Hostname() == "localhost")
}

// IsKubernetes reports whether an issuer is the API server of the gateway's own cluster. The URLs are those that most clusters
// put into their tokens.
func IsKubernetes(issuer string) bool {
	return slices.Contains([]string{Kubernetes, "https://kubernetes.default.svc", "https://kubernetes.default.svc.cluster.local"}, strings.TrimSuffix(issuer, "/"))
}

// SameIssuer compares two URLs. Some issuers end theirs with a slash, which people leave out.
func SameIssuer(a, b string) bool { return strings.TrimSuffix(a, "/") == strings.TrimSuffix(b, "/") }

// Covers reports whether the subject of a rule stands for that of a token.
func Covers(pattern, subject string) bool {
	prefix, open := strings.CutSuffix(pattern, "*")
	return subject == pattern || open && strings.HasPrefix(subject, prefix)
}

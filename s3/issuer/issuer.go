// Package issuer checks OpenID Connect tokens against the trust rules of an access key. The library go-oidc checks signatures and
// claims. This package gets the public keys, only from the issuers that an admin has named: nothing in a token leads to a request.
//
// It starts no goroutine. The request that needs public keys fetches them, and each issuer has its own queue.
package issuer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/coreos/go-oidc/v3/oidc"

	"dfs/object/trust"
	"dfs/proto/metapb"
)

// Why a token is refused. Verify wraps one of these.
var (
	ErrInvalid     = errors.New("the web identity token is not valid")
	ErrExpired     = errors.New("the web identity token has expired")
	ErrUntrusted   = errors.New("no trust rule of this role covers the token")
	ErrUnreachable = errors.New("the gateway cannot get the public keys of the issuer")
)

// algorithms are all that have public keys.
var algorithms = []string{oidc.RS256, oidc.RS384, oidc.RS512, oidc.ES256, oidc.ES384, oidc.ES512, oidc.PS256, oidc.PS384, oidc.PS512, oidc.EdDSA}

// sourcesMax bounds the issuers whose keys are kept. Only admins add issuers.
const sourcesMax = 1024

// Config says how a Verifier reaches issuers.
type Config struct {
	Kubernetes Kubernetes
	Logger     *slog.Logger

	dial dialer // nil: the network
}

// Verifier keeps the public keys of issuers.
type Verifier struct {
	cfg Config

	mu sync.Mutex
	// +checklocks:mu
	sources map[origin]*source
}

// New returns a Verifier that knows no keys yet.
func New(cfg Config) *Verifier { return &Verifier{cfg: cfg, sources: map[origin]*source{}} }

// Identity is the caller that a token proves.
type Identity struct {
	Issuer, Subject string
	Rule            *metapb.TrustRule // that covers it
}

// Verify returns who has a token, if one of the rules covers it.
func (v *Verifier) Verify(ctx context.Context, token string, rules []*metapb.TrustRule) (Identity, error) {
	// The unproved claims only choose among the rules.
	claimed, err := oidc.NewVerifier("", nil, &oidc.Config{
		InsecureSkipSignatureCheck: true, SkipIssuerCheck: true, SkipClientIDCheck: true, SkipExpiryCheck: true, SupportedSigningAlgs: algorithms,
	}).Verify(ctx, token)
	if err != nil {
		return Identity{}, fmt.Errorf("%w: want a signed JWT: %.200s", ErrInvalid, err)
	}
	err = fmt.Errorf("%w, which has the issuer %.200q, the audience %.200q and the subject %.200q: see 'dfs s3 key trust'",
		ErrUntrusted, claimed.Issuer, claimed.Audience[:min(len(claimed.Audience), 4)], claimed.Subject)
	for _, rule := range rules {
		fits := rule.Issuer == trust.Kubernetes || trust.SameIssuer(rule.Issuer, claimed.Issuer)
		if !fits || !slices.Contains(claimed.Audience, rule.Audience) || !trust.Covers(rule.Subject, claimed.Subject) {
			continue
		}
		switch refusal := v.sourceOf(rule).verify(ctx, token, claimed.Issuer, rule.Audience); {
		case refusal == nil:
			return Identity{Issuer: claimed.Issuer, Subject: claimed.Subject, Rule: rule}, nil
		case refusal != ErrUntrusted:
			err = refusal
		}
	}
	return Identity{}, err
}

func (v *Verifier) sourceOf(rule *metapb.TrustRule) *source {
	v.mu.Lock()
	defer v.mu.Unlock()
	from := origin{issuer: rule.Issuer, ca: rule.Ca, jwks: rule.Jwks}
	if v.sources[from] == nil {
		if len(v.sources) >= sourcesMax {
			clear(v.sources)
		}
		v.sources[from] = newSource(&v.cfg, from)
	}
	return v.sources[from]
}

package issuer

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"

	"dfs/internal/wait"
	"dfs/object/trust"
)

const (
	keysFresh = 5 * time.Minute // a key that the issuer has withdrawn counts for so long
	keysStale = 24 * time.Hour  // while the issuer does not answer, its last keys count for so long

	fetchTimeout = 5 * time.Second
	fetchPause   = time.Second      // between two fetches, so that bad tokens cannot flood the issuer
	failurePause = 30 * time.Second // after a failure, for requests that stale keys can serve
	waitingMax   = 64               // requests that wait for one issuer. They must not take all slots of the gateway
)

// source is the public keys of one issuer.
type source struct {
	cfg     *Config
	from    origin
	last    atomic.Pointer[keys]
	turn    chan struct{} // full while a request fetches
	waiting atomic.Int32
}

// keys is what the fetches have brought so far. It never changes.
type keys struct {
	issuer     string // as its tokens name it
	set        *oidc.StaticKeySet
	got, tried time.Time // the end of the last fetch that succeeded, and of the last one
	err        error     // of the last one
}

func (k *keys) usable() bool { return k.set != nil && time.Since(k.got) < keysStale }

func newSource(cfg *Config, from origin) *source {
	s := &source{cfg: cfg, from: from, turn: make(chan struct{}, 1)}
	s.last.Store(&keys{})
	return s
}

// verify checks a token that claims to be from an issuer. It returns ErrUntrusted itself if that is not this one.
func (s *source) verify(ctx context.Context, token, issuer, audience string) error {
	began, k := time.Now(), s.last.Load()
	due := began.Sub(k.got) >= keysFresh && began.Sub(k.tried) >= failurePause && s.waiting.Load() == 0
	if !k.usable() || due {
		k = s.refresh(ctx, began)
	}
	if k.usable() && !trust.SameIssuer(k.issuer, issuer) {
		return ErrUntrusted
	}
	signed := func() bool {
		if !k.usable() {
			return false
		}
		_, err := k.set.VerifySignature(ctx, token)
		return err == nil
	}
	if k.usable() && !signed() && s.from.jwks == "" { // the issuer may have a new key
		k = s.refresh(ctx, began)
	}
	switch {
	case signed():
	case k.err != nil:
		return fmt.Errorf("%w %s: %.300s", ErrUnreachable, s.from.issuer, k.err)
	default:
		return fmt.Errorf("%w: no public key of %s has signed it", ErrInvalid, s.from.issuer)
	}
	_, err := oidc.NewVerifier(issuer, k.set, &oidc.Config{ClientID: audience, SupportedSigningAlgs: algorithms}).Verify(ctx, token)
	if expired, is := errors.AsType[*oidc.TokenExpiredError](err); is {
		return fmt.Errorf("%w at %s", ErrExpired, expired.Expiry.UTC().Format(time.RFC3339))
	} else if err != nil {
		return fmt.Errorf("%w: %.300s", ErrInvalid, err)
	}
	return nil
}

// refresh returns the outcome of a fetch that has ended since a time. All requests that wait share one fetch.
func (s *source) refresh(ctx context.Context, since time.Time) *keys {
	without := func(err error) *keys {
		k := *s.last.Load()
		k.err = err
		return &k
	}
	defer s.waiting.Add(-1)
	if s.waiting.Add(1) > waitingMax {
		return without(errors.New("too many requests wait for it"))
	}
	s.turn <- struct{}{} // its holder returns within fetchPause and fetchTimeout
	defer func() { <-s.turn }()
	k := *s.last.Load()
	if !k.tried.Before(since) {
		return &k
	}
	if pause := fetchPause - time.Since(k.tried); pause > 0 && !wait.For(ctx, pause) {
		return without(ctx.Err())
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	issuer, set, err := s.cfg.fetch(ctx, s.from)
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("it has not answered within %v", fetchTimeout)
	}
	if err != nil && k.err == nil {
		s.cfg.Logger.Warn("cannot get the public keys of an issuer", "issuer", s.from.issuer, "err", err, "has_older_keys", k.usable())
	}
	if k.tried, k.err = time.Now(), err; err == nil {
		k.issuer, k.set, k.got = issuer, set, k.tried
	}
	s.last.Store(&k)
	return &k
}

package rpc

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"dfs"
	"dfs/auth"
	"dfs/internal/wait"
)

// Keeper keeps the certificates of a running program in line with its cluster: the program gets one when the cluster has
// them, and another one when a new authority replaces the old one.
type Keeper struct {
	Ring    *auth.Ring
	Map     func() *dfs.ClusterMap // the newest; nil before the first
	Changed wait.Kick              // wakes Run when there is another map
	// Join gets keys that an authority has signed. It returns nil if no master signs yet.
	Join func(ctx context.Context, authority string) (*auth.Keys, error)
	Save func() error // keeps the ring for the next start
	// Ended closes the connections of callers whose authority has ended; nil: the program has no callers.
	Ended  func()
	Logger *slog.Logger
}

// Times of a Keeper.
const (
	keepTimeout = 10 * time.Second
	keepRetry   = time.Second
	keepLook    = time.Minute // without another map
	keepQuiet   = 10          // tries before the log says so: the masters need a moment
)

// errNoneYet says that the masters sign no certificates yet.
var errNoneYet = errors.New("the masters sign no certificates yet")

// Run follows the maps until ctx ends.
func (k *Keeper) Run(ctx context.Context) {
	tries := 0
	for next := time.Duration(0); k.Changed.Wait(ctx, next); {
		err := k.follow(ctx, k.Map())
		if next = keepLook; err == nil || ctx.Err() != nil {
			tries = 0
			continue
		}
		next = keepRetry
		if tries++; tries >= keepQuiet && k.Map().Security().Tokens {
			if next = keepLook; tries == keepQuiet {
				k.Logger.Warn("this program has no certificate: start it once with a token of 'dfs auth token'")
			}
		} else if tries == keepQuiet {
			k.Logger.Warn("no certificate of the cluster's authority yet; trying again", "err", err)
		}
	}
}

// follow brings the ring in line with a map.
func (k *Keeper) follow(ctx context.Context, m *dfs.ClusterMap) error {
	s := m.Security()
	if s.Newest() == "" {
		return nil
	}
	if !k.Ring.Trusts(s.Newest()) {
		ctx, cancel := context.WithTimeout(ctx, keepTimeout)
		defer cancel()
		keys, err := k.Join(ctx, s.Newest())
		if err != nil {
			return err
		}
		if keys == nil || keys.AuthorityID() != s.Newest() {
			return errNoneYet
		}
		k.Ring.Add(keys)
		if err := k.Save(); err != nil {
			return err
		}
		k.Logger.Info("this program has a certificate of the cluster's authority", "authority", s.Newest())
	}
	if !k.Ring.Retain(m.Cluster, s) {
		return nil
	}
	if k.Ended != nil {
		k.Ended()
	}
	return k.Save()
}

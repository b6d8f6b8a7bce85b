package client

import (
	"context"

	"dfs/internal/protocol/allowance"
)

// This file has the places where calls wait for rate limits. Each is one where a call could also wait for a lease, so no recall
// needs it. See docs/internals/rates.md.

// Rates returns the client's shares of rate limits. It is for package fuse and for gateways.
func (fs *FS) Rates() *allowance.Meter { return &fs.life.Rates }

// awaitOperation waits until the earlier operations are paid for. Package fuse does so itself, once for each request. If ctx
// ends meanwhile, the call fails at its next wait.
func (fs *FS) awaitOperation(ctx context.Context) {
	if account := fs.life.Rates.Own(); account != nil && !fs.kernel.Present() {
		_ = account.Take(ctx, allowance.Operations, 0, nil)
	}
}

// awaitWrite waits for the turn of a write, and counts its bytes. It comes before in.writing, for which a call waits only until
// its timeout. begins is WriteOptions.Begins.
//
// Between two parts of one system call the client keeps the lease, so that no other client sees half of it. A recall then ends
// the wait, and the next call pays for the rest of this one.
func (in *inode) awaitWrite(ctx context.Context, n int, begins bool) error {
	account, l := in.fs.life.Rates.Own(), in.fs.leases
	if account == nil {
		return nil
	}
	if begins {
		l.EndParts(nil, in.ino)
	}
	giveWay := func() (bool, <-chan struct{}) { return l.DelayPart(in.ino) }
	if err := account.Take(ctx, allowance.Operations, 0, giveWay); err != nil { // the write may ask the leader for a lease
		return err
	}
	return account.Take(ctx, allowance.Write, n, giveWay)
}

package session

import (
	"context"
	"errors"
	"slices"

	"dfs"
	"dfs/internal/activity"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// idRange is the numbers from from up to to, without to.
type idRange struct{ from, to uint64 }

// TakeIno takes an unused inode number, and waits for one if needed.
func (k *Link) TakeIno(ctx context.Context, s *Session) (dfs.Ino, error) {
	for {
		s.mu.Lock()
		if ino, ok := k.tryInoLocked(s); ok {
			s.mu.Unlock()
			return ino, nil
		}
		granted := s.granted
		s.mu.Unlock()
		if err := k.AwaitInos(ctx, s, granted); err != nil {
			return 0, err
		}
	}
}

// AwaitInos waits until a request for inode numbers has ended. It fails if another one would not help.
func (k *Link) AwaitInos(ctx context.Context, s *Session, granted <-chan struct{}) error {
	select {
	case <-granted:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if k.Current.Load() != s {
		return ErrExpired
	}
	if k.life.Ctx.Err() != nil {
		return rpc.ErrClosed
	}
	return k.Revocation()
}

// Announce ends the session's promise to change nothing in memory, by a request for inode numbers (package nonce).
// A new leader answers reads without waiting for the sessions that have not done so.
//
// It comes before the client's first change, and before a file is open for writing: the client does not see stores in a mapping.
func (k *Link) Announce(ctx context.Context) error {
	if !k.Current.Load().Reader.Load() || k.ReadOnly {
		return nil
	}
	defer k.life.Activity.Wait(ctx, activity.Leader).End()
	ctx, cancel := k.life.Bound(ctx)
	defer cancel()
	for {
		s := k.Current.Load()
		s.mu.Lock()
		if !s.Reader.Load() {
			s.mu.Unlock()
			return nil
		}
		k.grantLocked(s)
		granted := s.granted
		s.mu.Unlock()
		if err := k.AwaitInos(ctx, s, granted); err != nil && !errors.Is(err, ErrExpired) {
			return err
		}
	}
}

// tryInoLocked takes an unused inode number if there is one. It requests more in time.
//
// +checklocks:s.mu
func (k *Link) tryInoLocked(s *Session) (dfs.Ino, bool) {
	left := uint64(0)
	for _, r := range s.inodes {
		left += r.to - r.from
	}
	if left <= s.inodeLow {
		k.grantLocked(s)
	}
	if left == 0 {
		return 0, false
	}
	ino := s.inodes[0].from
	if s.inodes[0].from++; s.inodes[0].from == s.inodes[0].to {
		s.inodes = slices.Delete(s.inodes, 0, 1)
	}
	return dfs.Ino(ino), true
}

// TryIno is tryInoLocked for callers without the lock.
func (k *Link) TryIno(s *Session) (dfs.Ino, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return k.tryInoLocked(s)
}

// AwaitedInos returns the end of the request for inode numbers, if the session has none left; else nil.
func (s *Session) AwaitedInos() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.inodes) > 0 || !s.granting {
		return nil
	}
	return s.granted
}

// grantLocked requests more inode numbers in the background.
//
// +checklocks:s.mu
func (k *Link) grantLocked(s *Session) {
	if s.granting {
		return
	}
	s.granting = true
	s.Writes.Store(true)
	done := make(chan struct{})
	s.granted = done
	k.life.Tasks.Go(func() {
		defer close(done)
		r, err := k.grant(k.life.Ctx, s, &metapb.GrantIDs{Inodes: true})
		if errors.Is(err, ErrExpired) {
			_, _ = k.Renew(k.life.Ctx, s) // a caller that waits for a number takes it from the next session
		} else if err != nil && k.life.Ctx.Err() == nil {
			k.life.Logger.Warn("cannot get inode numbers", "err", err)
			k.life.Sleep(BeatPause)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.granting = false
		if err == nil {
			s.Reader.Store(false)
			s.inodes = append(s.inodes, r)
			s.inodeLow = (r.to - r.from) / inodesShare
		}
	})
}

func (k *Link) grant(ctx context.Context, s *Session, g *metapb.GrantIDs) (idRange, error) {
	all, err := k.Mutate(ctx, s, &metapb.Mutation{Op: &metapb.Mutation_GrantIds{GrantIds: g}})
	if err != nil {
		return idRange{}, err
	}
	reply := all.Replies[0]
	r := reply.Inodes
	if g.Chunks {
		r = reply.Chunks
	}
	if err := rpc.Errno(reply.Errno); err != nil {
		return idRange{}, err
	}
	if r == nil || r.From >= r.To {
		return idRange{}, errors.New("the master granted no numbers")
	}
	return idRange{r.From, r.To}, nil
}

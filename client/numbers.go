package client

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

// takeIno takes an unused inode number, and waits for one if needed.
func (fs *FS) takeIno(ctx context.Context, s *session) (dfs.Ino, error) {
	for {
		s.mu.Lock()
		if ino, ok := fs.tryInoLocked(s); ok {
			s.mu.Unlock()
			return ino, nil
		}
		granted := s.granted
		s.mu.Unlock()
		if err := s.awaitGrant(ctx, fs, granted); err != nil {
			return 0, err
		}
	}
}

// awaitGrant waits until a request for inode numbers has ended. It fails if another one would not help.
func (s *session) awaitGrant(ctx context.Context, fs *FS, granted <-chan struct{}) error {
	select {
	case <-granted:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if fs.session.Load() != s {
		return errExpired
	}
	if fs.ctx.Err() != nil {
		return rpc.ErrClosed
	}
	return fs.revocation()
}

// announce ends the session's promise to change nothing in memory, by a request for inode numbers (package nonce).
// A new leader answers reads without waiting for the sessions that have not done so.
//
// It comes before the client's first change, and before a file is open for writing: the client does not see stores in a mapping.
func announce(ctx context.Context, fs *FS) error {
	if !fs.session.Load().reader.Load() || fs.cfg.Restrict&dfs.ReadOnly != 0 {
		return nil
	}
	defer fs.activity.Wait(ctx, activity.Leader).End()
	ctx, cancel := fs.bound(ctx)
	defer cancel()
	for {
		s := fs.session.Load()
		s.mu.Lock()
		if !s.reader.Load() {
			s.mu.Unlock()
			return nil
		}
		fs.grantLocked(s)
		granted := s.granted
		s.mu.Unlock()
		if err := s.awaitGrant(ctx, fs, granted); err != nil && !errors.Is(err, errExpired) {
			return err
		}
	}
}

// tryInoLocked takes an unused inode number if there is one. It requests more in time.
//
// +checklocks:s.mu
func (fs *FS) tryInoLocked(s *session) (dfs.Ino, bool) {
	left := uint64(0)
	for _, r := range s.inodes {
		left += r.to - r.from
	}
	if left <= s.inodeLow {
		fs.grantLocked(s)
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

// tryIno is tryInoLocked for callers without the lock.
func (fs *FS) tryIno(s *session) (dfs.Ino, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return fs.tryInoLocked(s)
}

// awaitedInos returns the end of the request for inode numbers, if the session has none left; else nil.
func (s *session) awaitedInos() <-chan struct{} {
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
func (fs *FS) grantLocked(s *session) {
	if s.granting {
		return
	}
	s.granting = true
	s.writes.Store(true)
	done := make(chan struct{})
	s.granted = done
	fs.wg.Go(func() {
		defer close(done)
		r, err := fs.grant(fs.ctx, s, &metapb.GrantIDs{Inodes: true})
		if errors.Is(err, errExpired) {
			_, _ = fs.renew(fs.ctx, s) // a caller that waits for a number takes it from the next session
		} else if err != nil && fs.ctx.Err() == nil {
			fs.cfg.Logger.Warn("cannot get inode numbers", "err", err)
			fs.sleep(beatPause)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.granting = false
		if err == nil {
			s.reader.Store(false)
			s.inodes = append(s.inodes, r)
			s.inodeLow = (r.to - r.from) / inodesShare
		}
	})
}

func (fs *FS) grant(ctx context.Context, s *session, g *metapb.GrantIDs) (idRange, error) {
	all, err := fs.mutate(ctx, s, &metapb.Mutation{Op: &metapb.Mutation_GrantIds{GrantIds: g}})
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

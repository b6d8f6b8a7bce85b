package cluster

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"dfs"
)

// A program gives up a request for a lock just when the leader grants it. The program must not have the lock,
// because it would never unlock.
func TestLockOfACancelledRequestIsNotKept(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{Masters: 1, ChunkServers: 3})
	a, b := user{t, "A", c.Client()}, user{t, "B", c.Client()}
	f := a.file(dfs.RootIno, "x")
	g := b.open(b.find(dfs.RootIno, "x"), oRDWR)
	lock := func(owner uint64, typ dfs.LockType) dfs.Lock {
		return dfs.Lock{Kind: dfs.LockBytes, Type: typ, Owner: owner, Start: 10, End: 19}
	}
	rng := rand.New(rand.NewPCG(1, 2))
	kept := dfs.Lock{Kind: dfs.LockBytes, Type: dfs.LockAlone, Owner: 3, End: 5}
	b.ok("another lock", g.SetLock(t.Context(), kept, false)) // so that A must ask the leader
	given := 0
	for round := range 100 {
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(rng.IntN(1000))*time.Microsecond)
		err := f.SetLock(ctx, lock(1, dfs.LockAlone), false)
		cancel()
		if err == nil {
			a.ok("unlock", f.SetLock(t.Context(), lock(1, dfs.Unlocked), false))
			continue
		}
		given++
		// The leader may still work on the abandoned request, and the client undoes it then.
		c.Eventually("the lock to be free", func() error { return g.SetLock(t.Context(), lock(2, dfs.LockAlone), false) })
		b.ok("unlock", g.SetLock(t.Context(), lock(2, dfs.Unlocked), false))
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("round %d: %v", round, err)
		}
	}
	if given == 0 {
		t.Error("no request was given up")
	}
	t.Logf("%d of 100 were given up", given)
}

// A request for a lock fails because the masters are away for too long. They may have granted the lock. The
// program must not have it, because it would never unlock.
func TestLockWhoseAnswerWasLostIsNotKept(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{Masters: 1, ChunkServers: 3})
	w := &Wire{}
	fs, err := c.dial(w, time.Second)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = fs.Close() })
	a, b := user{t, "A", fs}, user{t, "B", c.Client()}
	f := a.file(dfs.RootIno, "x")
	g := b.open(b.find(dfs.RootIno, "x"), oRDWR)
	lock := func(owner uint64, typ dfs.LockType) dfs.Lock {
		return dfs.Lock{Kind: dfs.LockBytes, Type: typ, Owner: owner, Start: 10, End: 19}
	}
	kept := dfs.Lock{Kind: dfs.LockBytes, Type: dfs.LockAlone, Owner: 3, End: 5}
	b.ok("another lock", g.SetLock(t.Context(), kept, false)) // so that A must ask the leader
	rng := rand.New(rand.NewPCG(1, 2))
	for range 10 {
		locked := make(chan error, 1)
		go func() { locked <- f.SetLock(t.Context(), lock(1, dfs.LockAlone), false) }()
		time.Sleep(time.Duration(rng.IntN(1000)) * time.Microsecond)
		w.cut(true)
		err := <-locked
		w.mend()
		if err == nil {
			a.ok("unlock", f.SetLock(t.Context(), lock(1, dfs.Unlocked), false))
		}
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second) // less than the session lives
		b.ok("lock", g.SetLock(ctx, lock(2, dfs.LockAlone), true))
		cancel()
		b.ok("unlock", g.SetLock(t.Context(), lock(2, dfs.Unlocked), false))
	}
}

// The signal that kills a program also interrupts the close(2) of its files. After the program's end its locks
// are free at once, as on a local disk.
func TestLocksOfAKilledProgramAreFreeAtItsEnd(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{Masters: 1, ChunkServers: 3})
	a, b := user{t, "A", c.Client()}, user{t, "B", c.Client()}
	a.file(dfs.RootIno, "x")
	g := b.open(b.find(dfs.RootIno, "x"), oRDWR)
	killed, kill := context.WithCancel(t.Context())
	kill()
	for _, lock := range []dfs.Lock{
		{Kind: dfs.LockFile, Type: dfs.LockAlone, Owner: 1, End: dfs.LockEnd},
		{Kind: dfs.LockBytes, Type: dfs.LockAlone, Owner: 1, Start: 10, End: 19},
	} {
		f := a.open(a.find(dfs.RootIno, "x"), oRDWR)
		a.ok("lock", f.SetLock(t.Context(), lock, false))
		theirs := lock
		theirs.Owner = 2
		if err := g.SetLock(t.Context(), theirs, false); !errors.Is(err, dfs.EAGAIN) {
			t.Fatalf("beside a lock: %v", err)
		}
		a.ok("close", f.CloseLocks(killed, 1))
		time.AfterFunc(50*time.Millisecond, f.Release) // the kernel reports the last close a moment later
		b.ok("lock", g.SetLock(t.Context(), theirs, false))
		theirs.Type = dfs.Unlocked
		b.ok("unlock", g.SetLock(t.Context(), theirs, false))
	}
}

// Each child of a program closes the descriptors that it has inherited. So a program that starts many seems to be closing
// its locked file all the time.
func TestClosesOfALockedFileHoldNobodyUp(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{Masters: 1, ChunkServers: 3})
	a, b := user{t, "A", c.Client()}, user{t, "B", c.Client()}
	f := a.file(dfs.RootIno, "x")
	lock := dfs.Lock{Kind: dfs.LockFile, Type: dfs.LockAlone, Owner: 1, End: dfs.LockEnd}
	a.ok("lock", f.SetLock(t.Context(), lock, false))
	const child = 2
	a.ok("close", f.CloseLocks(t.Context(), child))
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	var children sync.WaitGroup
	defer children.Wait()
	defer cancel()
	children.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(dfs.LockClosing / 10) {
			_ = f.CloseLocks(ctx, child) // it fails when the test ends
		}
	})
	attr, err := b.fs.Lookup(ctx, dfs.Cred{}, dfs.RootIno, "x")
	b.ok("lookup", err)
	lock.Owner = 3
	for _, u := range []user{a, b} {
		if err := u.open(attr.Ino, oRDWR).SetLock(ctx, lock, false); !errors.Is(err, dfs.EAGAIN) {
			t.Errorf("a lock beside that of the parent: %v, want EAGAIN", err)
		}
	}
}

package meta_test

import (
	"testing"

	"dfs"
	. "dfs/meta"
)

// TestTokensFenceOutTheLastHolder: a service remembers the greatest token. It refuses a program whose lock went to
// another one, whenever the request arrives.
func TestTokensFenceOutTheLastHolder(t *testing.T) {
	b := newBench(t)
	lock := &SetLock{Ino: dfs.LockNameIno("nightly"), Lock: dfs.Lock{Kind: dfs.LockName, Type: dfs.LockAlone, Owner: 1, End: dfs.LockEnd, Name: "nightly"}}
	greatest := uint64(0)
	accepts := func(token uint64) bool {
		greatest = max(greatest, token)
		return token == greatest
	}
	first := b.do(lock).Token
	if !accepts(first) {
		t.Fatalf("the first holder has token %d", first)
	}
	late, next := b.session, b.own(&OpenSession{Nonce: 100}).Session
	b.session, b.seq = next, 0
	if rep := b.try(lock); rep.Errno != dfs.EAGAIN {
		t.Fatalf("two programs have one lock: %v", rep.Errno)
	}
	b.own(&CloseSession{Session: late}) // the masters end the silent session, and its program does not know yet
	if second := b.do(lock).Token; !accepts(second) {
		t.Errorf("the second holder has token %d after %d, and is refused", second, first)
	}
	if accepts(first) {
		t.Error("the first holder is still let in")
	}
	b.check()
}

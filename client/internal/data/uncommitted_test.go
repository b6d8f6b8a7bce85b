package data

import (
	"bytes"
	"errors"
	"testing"

	"dfs"
	appender "dfs/client/append"
)

func TestUncommittedBytesAreShownUntilTheyAreCommittedOrDiscarded(t *testing.T) {
	const change = 7
	now := func() dfs.Time { return dfs.Time{Sec: 5} }
	alloc := func(n int) *appender.Buffer {
		return appender.NewBuffer(make([]byte, n), func(*appender.Buffer) {})
	}
	all := func(int) bool { return true }
	attr := dfs.Attr{Size: 2, Change: change}
	u := NewUncommitted()
	look := func(when, want string) {
		t.Helper()
		p := make([]byte, max(int64(attr.Size), u.End))
		u.Lay([]Gap{{0, len(p)}}, p, 0)
		if got := string(bytes.ReplaceAll(p, []byte{0}, []byte("."))); got != want {
			t.Errorf("%s: %q is shown, want %q", when, got, want)
		}
	}
	if n, first := u.Write([]byte("abcd"), 0, change, now, alloc); n != 4 || !first || u.Base != change {
		t.Fatalf("%d bytes, first %v, over version %d", n, first, u.Base)
	}
	look("dirty", "abcd")
	u.TruncateAt = 0
	if pieces := u.Submit(&attr, all); len(pieces) != 0 {
		t.Error("bytes are submitted that a truncation is about to discard")
	}
	u.TruncateAt = Forever
	first := u.Submit(&attr, all)
	if len(first) != 1 || u.IsDirty() {
		t.Fatalf("%d pieces are submitted", len(first))
	}
	u.Write([]byte("X"), 1, change, now, alloc)
	look("some submitted, some dirty", "aXcd")
	second := u.Submit(&attr, all)
	u.Forget(first)
	look("the first piece committed", ".X..")
	u.Write([]byte("YZ"), 4, change, now, alloc)
	if u.Discard(); u.IsDirty() || u.Shown() {
		t.Error("dirty bytes are shown after all were discarded")
	}
	look("all discarded", "..")
	u.Write([]byte("new"), 0, change, now, alloc)
	look("written since", "new")
	u.Forget(second)
	look("the discarded piece is back", "new")
	if u.DiscardDirty(); !u.Empty() || u.Shown() {
		t.Error("something is left")
	}
	if u.Lost(errors.New("lost")); u.ErrSeq != 1 {
		t.Error("the lost write is not counted")
	}
}

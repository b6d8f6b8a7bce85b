package fuse

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/fuse/internal/nameslog"
	"dfs/fuse/internal/replywatch"
)

func TestNamesLogKeepsWhatTheKernelMayHave(t *testing.T) {
	f, err := NewNamesLog()
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	open := func() *nameslog.Log { // as the next process does
		var l TakeoverState
		if err := l.KeepNames(f); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = syscall.Munmap(l.names.Mem) })
		return l.names
	}
	log := open()
	const life = time.Second
	now, n := int64(0), 0
	var added []int64 // when, by the number in the name
	for ; now < int64(10*life); now += int64(life) / 20_000 {
		name := fmt.Sprintf("%d-%s", n, strings.Repeat("x", n%200))
		if log.Add(now, life, dfs.Ino(n%7), name, false) {
			added = append(added, now)
			n++
		}
	}
	if n < 20_000 {
		t.Errorf("only %d names were taken", n)
	}
	now = added[n-1]
	got := 0
	for folder, names := range open().All(now) {
		for _, name := range names {
			var i, xs int
			number, rest, _ := strings.Cut(name, "-")
			if _, err := fmt.Sscan(number, &i); err != nil {
				t.Fatal(err)
			}
			if xs = len(rest); xs != i%200 || folder != dfs.Ino(i%7) || added[i]+int64(life+replywatch.Late) <= now {
				t.Fatalf("name %d of folder %d with %d letters, added at %d: not as it was added, or forgotten by now (%d)", i, folder, xs, added[i], now)
			}
			got++
		}
	}
	want := 0
	for _, at := range added {
		if at+int64(life+replywatch.Late) > now {
			want++
		}
	}
	if got != want || want == 0 {
		t.Errorf("the next process finds %d names, want the %d that the kernel may have", got, want)
	}
	if left := open().All(now + int64(life+replywatch.Late)); len(left) != 0 {
		t.Errorf("names that the kernel has forgotten are listed: %v", slices.Collect(maps.Keys(left)))
	}
}

func TestExpiriesFitInMessages(t *testing.T) {
	var sent [][]byte
	fs := &fileSystem{client: &client.FS{}, notify: func(_ context.Context, msg []byte) { sent = append(sent, msg) }}
	names := []string{"a", strings.Repeat("b", 200), "c", "d"}
	for _, most := range []int{0, 4096} {
		sent, fs.notifyMax = nil, most
		fs.ExpireNames(t.Context(), 9, names)
		var got []string
		for _, msg := range sent {
			if len(msg) > max(most, 256) {
				t.Errorf("a message of %d bytes, want %d at most", len(msg), max(most, 256))
			}
			for len(msg) > 0 {
				n := binary.NativeEndian.Uint32(msg)
				if code, folder, flags := binary.NativeEndian.Uint32(msg[4:]), binary.NativeEndian.Uint64(msg[16:]), binary.NativeEndian.Uint32(msg[28:]); code != notifyInvalEntry || folder != 9 || flags != expireOnly {
					t.Errorf("notification %d for folder %d with flags %d", code, folder, flags)
				}
				got = append(got, string(msg[32:n-1]))
				msg = msg[n:]
			}
		}
		if !slices.Equal(got, names) {
			t.Errorf("names %q are expired, want %q", got, names)
		}
		if most == 0 && len(sent) != len(names) {
			t.Errorf("%d messages for %d names: a supervisor of before takes one notification in each", len(sent), len(names))
		}
	}
}

package fuse

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"dfs"
)

func TestNamesLogKeepsWhatTheKernelMayHave(t *testing.T) {
	f, err := NewNamesLog()
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	open := func() *namesLog { // as the next process does
		var l TakeoverState
		if err := l.KeepNames(f); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = syscall.Munmap(l.names.mem) })
		return l.names
	}
	log := open()
	const life = time.Second
	now, n := int64(0), 0
	var added []int64 // when, by the number in the name
	for ; now < int64(10*life); now += int64(life) / 20_000 {
		name := fmt.Sprintf("%d-%s", n, strings.Repeat("x", n%200))
		if log.add(now, life, dfs.Ino(n%7), name) {
			added = append(added, now)
			n++
		}
	}
	if n < 20_000 {
		t.Errorf("only %d names were taken", n)
	}
	now = added[n-1]
	got := 0
	for folder, names := range open().all(now) {
		for _, name := range names {
			var i, xs int
			number, rest, _ := strings.Cut(name, "-")
			if _, err := fmt.Sscan(number, &i); err != nil {
				t.Fatal(err)
			}
			if xs = len(rest); xs != i%200 || folder != dfs.Ino(i%7) || added[i]+int64(life+takingLate) <= now {
				t.Fatalf("name %d of folder %d with %d letters, added at %d: not as it was added, or forgotten by now (%d)", i, folder, xs, added[i], now)
			}
			got++
		}
	}
	want := 0
	for _, at := range added {
		if at+int64(life+takingLate) > now {
			want++
		}
	}
	if got != want || want == 0 {
		t.Errorf("the next process finds %d names, want the %d that the kernel may have", got, want)
	}
	if left := open().all(now + int64(life+takingLate)); len(left) != 0 {
		t.Errorf("names that the kernel has forgotten are listed: %v", slices.Collect(maps.Keys(left)))
	}
}

func TestExpiriesFitInMessages(t *testing.T) {
	var sent [][]byte
	fs := &fileSystem{notify: func(_ context.Context, msg []byte) { sent = append(sent, msg) }}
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

func TestThreadsThatMovedOnHaveTakenTheReplyOver(t *testing.T) {
	sleeper := exec.Command("sleep", "60")
	if err := sleeper.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = sleeper.Process.Kill(); _ = sleeper.Wait() }()
	tids := make(chan int)
	stop := make(chan struct{})
	spun := make(chan struct{})
	go func() { // a program that computes
		defer close(spun)
		runtime.LockOSThread()
		tids <- syscall.Gettid()
		for n := 0; ; n++ {
			select {
			case <-stop:
				return
			default:
			}
		}
	}()
	defer func() { close(stop); <-spun }()
	gone := exec.Command("true")
	if err := gone.Run(); err != nil {
		t.Fatal(err)
	}
	var answers takers
	for what, thread := range map[string]int{"asleep": sleeper.Process.Pid, "computing": <-tids, "gone": gone.Process.Pid} {
		answers.add(uint32(thread), 3)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		answers.wait(ctx, 3)
		if ctx.Err() != nil {
			t.Errorf("a thread that is %s counts as one that has yet to take its answer", what)
		}
		cancel()
	}
	answers.add(uint32(os.Getpid()), 4)
	answers.remove(uint32(os.Getpid()))
	if left := answers.of(4); len(left) != 0 {
		t.Errorf("a thread that asks for something else has not taken its answer: %v", left)
	}
}

package journal

import (
	"fmt"
	"syscall"
	"testing"
)

// memory returns sparse memory, and what counts the discarded bytes.
func memory(t *testing.T) (mem []byte, discard func([]byte), discarded *int) {
	mem, err := syscall.Mmap(-1, 0, Bytes, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE|syscall.MAP_NORESERVE)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Munmap(mem) })
	discarded = new(int)
	return mem, func(b []byte) { *discarded += len(b) }, discarded
}

func begin(t *testing.T, j *Journal, want string, whole bool) {
	t.Helper()
	left, is, err := j.Begin()
	var texts []string
	for _, e := range left {
		texts = append(texts, string(e.Bytes()))
	}
	if got := fmt.Sprint(texts); err != nil || got != want || is != whole {
		t.Fatalf("%s, whole: %v, %v; want %s, %v", got, is, err, want, whole)
	}
}

func put(j *Journal, text string, size int) *Entry {
	e := j.Take(size)
	e.Publish(Written, copy(e.Buffer, text))
	return e
}

func TestNextProcessFindsWhatWasPublishedInOrder(t *testing.T) {
	mem, discard, _ := memory(t)
	j := New(mem, discard)
	begin(t, j, "[]", true)
	dirty, second, first := put(j, "dirty", 10), put(j, "second", 1<<20), put(j, "first", 5000)
	first.Place()
	second.Place()
	put(j, "freed", 10).Free()
	j.Take(10)
	j.Freeze()
	dirty.Free()

	j = New(mem, discard)
	begin(t, j, "[first second dirty]", true)
	put(j, "copy", 10)
	begin(t, New(mem, discard), "[copy first second dirty]", true)
}

func TestJournalIsNotWholeWhileAnEntryHasNoRoom(t *testing.T) {
	mem, discard, _ := memory(t)
	j := New(mem, discard)
	begin(t, j, "[]", true)
	large := put(j, "large", 2<<20)
	begin(t, New(mem, discard), "[]", false)
	large.Free()
	begin(t, New(mem, discard), "[]", true)
}

func TestTrimDiscardsOnlyBuffersThatStayedFree(t *testing.T) {
	mem, discard, discarded := memory(t)
	j := New(mem, discard)
	begin(t, j, "[]", true)
	put(j, "kept", 1<<20)
	a, b := j.Take(1<<20), j.Take(1<<20)
	a.Free()
	b.Free()
	j.Trim()
	j.Take(1 << 20).Free()
	if j.Trim(); *discarded != 1<<20 {
		t.Errorf("%d bytes are discarded, want one buffer", *discarded)
	}
}

func TestLargerJournalHasRoomForMoreBytes(t *testing.T) {
	const dirty, size = 3 * DirtyMax, 1 << shiftMax
	mem, err := syscall.Mmap(-1, 0, int(BytesFor(dirty)), syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE|syscall.MAP_NORESERVE)
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Munmap(mem)
	j := New(mem, nil)
	begin(t, j, "[]", true)
	var want []string
	for i := range dirty / size {
		want = append(want, fmt.Sprint(i))
		put(j, want[i], size).Place()
	}
	begin(t, New(mem, nil), fmt.Sprint(want), true)
}

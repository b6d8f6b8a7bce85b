package fuse

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"

	"dfs"
)

// inbox has the requests without a reply, for the next process of the mount. Before Linux 6.9 the kernel sends no request
// twice, so it must read them into memory that outlives this process. Newer kernels need no inbox.
//
// A slot is in use while its first word, the length of the request, is not 0.
type inbox struct {
	mem   []byte
	again map[uint64]bool // requests of earlier processes, by the kernel's number; it does not change while readers run

	mu    sync.Mutex
	freed sync.Cond
	trays [2]tray // large and small
}

// tray is the slots of one size.
type tray struct {
	at, size, slots int
	used            *atomic.Uint64 // no slot from this one on is in use
	warm, cold      []int          // free slots: this process has touched their pages, or not
}

const (
	inboxHead  = 64 << 10
	largeBytes = len(requestBuffer{})
	largeSlots = 1024
	smallBytes = 2 * dfs.PageBytes
	smallSlots = 16 << 10
	inboxBytes = inboxHead + largeSlots*largeBytes + smallSlots*smallBytes

	large, small = 0, 1
)

// openInbox returns the inbox in mem, with the slots that earlier processes have left.
func openInbox(mem []byte) (in *inbox, left [][]byte) {
	in = &inbox{mem: mem, again: map[uint64]bool{}}
	in.freed.L = &in.mu
	in.trays[large] = tray{at: inboxHead, size: largeBytes, slots: largeSlots}
	in.trays[small] = tray{at: inboxHead + largeSlots*largeBytes, size: smallBytes, slots: smallSlots}
	for i := range in.trays {
		t := &in.trays[i]
		t.used = (*atomic.Uint64)(unsafe.Pointer(&mem[8*i]))
		for n := range min(int(t.used.Load()), t.slots) {
			if slot := in.slot(t, n); lengthOf(slot).Load() != 0 {
				left = append(left, slot)
			} else {
				t.cold = append(t.cold, n)
			}
		}
	}
	return in, left
}

func (in *inbox) slot(t *tray, n int) []byte { return in.mem[t.at+n*t.size:][:t.size:t.size] }

func lengthOf(slot []byte) *atomic.Uint32 { return (*atomic.Uint32)(unsafe.Pointer(&slot[0])) }

// take returns a free slot. It waits for a large one, and returns nil if there is no small one.
func (in *inbox) take(size int) []byte {
	in.mu.Lock()
	defer in.mu.Unlock()
	t := &in.trays[size]
	for len(t.warm)+len(t.cold) == 0 {
		if n := int(t.used.Load()); n < t.slots {
			t.used.Add(1)
			t.cold = append(t.cold, n)
		} else if size == small {
			return nil
		} else {
			in.freed.Wait()
		}
	}
	if last := len(t.warm) - 1; last >= 0 {
		n := t.warm[last]
		t.warm = t.warm[:last]
		return in.slot(t, n)
	}
	slot := in.slot(t, t.cold[len(t.cold)-1])
	t.cold = t.cold[:len(t.cold)-1]
	touch(slot)
	return slot
}

// free ends the use of a slot.
func (in *inbox) free(slot []byte) {
	lengthOf(slot).Store(0)
	in.mu.Lock()
	defer in.mu.Unlock()
	t := &in.trays[small]
	if cap(slot) == largeBytes {
		t = &in.trays[large]
	}
	at := int(uintptr(unsafe.Pointer(&slot[0])) - uintptr(unsafe.Pointer(&in.mem[0])))
	t.warm = append(t.warm, (at-t.at)/t.size)
	in.freed.Signal()
}

// trim gives back the pages of free slots.
func (in *inbox) trim() {
	in.mu.Lock()
	defer in.mu.Unlock()
	for i := range in.trays {
		t := &in.trays[i]
		for _, n := range t.warm {
			discard(in.slot(t, n))
		}
		t.warm, t.cold = nil, append(t.cold, t.warm...)
	}
}

// receive waits for a request, and returns it in its slot.
func (in *inbox) receive(device int) ([]byte, error) {
	slot := in.take(large)
	n, err := readRequest(device, slot)
	if err != nil {
		in.free(slot)
		return nil, err
	}
	if n <= smallBytes { // thousands of small requests may wait for the cluster
		if to := in.take(small); to != nil {
			copy(to[4:], slot[4:n])
			lengthOf(to).Store(uint32(n))
			in.free(slot)
			slot = to
		}
	}
	if binary.NativeEndian.Uint32(slot[4:]) == codeInterrupt && n >= inHeaderLen+8 {
		if target := binary.NativeEndian.Uint64(slot[inHeaderLen:]); in.again[target] {
			binary.NativeEndian.PutUint64(slot[inHeaderLen:], target|resent) // as its handler knows it
		}
	}
	return slot[:n], nil
}

// unanswered returns those requests in the slots of earlier processes for which the kernel waits, oldest first. They have the mark
// that a newer kernel gives to what it sends again.
func (in *inbox) unanswered(device int, left [][]byte) (requests [][]byte) {
	for _, slot := range left {
		n := int(lengthOf(slot).Load())
		unique := binary.NativeEndian.Uint64(slot[uniqueAt:]) &^ resent
		if n < inHeaderLen || n > len(slot) || in.again[unique] || !wantsReply(slot) || !awaits(device, unique) {
			in.free(slot)
			continue
		}
		in.again[unique] = true
		binary.NativeEndian.PutUint64(slot[uniqueAt:], unique|resent)
		requests = append(requests, slot[:n])
	}
	slices.SortFunc(requests, func(a, b []byte) int {
		return cmp.Compare(binary.NativeEndian.Uint64(a[uniqueAt:]), binary.NativeEndian.Uint64(b[uniqueAt:]))
	})
	return requests
}

// uniqueAt is the offset of the number in a request, and in a reply.
const uniqueAt = 8

func wantsReply(request []byte) bool {
	code := binary.NativeEndian.Uint32(request[4:])
	return code != codeForget && code != codeBatchForget && code != codeInterrupt
}

// awaits reports whether the kernel waits for the reply to a request. A process may die between its reply and the end of
// the slot, and a write that ran twice could undo a later one.
//
// It replies EAGAIN to the interruption of the request. The kernel looks the request up first, and leaves it as it is.
// If a signal has come, the kernel reports that again (fs/fuse/dev.c, fuse_dev_do_write).
func awaits(device int, unique uint64) bool {
	const interruption = 1 // FUSE_INT_REQ_BIT
	msg := notification(math.MaxUint32 - uint32(unix.EAGAIN) + 1)
	binary.NativeEndian.PutUint64(msg[uniqueAt:], unique|interruption)
	_, err := unix.Write(device, msg)
	return err == nil || err == unix.EINVAL
}

package device

import (
	"cmp"
	"encoding/binary"
	"math"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"

	"dfs"
)

// Inbox has the requests without a reply, for the next process of the mount. Before Linux 6.9 the kernel sends no request
// twice, so it must read them into memory that outlives this process. Newer kernels need no inbox.
//
// A slot is in use while its first word, the length of the request, is not 0.
type Inbox struct {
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

// The layout of an inbox.
const (
	inboxHead  = 64 << 10
	largeBytes = len(RequestBuffer{})
	LargeSlots = 1024
	smallBytes = 2 * dfs.PageBytes
	smallSlots = 16 << 10
	InboxBytes = inboxHead + LargeSlots*largeBytes + smallSlots*smallBytes

	large, small = 0, 1
)

// OpenInbox returns the inbox in mem, with the slots that earlier processes have left.
func OpenInbox(mem []byte) (in *Inbox, left [][]byte) {
	in = &Inbox{mem: mem, again: map[uint64]bool{}}
	in.freed.L = &in.mu
	in.trays[large] = tray{at: inboxHead, size: largeBytes, slots: LargeSlots}
	in.trays[small] = tray{at: inboxHead + LargeSlots*largeBytes, size: smallBytes, slots: smallSlots}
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

func (in *Inbox) slot(t *tray, n int) []byte { return in.mem[t.at+n*t.size:][:t.size:t.size] }

func lengthOf(slot []byte) *atomic.Uint32 { return (*atomic.Uint32)(unsafe.Pointer(&slot[0])) }

// take returns a free slot. It waits for a large one, and returns nil if there is no small one.
func (in *Inbox) take(size int) []byte {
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

// Free ends the use of a slot.
func (in *Inbox) Free(slot []byte) {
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
func (in *Inbox) trim() {
	in.mu.Lock()
	defer in.mu.Unlock()
	for i := range in.trays {
		t := &in.trays[i]
		for _, n := range t.warm {
			Discard(in.slot(t, n))
		}
		t.warm, t.cold = nil, append(t.cold, t.warm...)
	}
}

// Receive waits for a request, and returns it in its slot.
func (in *Inbox) Receive(device int) ([]byte, error) {
	slot := in.take(large)
	n, err := ReadRequest(device, slot)
	if err != nil {
		in.Free(slot)
		return nil, err
	}
	if n <= smallBytes { // thousands of small requests may wait for the cluster
		if to := in.take(small); to != nil {
			copy(to[4:], slot[4:n])
			lengthOf(to).Store(uint32(n))
			in.Free(slot)
			slot = to
		}
	}
	if binary.NativeEndian.Uint32(slot[4:]) == CodeInterrupt && n >= InHeaderLen+8 {
		if target := binary.NativeEndian.Uint64(slot[InHeaderLen:]); in.again[target] {
			binary.NativeEndian.PutUint64(slot[InHeaderLen:], target|Resent) // as its handler knows it
		}
	}
	return slot[:n], nil
}

// Unanswered returns those requests in the slots of earlier processes for which the kernel waits, oldest first. They have the mark
// that a newer kernel gives to what it sends again.
func (in *Inbox) Unanswered(device int, left [][]byte) (requests [][]byte) {
	for _, slot := range left {
		n := int(lengthOf(slot).Load())
		unique := binary.NativeEndian.Uint64(slot[UniqueAt:]) &^ Resent
		if n < InHeaderLen || n > len(slot) || in.again[unique] || !WantsReply(slot) || !awaits(device, unique) {
			in.Free(slot)
			continue
		}
		in.again[unique] = true
		binary.NativeEndian.PutUint64(slot[UniqueAt:], unique|Resent)
		requests = append(requests, slot[:n])
	}
	slices.SortFunc(requests, func(a, b []byte) int {
		return cmp.Compare(binary.NativeEndian.Uint64(a[UniqueAt:]), binary.NativeEndian.Uint64(b[UniqueAt:]))
	})
	return requests
}

// UniqueAt is the offset of the number in a request, and in a reply.
const UniqueAt = 8

// WantsReply reports whether the kernel waits for a reply to a request.
func WantsReply(request []byte) bool {
	code := binary.NativeEndian.Uint32(request[4:])
	return code != codeForget && code != codeBatchForget && code != CodeInterrupt
}

// awaits reports whether the kernel waits for the reply to a request. A process may die between its reply and the end of
// the slot, and a write that ran twice could undo a later one.
//
// It replies EAGAIN to the interruption of the request. The kernel looks the request up first, and leaves it as it is.
// If a signal has come, the kernel reports that again (fs/fuse/dev.c, fuse_dev_do_write).
func awaits(device int, unique uint64) bool {
	const interruption = 1 // FUSE_INT_REQ_BIT
	msg := Notification(math.MaxUint32 - uint32(unix.EAGAIN) + 1)
	binary.NativeEndian.PutUint64(msg[UniqueAt:], unique|interruption)
	_, err := unix.Write(device, msg)
	return err == nil || err == unix.EINVAL
}

// Discard turns the whole pages in shared memory into zeros that take no memory.
func Discard(mem []byte) {
	page := os.Getpagesize()
	from := int(-uintptr(unsafe.Pointer(unsafe.SliceData(mem))) % uintptr(page))
	if n := (len(mem) - from) / page * page; n > 0 {
		_ = unix.Madvise(mem[from:from+n], unix.MADV_REMOVE)
	}
}

// UniqueOf returns the number of a request without the mark that the kernel has sent it before.
func UniqueOf(unique uint64) (first uint64, again bool) {
	return unique &^ Resent, unique&Resent != 0
}

// Resent marks the number of a request that the kernel has sent before (FUSE_UNIQUE_RESEND).
const Resent = 1 << 63

// Notification returns a message to the kernel without a body.
func Notification(code uint32) []byte {
	msg := make([]byte, OutHeaderLen) // struct fuse_out_header: length, code, unique 0
	binary.NativeEndian.PutUint32(msg, OutHeaderLen)
	binary.NativeEndian.PutUint32(msg[4:], code)
	return msg
}

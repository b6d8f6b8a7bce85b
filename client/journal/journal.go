// Package journal is memory that outlives a client's process, for what the cluster does not have yet.
//
// A journal is a set of entries. Each has a head of some numbers, and a buffer. The client keeps dirty bytes in these buffers
// in the first place, so the journal costs no copy. An entry counts from the one store that publishes it. So a process may
// die at any instruction.
//
// The memory is sparse, and takes pages only for entries in use. Two versions of dfs may share it: another layout needs
// another magic number.
package journal

import (
	"cmp"
	"errors"
	"math"
	"math/bits"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"
)

// The layout: the words of the journal, the heads of each class of sizes, and the buffers of each class.
const (
	magic      = 0x6466734a524e4c31 // "dfsJRNL1"
	shiftMin   = 8                  // the smallest buffer has so many bits
	shiftSmall = 11                 // and up to so many, an entry may take a larger buffer than it needs
	shiftMax   = 20
	classes    = shiftMax - shiftMin + 1
	classBytes = 2 * DirtyMax // a buffer may be twice as large as its bytes
	slotsMax   = 32 << 10     // of a class
	headBytes  = 64
	pageBytes  = 64 << 10 // the largest page of any machine
	headsAt    = pageBytes
	buffersAt  = headsAt + classes*slotsMax*headBytes
)

// Sizes of a journal.
const (
	DirtyMax = 64 << 20                       // uncommitted bytes that always fit
	Bytes    = buffersAt + classes*classBytes // of its memory
)

// BytesFor returns the memory of a journal in which so many uncommitted bytes always fit. It repeats the layout for each DirtyMax.
func BytesFor(dirty int64) int64 { return max((dirty+DirtyMax-1)/DirtyMax, 1) * Bytes }

// ErrHistory says that the masters were rolled back behind what a journal refers to.
var ErrHistory = errors.New("the journal is of a lost history")

// Word names a number of the whole journal.
type Word int

// The words.
const (
	wordMagic    Word = iota
	wordTurn          // counts the processes
	wordMissing       // entries that have found no room
	Session           // under which the changes were made
	LeaseTerm         // of the leader that has granted their leases
	NextSeq           // no request of the session had this number, or a higher one
	Lost              // not 0: changes are lost, and no program has learnt of it
	ValidUntil        // of the session's leases, by the clock of the machine; 0: unknown
	SeenRestores      // these three say how far the masters' history had come, so the next process notices a rollback
	SeenStart
	SeenChange

	wordSlots Word = 32 // and on, by class: no slot from this one on is in use
)

// Kind says what an entry is about.
type Kind uint8

// The kinds. An entry without one does not count.
const (
	Written Kind = 1 + iota // bytes of a file
	File                    // what holds for all bytes of a file
	Change                  // a queued change
	Locks                   // all locks of a file
	Stored                  // bytes from a mapping that wait for a lease
	Receipt                 // how far a request of the kernel has come
	Loss                    // an inode whose next fsync must fail
)

// Fields is how many numbers an entry has for its owner.
const Fields = 6

// head is an entry in shared memory.
type head struct {
	state  atomic.Uint64 // the kind in the lowest byte, then the length
	place  atomic.Uint64 // the turn from turnShift on, and below that the place in the order
	fields [Fields]atomic.Uint64
}

const (
	turnShift = 44
	unplaced  = 1<<turnShift - 1
)

// Journal is one process's view of the memory. It is safe for concurrent use. A nil Journal keeps nothing.
type Journal struct {
	mem     []byte
	discard func([]byte)
	turn    uint64
	missed  uint64 // entries of earlier processes that have found no room
	places  atomic.Uint64
	frozen  atomic.Bool

	mu      sync.Mutex
	classes [classes]class // +checklocks:mu
}

// class has the free slots of one size.
type class struct {
	slots int     // so many have been used
	warm  []int32 // that have pages; the last one was freed last
	cold  []int32
	idle  int // so many of warm have not been used since the last Trim
}

// New returns the journal in mem, whose length is from BytesFor. discard turns whole pages of it into zeros that take no memory.
// The journal touches nothing until Begin, so another process may still use the memory.
func New(mem []byte, discard func([]byte)) *Journal { return &Journal{mem: mem, discard: discard} }

// ErrVersion says that a process with another layout has left the journal.
var ErrVersion = errors.New("the journal is of another version")

// Begin makes this process the user of the memory. It returns the entries of earlier processes in order, which the caller
// has to free. whole is false if some entries are missing.
//
// The entries of a later process come first. It has died while it took over those of an earlier one, so it has only copies.
func (j *Journal) Begin() (left []*Entry, whole bool, err error) {
	if w := j.word(wordMagic); !w.CompareAndSwap(0, magic) && w.Load() != magic {
		return nil, false, ErrVersion
	}
	j.turn = j.word(wordTurn).Add(1) << turnShift
	j.mu.Lock()
	defer j.mu.Unlock()
	for c := range j.classes {
		cl := &j.classes[c]
		cl.slots = min(int(j.word(wordSlots+Word(c)).Load()), j.banks()*slotsOf(c))
		for slot := range cl.slots {
			if e := j.entry(c, slot); e.Kind() != 0 {
				left = append(left, e)
			} else {
				cl.warm = append(cl.warm, int32(slot))
			}
		}
	}
	key := func(e *Entry) uint64 { return e.head.place.Load() ^ (math.MaxUint64 &^ unplaced) }
	slices.SortFunc(left, func(a, b *Entry) int { return cmp.Compare(key(a), key(b)) })
	j.missed = j.word(wordMissing).Load()
	return left, j.missed == 0, nil
}

// Reset drops all that earlier processes have left. It comes before Begin.
func (j *Journal) Reset() {
	j.Set(Session, 0)
	j.discard(j.mem)
}

// Mended says that the caller of Begin has reported the missing entries.
func (j *Journal) Mended() {
	if j != nil && !j.frozen.Load() {
		j.word(wordMissing).Add(-j.missed)
	}
}

func (j *Journal) word(w Word) *atomic.Uint64 { return (*atomic.Uint64)(unsafe.Pointer(&j.mem[8*w])) }

// Get returns a word.
func (j *Journal) Get(w Word) uint64 {
	if j == nil {
		return 0
	}
	return j.word(w).Load()
}

// Set changes a word.
func (j *Journal) Set(w Word, v uint64) {
	if j != nil && !j.frozen.Load() {
		j.word(w).Store(v)
	}
}

// Freeze leaves the memory as it is from now on. A client that stops gives up its work, which the next process must find.
func (j *Journal) Freeze() {
	if j != nil {
		j.frozen.Store(true)
	}
}

// Frozen reports whether Freeze was called.
func (j *Journal) Frozen() bool { return j != nil && j.frozen.Load() }

// banks returns how often the memory has the layout. Only the words of the first bank count.
func (j *Journal) banks() int { return len(j.mem) / Bytes }

func slotsOf(c int) int { return min(classBytes>>(shiftMin+c), slotsMax) }

func (j *Journal) entry(c, slot int) *Entry {
	size := 1 << (shiftMin + c)
	bank, within := slot/slotsOf(c)*Bytes, slot%slotsOf(c)
	at := bank + buffersAt + c*classBytes + within*size
	h := (*head)(unsafe.Pointer(&j.mem[bank+headsAt+(c*slotsMax+within)*headBytes]))
	return &Entry{Buffer: j.mem[at : at+size : at+size], j: j, head: h, class: c, slot: slot}
}

// Take returns an entry with a buffer of n bytes and unknown content. If there is no room, the entry is in the memory of
// this process, and the journal is not whole until it is freed.
func (j *Journal) Take(n int) *Entry {
	c := max(bits.Len(uint(max(n, 1)-1)), shiftMin) - shiftMin
	slot, ok := j.takeSlot(c)
	for !ok && shiftMin+c < shiftSmall { // each open file may have several small entries
		c++
		slot, ok = j.takeSlot(c)
	}
	if ok {
		e := j.entry(c, slot)
		e.Buffer = e.Buffer[:n]
		e.head.place.Store(j.turn | unplaced)
		return e
	}
	if !j.frozen.Load() {
		j.word(wordMissing).Add(1)
	}
	return &Entry{Buffer: make([]byte, n), j: j, head: new(head), slot: -1}
}

func (j *Journal) takeSlot(c int) (slot int, ok bool) {
	if c >= classes || j.frozen.Load() {
		return 0, false
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	switch cl := &j.classes[c]; {
	case len(cl.warm) > 0:
		slot, cl.warm = int(cl.warm[len(cl.warm)-1]), cl.warm[:len(cl.warm)-1]
		cl.idle = min(cl.idle, len(cl.warm))
	case len(cl.cold) > 0:
		slot, cl.cold = int(cl.cold[len(cl.cold)-1]), cl.cold[:len(cl.cold)-1]
	case cl.slots < j.banks()*slotsOf(c):
		slot = cl.slots
		cl.slots++
		j.word(wordSlots + Word(c)).Store(uint64(cl.slots))
	default:
		return 0, false
	}
	return slot, true
}

// Trim gives back the pages of buffers that were not used since its last call.
func (j *Journal) Trim() {
	if j == nil || j.frozen.Load() {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	for c := range j.classes {
		switch cl, size := &j.classes[c], 1<<(shiftMin+c); {
		case cl.slots > 0 && cl.idle+len(cl.cold) == cl.slots:
			for bank := range slices.Chunk(j.mem[:j.banks()*Bytes], Bytes) {
				j.discard(bank[buffersAt+c*classBytes:][:classBytes])
				j.discard(bank[headsAt+c*slotsMax*headBytes:][:slotsMax*headBytes])
			}
			j.word(wordSlots + Word(c)).Store(0)
			*cl = class{}
		case size >= os.Getpagesize():
			for _, slot := range cl.warm[:cl.idle] {
				j.discard(j.entry(c, int(slot)).Buffer)
			}
			cl.cold = append(cl.cold, cl.warm[:cl.idle]...)
			cl.warm = slices.Delete(cl.warm, 0, cl.idle)
		}
		j.classes[c].idle = len(j.classes[c].warm)
	}
}

// Entry is one thing that the journal keeps. Its owner calls one method at a time. A nil Entry keeps nothing.
type Entry struct {
	Buffer []byte

	j           *Journal
	head        *head
	class, slot int // slot -1: there was no room
}

func (e *Entry) changes() bool { return e != nil && !e.j.frozen.Load() }

// Kind returns what the entry is about; 0: it does not count.
func (e *Entry) Kind() Kind { return Kind(e.head.state.Load()) }

// Bytes returns the published part of the buffer.
func (e *Entry) Bytes() []byte { return e.Buffer[:min(e.head.state.Load()>>8, uint64(len(e.Buffer)))] }

// Get returns a field.
func (e *Entry) Get(field int) uint64 { return e.head.fields[field].Load() }

// Set changes a field.
func (e *Entry) Set(field int, v uint64) {
	if e.changes() && e.Get(field) != v {
		e.head.fields[field].Store(v)
	}
}

// Place puts the entry behind all that have a place. Those without one come last.
func (e *Entry) Place() {
	if e.changes() {
		e.head.place.Store(e.j.turn | e.j.places.Add(1))
	}
}

// Placed reports whether the entry has a place.
func (e *Entry) Placed() bool { return e.head.place.Load()&unplaced != unplaced }

// Publish makes the entry count, with the first n bytes of its buffer.
func (e *Entry) Publish(kind Kind, n int) {
	if e.changes() {
		e.head.state.Store(uint64(n)<<8 | uint64(kind))
	}
}

// Withdraw makes the entry count no more. Its buffer stays.
func (e *Entry) Withdraw() { e.Publish(0, 0) }

// Free withdraws the entry, and gives its buffer to the next one. Call it once.
func (e *Entry) Free() {
	if !e.changes() {
		return
	}
	e.Withdraw()
	j := e.j
	if e.slot < 0 {
		j.word(wordMissing).Add(math.MaxUint64)
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.classes[e.class].warm = append(j.classes[e.class].warm, int32(e.slot))
}

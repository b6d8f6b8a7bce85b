package fuse

import (
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"

	"dfs"
	"dfs/client"
	"dfs/client/journal"
	"dfs/fuse/internal/device"
	"dfs/fuse/internal/nameslog"
)

// TakeoverState is memory from which the next process resumes a mount when this one dies. The
// supervisor keeps it. It has what the kernel and the first process have agreed on, the sessions,
// the open files, which of them have uncommitted bytes, and the nodes whose attributes or listings
// the kernel may have. All of it is stored before the kernel gets a reply, without waiting.
type TakeoverState struct {
	file    *os.File
	mem     []byte
	inbox   []byte           // nil: the kernel needs none
	places  []byte           // see keptPlace; may be nil
	journal *journal.Journal // nil: the client has none
	names   *nameslog.Log    // nil: the next process does not learn which names the kernel has

	mu    sync.Mutex
	free  []int // unused slots of files
	slots int   // slots below this have been used
}

// The layout. The two processes may be of different versions. Another layout has another magic
// number, and is not taken over.
const (
	stateMagic    = 0x6466734c45444731 // "dfsLEDG1"
	stateSessions = 64                 // offset; as many as sessionsKept
	stateInit     = 512                // offset of the kernel's INIT: length, bytes
	stateReply    = 1024               // offset of the reply to it: length, bytes
	stateTextMax  = 500
	stateChild    = 1536 // offset of the thread that replays changes: see replayState
	stateCursor   = 1568 // offset of a counter, which says which of two texts is the cursor of the replays
	stateCursors  = 2048
	stateFiles    = 4096
	filesKept     = 64 << 10
	fileRecord    = 40 // handle, inode, OPEN's number, flags, uid, gid, state
	stateNodes    = stateFiles + filesKept*fileRecord
	nodesKept     = 256 << 10 // a power of two
	stateBytes    = stateNodes + 8*nodesKept

	sessionsKept = 32

	stateMagicChild  = 0x6466734c45444732 // "dfsLEDG2": the same layout, and stateChild counts
	stateCursorBytes = 512
)

// Words of the head, as offsets.
const (
	headMagic   = 0
	headTurn    = 8  // counts the processes that have served
	headMounted = 16 // INIT has a reply
	headRoot    = 24 // the inode that the mount shows as its root
	headPending = 32 // this process has queued changes of names and attributes
	headNames   = 40 // namesNone: the kernel has no names; else it may have some
	headInbox   = 48 // the processes read requests into the inbox
)

// namesNone says that the last process has made the kernel forget all names, as older versions do.
const namesNone = 2

// Bits of a file's state.
const (
	fileUsed   = 1
	fileDirty  = 2
	fileLocked = 4 // it has locks, which end with the session
)

// NewTakeoverState makes the memory. The file must stay open as long as the mount exists.
func NewTakeoverState() (*os.File, error) { return newMemory("takeover-state", stateBytes) }

// OpenTakeoverState maps the memory. Only one process at a time may use it for a mount. The file stays open until Close.
func OpenTakeoverState(f *os.File) (*TakeoverState, error) {
	st, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("the mount's state: %w", err)
	}
	if st.Size() != stateBytes && st.Size() < ownAnnexAt {
		return nil, fmt.Errorf("%w: its state is of another version", ErrTakeover)
	}
	mem, err := unix.Mmap(int(f.Fd()), 0, stateBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("the mount's state: %w", err)
	}
	t := &TakeoverState{file: f, mem: mem}
	if magic := t.word(headMagic); magic.Load() == 0 {
		magic.Store(stateMagic)
	} else if magic.Load() != stateMagic && magic.Load() != stateMagicChild {
		return nil, fmt.Errorf("%w: its state is of another version", ErrTakeover)
	}
	return t, nil
}

// Ledger is the old name of TakeoverState.
//
// Deprecated: use TakeoverState.
type Ledger = TakeoverState

// NewLedger is the old name of NewTakeoverState.
//
// Deprecated: use NewTakeoverState.
func NewLedger() (*os.File, error) { return NewTakeoverState() }

// OpenLedger is the old name of OpenTakeoverState.
//
// Deprecated: use OpenTakeoverState.
func OpenLedger(f *os.File) (*TakeoverState, error) { return OpenTakeoverState(f) }

func (t *TakeoverState) word(off int) *atomic.Uint64 {
	return (*atomic.Uint64)(unsafe.Pointer(&t.mem[off]))
}

func (t *TakeoverState) half(off int) *atomic.Uint32 {
	return (*atomic.Uint32)(unsafe.Pointer(&t.mem[off]))
}

// Mounted reports whether an earlier process has served the mount.
func (t *TakeoverState) Mounted() bool { return t.word(headMounted).Load() != 0 }

// Root returns the inode that the mount shows as its root, also if that was moved since.
func (t *TakeoverState) Root() dfs.Ino { return dfs.Ino(t.word(headRoot).Load()) }

// Pending notes whether queued changes of names and attributes would be lost with this process.
func (t *TakeoverState) Pending(is bool) {
	v := uint64(0)
	if is {
		v = 1
	}
	t.word(headPending).Store(v)
}

// pending reports whether queued changes were lost with the last process, and no program has learnt
// of it.
func (t *TakeoverState) pending() bool { return t.word(headPending).Load() != 0 }

// firstHandle returns where this process begins to count handles: earlier processes have others. Call it once.
func (t *TakeoverState) firstHandle() uint64 { return t.word(headTurn).Add(1) << 40 }

func (t *TakeoverState) text(off int) []byte {
	n := min(t.word(off).Load(), stateTextMax-8)
	return append([]byte(nil), t.mem[off+8:off+8+int(n)]...)
}

func (t *TakeoverState) setText(off int, b []byte) error {
	if len(b) > stateTextMax-8 {
		return fmt.Errorf("a message of %d bytes at the start of the mount", len(b))
	}
	copy(t.mem[off+8:], b)
	t.word(off).Store(uint64(len(b)))
	return nil
}

// Session notes a session before it is used.
func (t *TakeoverState) Session(id dfs.SessionID) {
	for i := range sessionsKept {
		if t.word(stateSessions+8*i).CompareAndSwap(0, uint64(id)) {
			return
		}
	}
	// So many could not be ended. The oldest expire by themselves.
	oldest := t.word(stateSessions)
	for i := range sessionsKept {
		if w := t.word(stateSessions + 8*i); w.Load() < oldest.Load() {
			oldest = w
		}
	}
	oldest.Store(uint64(id))
}

// ended removes a session.
func (t *TakeoverState) ended(id dfs.SessionID) {
	for i := range sessionsKept {
		t.word(stateSessions+8*i).CompareAndSwap(uint64(id), 0)
	}
}

// otherSessions lists the sessions of earlier processes.
func (t *TakeoverState) otherSessions(id dfs.SessionID) []dfs.SessionID {
	var ids []dfs.SessionID
	for i := range sessionsKept {
		if s := dfs.SessionID(t.word(stateSessions + 8*i).Load()); s != 0 && s != id {
			ids = append(ids, s)
		}
	}
	return ids
}

// openFile is a file that a program has open.
type openFile struct {
	slot   int
	handle uint64
	unique uint64 // of the request that opened it
	client.Adopted
}

// add notes an open file, and returns its slot. It returns -1 if none is free: then the file does
// not outlive this process.
func (t *TakeoverState) add(o *openFile) int {
	t.mu.Lock()
	slot := -1
	if n := len(t.free); n > 0 {
		slot, t.free = t.free[n-1], t.free[:n-1]
	} else if t.slots < filesKept {
		slot = t.slots
		t.slots++
	}
	t.mu.Unlock()
	if slot < 0 {
		return -1
	}
	at := stateFiles + slot*fileRecord
	t.word(at).Store(o.handle)
	t.word(at + 8).Store(uint64(o.Ino))
	t.word(at + 16).Store(o.unique)
	t.half(at + 24).Store(o.Flags)
	t.half(at + 28).Store(o.Cred.UID)
	t.half(at + 32).Store(o.Cred.GID)
	t.half(at + 36).Store(fileUsed)
	return slot
}

// remove frees a slot.
func (t *TakeoverState) remove(slot int) {
	if slot < 0 {
		return
	}
	t.half(stateFiles + slot*fileRecord + 36).Store(0)
	t.mu.Lock()
	t.free = append(t.free, slot)
	t.mu.Unlock()
}

// mark sets or clears a bit of a file's state.
func (t *TakeoverState) mark(slot int, bit uint32, is bool) {
	if slot < 0 {
		return
	}
	if state := t.half(stateFiles + slot*fileRecord + 36); is {
		state.Or(bit)
	} else {
		state.And(^bit)
	}
}

// files lists the open files of earlier processes.
func (t *TakeoverState) files() []openFile {
	var all []openFile
	t.mu.Lock()
	defer t.mu.Unlock()
	t.free, t.slots = nil, 0
	t.written(stateFiles, filesKept, fileRecord, func(slot int) {
		at := stateFiles + slot*fileRecord
		state := t.half(at + 36).Load()
		if state == 0 {
			return
		}
		for ; t.slots < slot; t.slots++ {
			t.free = append(t.free, t.slots)
		}
		t.slots++
		all = append(all, openFile{slot: slot, handle: t.word(at).Load(), unique: t.word(at + 16).Load(), Adopted: client.Adopted{
			Ino: dfs.Ino(t.word(at + 8).Load()), Flags: t.half(at + 24).Load(), Lost: state&(fileDirty|fileLocked) != 0, Locked: state&fileLocked != 0,
			Synced: state&(fileDirty|fileLocked) == fileLocked,
			Cred:   dfs.Cred{UID: t.half(at + 28).Load(), GID: t.half(at + 32).Load(), Checked: true},
			Handle: t.word(at).Load(),
		}})
	})
	return all
}

// listedNode marks a folder whose listing the kernel may have. Without it, a node is one whose
// attributes the kernel may have. A folder can be there in both forms.
const listedNode = 1 << 63

// isListing reports whether a remembered node stands for a listing. Each inode of a snapshot has that bit, and a mount of a
// snapshot remembers no listing.
func isListing(known uint64, root dfs.Ino) bool { return known&listedNode != 0 && !root.InSnapshot() }

// remember notes that the kernel may have attributes of a node, or its listing. It returns the node
// that it replaces, which the kernel has to forget; 0: none.
func (t *TakeoverState) remember(node uint64) (evicted uint64) {
	w := t.word(stateNodes + 8*int(node*0x9e3779b97f4a7c15>>(64-18)))
	if w.Load() != node {
		evicted = w.Swap(node)
	}
	if evicted == node { // several threads are adding it at once
		return 0
	}
	return evicted
}

// takeRemembered calls fn for each node, and removes it.
func (t *TakeoverState) takeRemembered(fn func(node uint64)) {
	t.written(stateNodes, nodesKept, 8, func(i int) {
		if w := t.word(stateNodes + 8*i); w.Load() != 0 {
			fn(w.Swap(0))
		}
	})
	device.Discard(t.mem[stateNodes:])
}

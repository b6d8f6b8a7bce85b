// Package receipt makes a request of the kernel take effect once, although two processes of a mount get it.
//
// A process can die after it has made a directory, and before its reply. The kernel then sends the same request to the next
// process, where a second mkdir would fail, and a second append would double a line. So each such request has a receipt in the
// journal, under the kernel's number, until the kernel has the reply. The client notes there how far the request has come.
// An NFS server's duplicate request cache does the same.
//
//	state      becomes    when
//	Begun      Sent       the leader is about to get the change
//	Begun      Appending  the client has found the end of the file
//	Begun      Done       the journal has the change, which the client made in memory
//	Sent       Done       the leader has made the change
//	Sent       Begun      the leader has not made it, and never will
//	Sent       Unknown    the session has ended, and the leader's record with it
//	Appending  Done       the append has ended, or its process has
//	Done       Appending  the next process appends the rest
//	Appending  Unknown    the client reorders the parts of an append; Done follows
//
// The next process resolves Sent and Appending before it serves.
package receipt

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"dfs"
	"dfs/client/journal"
)

// State is how far a request has come. The journal stores the numbers.
type State uint64

// The states.
const (
	Begun State = iota // it has had no effect
	Sent
	Appending
	Done
	Unknown // it may have had its effect
)

// Fields of a receipt's entry. The state is stored last, so that a process may die between two stores.
const (
	fieldResult  = 0 // an inode, or a number of bytes
	fieldState   = 1
	fieldSubject = 2 // Sent: the session. Appending: the file
	fieldNumber  = 3 // Sent: the sequence number. Appending: the offset of the request's first byte. Begun: see Nonce
	fieldRequest = 4 // the kernel's number; also of an entry with a queued change
	fieldPart    = 5 // 1: see KeepAsPart
)

// Receipt is the record of one request, which calls one method at a time. A nil Receipt records nothing, and stays Begun.
type Receipt journal.Entry

// Key is the key under which a context has the *Receipt of its request.
type Key struct{}

// Of returns the receipt of a context, or nil.
func Of(ctx context.Context) *Receipt {
	r, _ := ctx.Value(Key{}).(*Receipt)
	return r
}

func (r *Receipt) set(field int, v uint64) { (*journal.Entry)(r).Set(field, v) }

func (r *Receipt) get(field int) uint64 {
	if r == nil {
		return 0
	}
	return (*journal.Entry)(r).Get(field)
}

// State returns the state.
func (r *Receipt) State() State { return State(r.get(fieldState)) }

// Become changes the state, and keeps the result.
func (r *Receipt) Become(s State) { r.set(fieldState, uint64(s)) }

// Result returns the inode that the request has made, or how many bytes it has appended or copied.
func (r *Receipt) Result() uint64 { return r.get(fieldResult) }

// Bytes marks the result of a copy. A copy of no bytes has its file as the result, as other changes do.
const Bytes = 1 << 63

// Finish notes that the request has had its effect.
func (r *Receipt) Finish(result uint64) {
	r.set(fieldResult, result)
	r.Become(Done)
}

// Queue comes before a change in memory is published. That one store then decides for change and receipt: see Open.
func (r *Receipt) Queue(change *journal.Entry, result uint64) {
	r.set(fieldResult, result)
	change.Set(fieldRequest, r.get(fieldRequest))
}

// Send notes under which number the leader gets the change.
func (r *Receipt) Send(session dfs.SessionID, seq uint64) {
	r.Become(Begun)
	r.set(fieldSubject, uint64(session))
	r.set(fieldNumber, seq)
	r.Become(Sent)
}

// SentAs returns the arguments of Send.
func (r *Receipt) SentAs() (session dfs.SessionID, seq uint64) {
	return dfs.SessionID(r.get(fieldSubject)), r.get(fieldNumber)
}

// Append notes that the rest of the request's bytes go to a file, which ends at end.
func (r *Receipt) Append(ino dfs.Ino, end int64) {
	r.set(fieldSubject, uint64(ino))
	r.set(fieldNumber, uint64(end)-r.Result())
	r.Become(Appending)
}

// File returns the file of Append.
func (r *Receipt) File() dfs.Ino { return dfs.Ino(r.get(fieldSubject)) }

// Reach notes that the file of an append has bytes up to end. In other states it does nothing.
func (r *Receipt) Reach(end int64) {
	if n := end - int64(r.get(fieldNumber)); r.State() == Appending && n > int64(r.Result()) {
		r.set(fieldResult, uint64(n))
	}
}

// Nonce returns a random number that is the same in each process, for a call to the leader without a sequence number.
// again says that an earlier process may have made that call.
func (r *Receipt) Nonce() (nonce uint64, again bool) {
	if nonce = r.get(fieldNumber); nonce != 0 {
		return nonce, true
	}
	nonce = rand.Uint64() | 1
	r.set(fieldNumber, nonce)
	return nonce, false
}

// Book has the receipts of a mount. It is safe for concurrent use. A nil Book has none.
type Book struct {
	journal *journal.Journal
	count   atomic.Int64 // of open, so that most replies need no lock

	mu   sync.Mutex
	open map[uint64]*Receipt // +checklocks:mu — of requests that this process has got
	left map[uint64]*Receipt // +checklocks:mu — of earlier processes
	kept []*Receipt          // +checklocks:mu — the last answered parts, the oldest first
}

// Open returns the book of a journal, and the receipts among the entries that earlier processes have left. The book frees them.
func Open(j *journal.Journal, entries []*journal.Entry) (b *Book, left []*Receipt) {
	byRequest := map[uint64]*Receipt{}
	for _, e := range entries {
		if e.Kind() == journal.Receipt {
			byRequest[e.Get(fieldRequest)], left = (*Receipt)(e), append(left, (*Receipt)(e))
		}
	}
	for _, e := range entries {
		if e.Kind() == journal.Change {
			byRequest[e.Get(fieldRequest)].Become(Done)
		}
	}
	return &Book{journal: j, open: map[uint64]*Receipt{}, left: byRequest}, left
}

// Begin returns the receipt of a request, whose number is not 0: that of an earlier process, or a new one. End must follow.
func (b *Book) Begin(request uint64) *Receipt {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.left[request]
	if delete(b.left, request); r == nil {
		e := b.journal.Take(0)
		for field := range journal.Fields {
			e.Set(field, 0)
		}
		e.Set(fieldRequest, request)
		e.Publish(journal.Receipt, 0)
		r = (*Receipt)(e)
	}
	b.open[request] = r
	b.count.Add(1)
	return r
}

// End frees the receipt of a request, if it has one, when the kernel has the reply.
func (b *Book) End(request uint64) {
	if b == nil || b.count.Load() == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if r := b.open[request]; r != nil {
		delete(b.open, request)
		b.count.Add(-1)
		b.retireLocked(r)
	}
}

// Sweep frees the receipts of earlier processes whose requests have not come again: the kernel had the reply, or the program
// has died.
func (b *Book) Sweep() {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, r := range b.left {
		(*journal.Entry)(r).Free()
	}
	b.left = nil
}

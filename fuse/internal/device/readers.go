package device

import (
	"log/slog"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"dfs/internal/base/heuristic"
	"dfs/internal/receipt"
	"dfs/internal/wait"
)

// Readers is the goroutines that read the kernel's requests and answer them.
//
// Waking a thread costs more than a request that is answered from memory. So while one program sends such requests, one
// reader works alone, and Go leaves it its processor between them. At other times a reader answers only while another one reads.
type Readers struct {
	FD       int
	Protocol *gofuse.ProtocolServer
	Logger   *slog.Logger
	Ended    func()                             // called when the connection has ended
	Replied  func(thread uint32, unique uint64) // called when the kernel has a reply; may be nil
	Screen   Screen                             // may be nil
	spare    int                                // the most readers that wait for a request
	Buffers  *RequestBuffers
	Inbox    *Inbox        // nil: the kernel can send requests again
	Backlog  [][]byte      // requests of earlier processes in the inbox
	Receipts *receipt.Book // nil: there is no journal
	Dozes    bool          // idle readers give up their threads; buffers is shared with other mounts
	Muted    atomic.Bool   // the kernel gets no reply any more
	all      wait.Group
	waits    atomic.Uint64 // counts calls of Waits

	mu       sync.Mutex
	reading  int    // readers that wait for a request
	caller   uint32 // the thread of the last request
	run      int    // its requests in a row that were small and did not wait
	taken    uint64 // counts requests
	seen     uint64 // taken at the watchdog's last look
	watchdog *time.Timer
	watching bool
	over     bool // no reader takes another request

	idle     *time.Timer // calls lookIdle
	idleSeen uint64      // taken at its last call
	dozing   bool        // reads do not wait
	polled   *os.File    // for which the last reader waits; nil: it does not

	left      bool      // see HasLeft
	running   int       // readers
	lingering int       // those whose handler may wait for any time
	fewer     wait.News // running shrinks, or lingering grows
}

// Bounds of a reader that works alone.
const (
	fewProcessors = 2                    // with so few it serves all programs, which need the other processor
	aloneAfter    = 8                    // requests in a row
	aloneBytes    = 64 << 10             // of a request or its reply
	aloneStuck    = 2 * time.Millisecond // a handler that takes longer waits for something, without having said so
	yieldEvery    = 5 * time.Millisecond // Go takes the processor from a goroutine that has not yielded for 10 ms
)

// Numbers of the kernel's protocol that go-fuse does not export.
const (
	codeForget      = 2
	CodeRmdir       = 11
	codeRead        = 15
	CodeRelease     = 18
	codeGetXAttr    = 22
	codeListXAttr   = 23
	CodeFlush       = 25
	codeReadDir     = 28
	CodeReleaseDir  = 29
	CodeInterrupt   = 36
	codeIoctl       = 39
	codeBatchForget = 42
	codeReadDirPlus = 44
)

// Prepare comes before the first request.
func (s *Readers) Prepare() {
	s.spare = SpareReaders()
	if s.Buffers == nil && s.Inbox == nil {
		s.Buffers = NewRequestBuffers()
	}
}

// Cores is how many processors Go had before AddProcessors.
var Cores = runtime.GOMAXPROCS(0)

// SpareReaders returns how many readers of a mount wait for a request at most.
func SpareReaders() int { return min(max(Cores, fewProcessors), 16) }

// Serve returns when the connection has ended, and all handlers have returned. Without a protocol it returns at once.
func (s *Readers) Serve() {
	s.mu.Lock()
	for _, request := range s.Backlog {
		s.running++
		s.all.Go(func() { s.work(request) })
	}
	if s.Backlog = nil; s.Dozes {
		s.idle = time.AfterFunc(dozeAfter, s.lookIdle)
	}
	s.relieveLocked()
	s.mu.Unlock()
	s.all.Wait()
}

// Waits tells that a handler is about to wait.
func (s *Readers) Waits() {
	s.waits.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.run = 0
	s.relieveLocked()
}

// relieveLocked starts a reader, unless one waits for requests.
//
// +checklocks:s.mu
func (s *Readers) relieveLocked() {
	if s.reading == 0 && !s.over && s.Protocol != nil {
		s.reading++
		s.running++
		s.all.Go(func() { s.work(nil) })
	}
}

// work answers a request of the backlog. With nil it is a reader.
func (s *Readers) work(request []byte) {
	x := exchanges.Get().(*exchange)
	x.buffers, x.inbox, x.muted = s.Buffers, s.Inbox, &s.Muted
	if x.request = request; request != nil {
		s.answer(x)
	} else {
		s.read(x)
	}
	x.buffers, x.inbox, x.muted = nil, nil, nil
	exchanges.Put(x)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running--
	s.fewer.Wake()
}

// took notes that a reader has a request.
func (s *Readers) took(h *gofuse.InHeader, bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reading--
	if s.taken++; s.dozing && s.polled == nil && !s.over {
		s.wakeLocked()
	}
	forgets := h.Opcode == codeForget || h.Opcode == codeBatchForget // the kernel sends any number of them without waiting
	switch {
	case forgets || h.Opcode == CodeRelease: // they name no thread
	case (h.Pid == s.caller && h.Pid != 0 || s.spare == fewProcessors) && bytes <= aloneBytes && heuristic.LoneReader.On():
		s.run = min(s.run+1, aloneAfter)
	default:
		s.caller, s.run = h.Pid, 0
	}
	if s.run < aloneAfter && !forgets {
		s.relieveLocked()
	}
	if s.reading == 0 && !s.watching {
		s.watching, s.seen = true, s.taken
		s.watchdog = time.AfterFunc(aloneStuck, s.watch)
	}
}

// watch relieves a reader that is stuck in a handler.
func (s *Readers) watch() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.watching = s.seen != s.taken; s.watching {
		s.seen = s.taken
		s.watchdog.Reset(aloneStuck)
		return
	}
	s.relieveLocked()
}

// answered tells a reader whether it shall read again, and whether it is the only one.
func (s *Readers) answered() (again, alone bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	alone = s.run == aloneAfter
	if s.over || s.reading > s.spare || alone && s.reading > 0 {
		return false, false
	}
	s.reading++
	return true, alone
}

// read is one reader.
//
// A handler that has waited for the network goes on in the thread that polled it. If that thread then slept in read(2), Go would
// not poll again for 10 ms, and a recall would wait that long. Yielding first wakes another thread.
func (s *Readers) read(x *exchange) {
	yielded, waited := time.Now(), false
	for again, alone := true, false; again; again, alone = s.answered() {
		if waited || alone && time.Since(yielded) > yieldEvery {
			runtime.Gosched()
			yielded = time.Now()
		}
		err := x.receive(s.FD)
		for ; err == unix.EAGAIN; err = x.receive(s.FD) {
			if !s.doze() {
				return
			}
		}
		if err != nil {
			s.end(err)
			return
		}
		s.took(x.header(), max(len(x.request), x.replyBytes()))
		before := s.waits.Load()
		s.answer(x)
		waited = s.waits.Load() != before
	}
}

func (s *Readers) answer(x *exchange) {
	h := *x.header() // the answer frees it
	unique, _ := UniqueOf(h.Unique)
	if err := x.answer(s.FD, s.Protocol, s.Screen); err != nil && err != unix.ENOENT && err != unix.ENODEV {
		s.Logger.Warn("the kernel refuses a reply", "err", err)
	}
	if !s.Muted.Load() {
		if s.Receipts.End(unique); s.Replied != nil {
			s.Replied(h.Pid, h.Unique)
		}
	}
}

func (s *Readers) end(err error) {
	s.mu.Lock()
	s.over = true
	s.mu.Unlock()
	if err != unix.ENODEV {
		s.Logger.Warn("cannot read the kernel's requests", "err", err)
	}
	s.Ended()
}

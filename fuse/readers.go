package fuse

import (
	"log/slog"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"dfs/internal/receipt"
	"dfs/internal/wait"
)

// readers is the goroutines that read the kernel's requests and answer them.
//
// Waking a thread costs more than a request that is answered from memory. So while one program sends such requests, one
// reader works alone, and Go leaves it its processor between them. At other times a reader answers only while another one reads.
type readers struct {
	device   int
	protocol *gofuse.ProtocolServer
	logger   *slog.Logger
	ended    func() // called when the connection has ended
	spare    int    // the most readers that wait for a request
	buffers  *requestBuffers
	inbox    *inbox        // nil: the kernel can send requests again
	backlog  [][]byte      // requests of earlier processes in the inbox
	receipts *receipt.Book // nil: there is no journal
	dozes    bool          // idle readers give up their threads; buffers is shared with other mounts
	muted    atomic.Bool   // the kernel gets no reply any more
	all      sync.WaitGroup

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

	left      bool      // see hasLeft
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
	codeRead        = 15
	codeRelease     = 18
	codeGetXAttr    = 22
	codeListXAttr   = 23
	codeFlush       = 25
	codeReadDir     = 28
	codeReleaseDir  = 29
	codeInterrupt   = 36
	codeIoctl       = 39
	codeBatchForget = 42
	codeReadDirPlus = 44
)

// prepare comes before the first request.
func (s *readers) prepare() {
	s.spare = spareReaders()
	if s.buffers == nil && s.inbox == nil {
		s.buffers = newRequestBuffers()
	}
}

// cores is how many processors Go had before AddProcessors.
var cores = runtime.GOMAXPROCS(0)

func spareReaders() int { return min(max(cores, fewProcessors), 16) }

// AddProcessors is for a process that serves one mount. It raises GOMAXPROCS, unless the environment sets that. A reader
// that waits for the kernel keeps one of Go's processors for up to 20 ms, and so does the hold on unmounts. Without more of
// them, replies of the cluster would wait that long.
func AddProcessors() {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(cores + spareReaders() + 2)
	}
}

// serve returns when the connection has ended, and all handlers have returned. Without a protocol it returns at once.
func (s *readers) serve() {
	s.mu.Lock()
	for _, request := range s.backlog {
		s.running++
		s.all.Go(func() { s.work(request) })
	}
	if s.backlog = nil; s.dozes {
		s.idle = time.AfterFunc(dozeAfter, s.lookIdle)
	}
	s.relieveLocked()
	s.mu.Unlock()
	s.all.Wait()
}

// waits tells that a handler is about to wait.
func (s *readers) waits() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.run = 0
	s.relieveLocked()
}

// relieveLocked starts a reader, unless one waits for requests.
//
// +checklocks:s.mu
func (s *readers) relieveLocked() {
	if s.reading == 0 && !s.over && s.protocol != nil {
		s.reading++
		s.running++
		s.all.Go(func() { s.work(nil) })
	}
}

// work answers a request of the backlog. With nil it is a reader.
func (s *readers) work(request []byte) {
	x := exchanges.Get().(*exchange)
	x.buffers, x.inbox, x.muted = s.buffers, s.inbox, &s.muted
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
func (s *readers) took(h *gofuse.InHeader, bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reading--
	if s.taken++; s.dozing && s.polled == nil && !s.over {
		s.wakeLocked()
	}
	forgets := h.Opcode == codeForget || h.Opcode == codeBatchForget // the kernel sends any number of them without waiting
	switch {
	case forgets || h.Opcode == codeRelease: // they name no thread
	case (h.Pid == s.caller && h.Pid != 0 || s.spare == fewProcessors) && bytes <= aloneBytes:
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
func (s *readers) watch() {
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
func (s *readers) answered() (again, alone bool) {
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
func (s *readers) read(x *exchange) {
	yielded := time.Now()
	for again, alone := true, false; again; again, alone = s.answered() {
		if alone && time.Since(yielded) > yieldEvery {
			runtime.Gosched()
			yielded = time.Now()
		}
		err := x.receive(s.device)
		for ; err == unix.EAGAIN; err = x.receive(s.device) {
			if !s.doze() {
				return
			}
		}
		if err != nil {
			s.end(err)
			return
		}
		s.took(x.header(), max(len(x.request), x.replyBytes()))
		s.answer(x)
	}
}

func (s *readers) answer(x *exchange) {
	unique, _ := uniqueOf(x.header().Unique)
	if err := x.answer(s.device, s.protocol); err != nil && err != unix.ENOENT && err != unix.ENODEV {
		s.logger.Warn("the kernel refuses a reply", "err", err)
	}
	if !s.muted.Load() {
		s.receipts.End(unique)
	}
}

func (s *readers) end(err error) {
	s.mu.Lock()
	s.over = true
	s.mu.Unlock()
	if err != unix.ENODEV {
		s.logger.Warn("cannot read the kernel's requests", "err", err)
	}
	s.ended()
}

package cluster

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	mountjournal "dfs/client/journal"
	"dfs/internal/receipt"
)

// succession is the processes of one mount without a kernel, so that a test can end each at a step of its choice.
type succession struct {
	user
	c        *Cluster
	mem      []byte
	wire     *Wire
	sessions []dfs.SessionID
	estate   *client.Estate
}

func newSuccession(t *testing.T, c *Cluster) *succession {
	mem, err := syscall.Mmap(-1, 0, mountjournal.Bytes, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE|syscall.MAP_NORESERVE)
	c.ok(err)
	s := &succession{user: user{t, "A", nil}, c: c, mem: mem}
	t.Cleanup(func() { s.fs.Abandon() })
	s.next(nil)()
	return s
}

// next kills the process, and takes the next one as far as the end of the old sessions. The result does the rest.
func (s *succession) next(opens []client.Adopted) (settle func() []*client.File) {
	if s.fs != nil {
		s.sessions = append(s.sessions, s.fs.Stats().Session)
		s.fs.Abandon()
	}
	ctx, cfg := s.t.Context(), s.c.clientConfig(healthyTimeout)
	dial := cfg.Dialer
	s.wire = &Wire{under: func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := dial(ctx, addr)
		return metered{conn, new(atomic.Int64)}, err // replies take a millisecond
	}}
	cfg.Dialer, cfg.Journal = s.wire.dial, mountjournal.New(s.mem, func([]byte) {})
	var err error
	s.fs, err = client.Dial(ctx, cfg)
	s.c.ok(err)
	s.estate, err = client.Heir{Sessions: s.sessions}.OpenEstate(ctx, s.fs)
	s.c.ok(err)
	files, err := s.fs.Adopt(ctx, opens)
	s.c.ok(err)
	for _, id := range s.sessions {
		s.c.ok(s.fs.TakeOver(ctx, id, map[dfs.Ino][]string{}))
	}
	return func() []*client.File {
		s.c.ok(s.estate.Settle(ctx, opens, files))
		s.sessions = nil
		time.Sleep(time.Second) // until the first process has attached
		return files
	}
}

// The process dies before the leader has a change, before the reply, or after it.
func TestReceiptSaysWhetherTheLeaderHasMadeAChange(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		s, b, unanswered := newSuccession(t, c), user{t, "B", c.Client()}, map[receipt.State]int{}
		for i := range uint64(6) {
			name, ended := fmt.Sprint("user.", i), make(chan error)
			s.create(dfs.RootIno, name)
			time.Sleep(time.Second / 2) // until the leader has it, and the wire is quiet
			if i == 0 {
				s.wire.cut(true)
			}
			ctx, fs := context.WithValue(t.Context(), receipt.Key{}, s.estate.Receipts().Begin(i+1)), s.fs
			go func() { ended <- fs.SetXattr(ctx, root, dfs.RootIno, name, nil, 0) }()
			time.Sleep(time.Duration(i*i+1) * 200 * time.Microsecond)
			was := receipt.Of(ctx).State()
			s.next(nil)()
			state := s.estate.Receipts().Begin(i + 1).State()
			if <-ended; was == receipt.Sent {
				unanswered[state]++
			}
			_, err := b.fs.GetXattr(t.Context(), root, dfs.RootIno, name)
			is(b, "the receipt of "+name, state, map[bool]receipt.State{true: receipt.Done, false: receipt.Begun}[err == nil])
		}
		if len(unanswered) != 2 {
			t.Errorf("calls without a reply, by state: %v; try other times", unanswered)
		}
	})
}

// Two further processes die during their takeovers, while another mount waits for the file.
func TestBytesAndLocksPassThroughFailedTakeovers(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		s, b := newSuccession(t, c), user{t, "B", c.Client()}
		f, _, err := s.fs.Create(t.Context(), root, dfs.RootIno, "f", 0o644, oRDWR)
		c.ok(err)
		f.SetHandle(1)
		lock := dfs.Lock{Kind: dfs.LockFile, Type: dfs.LockAlone, Owner: 1, End: dfs.LockEnd}
		c.ok(f.SetLock(t.Context(), lock, false))
		s.write(f, []byte("not synced"), 0)
		opens, size := []client.Adopted{{Ino: f.Ino(), Flags: oRDWR, Cred: root, Lost: true, Locked: true, Handle: 1}}, make(chan uint64, 1)
		s.next(opens)
		go func() {
			attr, _ := b.fs.GetAttr(t.Context(), f.Ino())
			size <- attr.Size
		}()
		s.next(opens)
		c.ok(s.next(opens)()[0].Fsync(t.Context(), false))
		is(b, "the size during the takeovers", <-size, 10)
		b.want("the lock", b.open(f.Ino(), oRDWR).SetLock(t.Context(), lock, false), dfs.EAGAIN)
	})
}

// The leader dies with the process, so only the journal knows the leases.
func TestBytesPassThroughATakeoverDuringAFailover(t *testing.T) {
	inMemory(t, Options{Masters: 3}, func(t *testing.T, c *Cluster) {
		s, b := newSuccession(t, c), user{t, "B", c.Client()}
		f := s.file(dfs.RootIno, "f")
		f.SetHandle(1)
		for off := range int64(4) { // the leader has to replay the last of them
			s.syncs(f, []byte("o"), off)
		}
		s.write(f, []byte("new"), 4)
		s.fs.Abandon()
		c.Kill(c.Leader())
		size := make(chan uint64, 1)
		go func() {
			attr, _ := b.fs.GetAttr(t.Context(), f.Ino())
			size <- attr.Size
		}()
		settle := s.next([]client.Adopted{{Ino: f.Ino(), Flags: oRDWR, Cred: root, Lost: true, Handle: 1}})
		time.Sleep(time.Second) // the other mount would be first
		c.ok(settle()[0].Fsync(t.Context(), false))
		is(b, "the size during the takeover", <-size, 7)
		b.reads("/f", []byte("oooonew"))
	})
}

func TestStripesPassThroughATakeoverDuringAFailover(t *testing.T) {
	inMemory(t, Options{Masters: 3}, func(t *testing.T, c *Cluster) {
		const record, records = 300, 64
		s, b, want := newSuccession(t, c), user{t, "B", c.Client()}, content(1, record*records)
		f := s.file(dfs.RootIno, "f")
		f.SetHandle(1)
		files := []*client.File{f, b.open(b.find(dfs.RootIno, "f"), oRDWR)}
		for i := range records {
			s.write(files[i%2], want[i*record:][:record], int64(i*record))
		}
		is(b, "both mounts have unwritten bytes", s.fs.Unwritten() && b.fs.Unwritten(), true)
		s.fs.Abandon()
		c.Kill(c.Leader())
		c.ok(s.next([]client.Adopted{{Ino: f.Ino(), Flags: oRDWR, Cred: root, Lost: true, Handle: 1}})()[0].Fsync(t.Context(), false))
		c.ok(files[1].Fsync(t.Context(), false))
		b.reads("/f", want)
	})
}

// Their recall would wait for a write that the kernel has begun, and that the next process does not serve yet.
func TestTakeoverRecallsNoStripes(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		const record, records = 300, 64
		s, b, want := newSuccession(t, c), user{t, "B", c.Client()}, content(1, record*records)
		f := s.file(dfs.RootIno, "f")
		f.SetHandle(1)
		files := []*client.File{f, b.open(b.find(dfs.RootIno, "f"), oRDWR)}
		for i := range records {
			s.write(files[i%2], want[i*record:][:record], int64(i*record))
		}
		f = s.next([]client.Adopted{{Ino: f.Ino(), Flags: oRDWR, Cred: root, Lost: true, Handle: 1}})()[0]
		is(b, "recalls during the takeover", s.fs.Stats().Recalls, 0)
		files[1].Release()
		b.unlink(dfs.RootIno, "f")
		time.Sleep(time.Minute) // the leader knows that it is open
		s.holds(f, want)
	})
}

func TestLostChangeOfADeadProcessCostsOnlyItsOwnFile(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		s, b := newSuccession(t, c), user{t, "B", c.Client()}
		dir := s.mkdir(dfs.RootIno, "d")
		moved, writeMoved := s.closedAndUnsynced(dir, "moved")
		other, writeOther := s.closedAndUnsynced(dir, "other")
		s.wire.cut(true)
		s.rename(dir, "moved", dir, "private", 0)
		writeMoved()
		writeOther()
		b.lists(dir, "moved", "other")
		s.next(nil)()
		b.contents(moved, []byte("old"))
		b.contents(other, []byte("new"))
	})
}

func TestTakeoverMovesLocksInFewRequests(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		s, b := newSuccession(t, c), user{t, "B", c.Client()}
		lock := dfs.Lock{Kind: dfs.LockFile, Type: dfs.LockAlone, Owner: 1, End: dfs.LockEnd}
		var opens []client.Adopted
		for i := range uint64(100) {
			f := s.file(dfs.RootIno, fmt.Sprint(i))
			f.SetHandle(i + 1)
			c.ok(f.SetLock(t.Context(), lock, false))
			opens = append(opens, client.Adopted{Ino: f.Ino(), Flags: oRDWR, Cred: root, Locked: true, Handle: i + 1})
		}
		before := c.Calls()
		s.next(opens[1:])()
		if n := c.Calls() - before; n > 150 {
			t.Errorf("%d requests; only the opens need one each", n)
		}
		b.ok("the lock of a closed file", b.open(opens[0].Ino, oRDWR).SetLock(t.Context(), lock, false))
		b.want("another one", b.open(opens[1].Ino, oRDWR).SetLock(t.Context(), lock, false), dfs.EAGAIN)
	})
}

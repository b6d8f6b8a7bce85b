package cluster

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/auth"
	"dfs/client"
	"dfs/internal/disk"
	"dfs/internal/wait"
	metaserver "dfs/meta/server"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
	"dfs/rpc"
)

var crowdLeader = flag.Bool("crowd.leader", false, "be the master of a benchmark in another process")

// cost is what a process has used.
type cost struct {
	cpu        time.Duration
	live, peak int64 // bytes of heap and stacks; the most resident bytes
}

// ownCost returns that of this process, without cost.live.
func ownCost(tb testing.TB) cost {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		tb.Fatal(err)
	}
	var kib int64 // Maxrss would count the parent's memory before exec
	status, err := os.ReadFile("/proc/self/status")
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	if _, failure := fmt.Sscan(peak, &kib); failure != nil {
		tb.Fatal(err, failure)
	}
	return cost{cpu: time.Duration(u.Utime.Nano() + u.Stime.Nano()), peak: kib << 10}
}

// BenchmarkLeaderProcess is the other process of the benchmarks of crowds. It runs a master with TLS, and answers each line of its input with its cost.
func BenchmarkLeaderProcess(b *testing.B) {
	if !*crowdLeader {
		b.Skip("benchmarks start it in a process of its own")
	}
	c := Start(b, Options{Masters: 1, Security: metaserver.SecurityRequired})
	fmt.Println(c.masters[0].addr, c.masters[0].dir)
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		var m runtime.MemStats
		if in.Text() == "true" {
			runtime.GC()
			runtime.GC() // empties the pools
			runtime.ReadMemStats(&m)
		}
		used := ownCost(b)
		fmt.Println(int64(used.cpu), m.HeapAlloc+m.StackInuse, used.peak)
	}
}

// leaderProcess is a master whose cost is apart from that of its clients.
type leaderProcess struct {
	b       *testing.B
	process *os.Process
	in      io.Writer
	out     *bufio.Reader
	clients client.Config
}

func startLeader(b *testing.B) *leaderProcess {
	must := func(err error) {
		if b.Helper(); err != nil {
			b.Fatal(err)
		}
	}
	cmd := exec.Command(os.Args[0], "-test.run=^$", "-test.bench=^BenchmarkLeaderProcess$", "-test.benchtime=1x", "-crowd.leader")
	in, err := cmd.StdinPipe()
	must(err)
	out, err := cmd.StdoutPipe()
	must(err)
	must(cmd.Start())
	b.Cleanup(func() { in.Close(); must(cmd.Wait()) })
	l := &leaderProcess{b: b, process: cmd.Process, in: in, out: bufio.NewReader(out)}
	var addr, dir string
	_, err = fmt.Fscanln(l.out, &addr, &dir)
	must(err)
	keys, err := disk.Load(disk.OS(), filepath.Join(dir, "admin.pem"), auth.DecodeRing)
	must(err)
	var dialed atomic.Uint32
	l.clients = client.Config{Masters: []string{addr}, Keys: keys, OpTimeout: 10 * time.Minute, Dialer: func(ctx context.Context, addr string) (net.Conn, error) {
		from := &net.TCPAddr{IP: net.IPv4(127, 0, 0, byte(1+dialed.Add(1)%16))} // a master bounds the connections of one machine
		return (&net.Dialer{LocalAddr: from}).DialContext(ctx, "tcp", addr)
	}}
	return l
}

// cost has cost.live only with collect.
func (l *leaderProcess) cost(collect bool) (c cost) {
	fmt.Fprintln(l.in, collect)
	if _, err := fmt.Fscanln(l.out, &c.cpu, &c.live, &c.peak); err != nil {
		l.b.Fatal(err)
	}
	return c
}

// slow stops the leader for four fifths of the time, so that its clients can overload it.
func (l *leaderProcess) slow() (end func()) {
	ctx, cancel := context.WithCancel(l.b.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for wait.For(ctx, 10*time.Millisecond) {
			_ = l.process.Signal(syscall.SIGSTOP)
			time.Sleep(40 * time.Millisecond)
			_ = l.process.Signal(syscall.SIGCONT)
		}
	})
	return func() { cancel(); wg.Wait() }
}

// overload has programs in each client ask the leader without a pause, until stop. The first client has five
// times as many programs as each other one.
func (cr *crowd) overload(tb testing.TB, programs int, ask request) (made []atomic.Int64, stop func()) {
	made = make([]atomic.Int64, len(cr.clients))
	dirs := make([]dfs.Attr, len(cr.clients))
	cr.each(tb, func(i int, fs *client.FS) (err error) {
		dirs[i], err = fs.Mkdir(tb.Context(), dfs.Cred{}, dfs.RootIno, fmt.Sprint(i), 0o755)
		return err
	})
	var over atomic.Bool
	var wg sync.WaitGroup
	for k := range (len(cr.clients) + 4) * programs {
		i := max(k/programs-4, 0)
		wg.Go(func() {
			for j := 0; !over.Load(); j++ {
				if err := ask(cr.clients[i], dirs[i].Ino, fmt.Sprint(k, "-", j)); err != nil {
					if !over.Swap(true) {
						tb.Errorf("client %d: %v", i, err)
					}
					return
				}
				made[i].Add(1)
			}
		})
	}
	return made, func() { over.Store(true); wg.Wait() }
}

func sum(counts []atomic.Int64) (n int64) {
	for i := range counts {
		n += counts[i].Load()
	}
	return n
}

// BenchmarkScaleOverload has 46 clients ask a slow leader for changes. The fewest programs just keep it busy.
func BenchmarkScaleOverload(b *testing.B) {
	benchOverload(b, func(fs *client.FS, dir dfs.Ino, name string) error {
		_, err := fs.Mkdir(b.Context(), dfs.Cred{}, dir, name, 0o755)
		return err
	})
}

// BenchmarkScaleReadOverload is the same with lookups.
func BenchmarkScaleReadOverload(b *testing.B) {
	benchOverload(b, func(fs *client.FS, _ dfs.Ino, _ string) error {
		_, err := fs.Lookup(b.Context(), dfs.Cred{}, dfs.RootIno, "0")
		return err
	})
}

// request is a call that the leader must answer. dir is the client's own folder, and name is new.
type request func(fs *client.FS, dir dfs.Ino, name string) error

// slowestBeat opens one more session. The result sends its heartbeats for some time, and returns the longest wait for a reply.
func (l *leaderProcess) slowestBeat() func(length time.Duration) time.Duration {
	pool := rpc.NewPool(0, l.clients.Dialer)
	pool.Secure(l.clients.Keys)
	masters := rpc.NewMasters(pool, l.clients.Masters, slog.New(slog.DiscardHandler))
	l.b.Cleanup(func() { masters.Close(); pool.Close() })
	var opened *metapb.OpenSessionReply
	if err := masters.Call(l.b.Context(), func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		opened, err = metapb.NewMetaClient(conn).OpenSession(ctx, &metapb.OpenSessionRequest{Nonce: 1})
		return err
	}); err != nil {
		l.b.Fatal(err)
	}
	return func(length time.Duration) (slowest time.Duration) {
		for end := time.Now().Add(length); time.Now().Before(end); time.Sleep(time.Second / 4) {
			sent := time.Now()
			if err := masters.Call(l.b.Context(), func(ctx context.Context, conn *grpc.ClientConn) error {
				_, err := metapb.NewMetaClient(conn).Heartbeat(ctx, &metapb.HeartbeatRequest{Session: opened.Session})
				return err
			}); err != nil {
				l.b.Error(err)
			}
			slowest = max(slowest, time.Since(sent))
		}
		return slowest
	}
}

func benchOverload(b *testing.B, ask request) {
	const clients, length = 46, 12 * time.Second
	for _, programs := range []int{500, 1000, 10_000} {
		b.Run(fmt.Sprint("programs=", programs), func(b *testing.B) {
			l, cr := startLeader(b), &crowd{}
			cr.add(b, clients, l.clients)
			beat := l.slowestBeat()
			made, stop := cr.overload(b, programs/(clients+4), ask)
			for sum(made) < 15_000 && !b.Failed() { // the clients connect their lines, and learn their shares
				beat(time.Second)
			}
			end := l.slow()
			beat(length / 6)
			before, all, first, began := l.cost(false), sum(made), made[0].Load(), time.Now()
			b.ReportMetric(float64(beat(length).Milliseconds()), "ms/slowest-heartbeat")
			after, all, first := l.cost(false), sum(made)-all, made[0].Load()-first
			b.ReportMetric(float64(all)/time.Since(began).Seconds(), "requests/s")
			end()
			stop()
			b.ReportMetric(float64((after.cpu-before.cpu).Microseconds())/float64(all), "leader-µs/request")
			b.ReportMetric(float64(first)*clients/float64(all), "shares-of-the-first")
			b.ReportMetric(float64(after.peak>>20), "leader-MiB")
			b.ReportMetric(float64(cr.lost()), "lost-sessions")
		})
	}
}

// BenchmarkScaleIdleSessions reports what a resting session adds to the cost of an idle leader.
func BenchmarkScaleIdleSessions(b *testing.B) {
	const length = 20 * time.Second
	for _, n := range []int{300, 3000} {
		b.Run(fmt.Sprint("sessions=", n), func(b *testing.B) {
			l, cr := startLeader(b), &crowd{}
			idle := func() (time.Duration, int64) {
				before := l.cost(true)
				time.Sleep(length)
				return l.cost(false).cpu - before.cpu, l.cost(true).live
			}
			cpu, live := idle()
			for l.clients.RestAfter = time.Millisecond; len(cr.clients) < n; time.Sleep(10 * time.Second / time.Duration(n)) {
				cr.add(b, 1, l.clients)
				if _, err := cr.clients[len(cr.clients)-1].GetAttr(b.Context(), dfs.RootIno); err != nil {
					b.Fatal(err)
				}
			}
			time.Sleep(restDeep)
			cpuAll, liveAll := idle()
			b.ReportMetric(float64((cpuAll-cpu).Microseconds())/length.Seconds()/float64(n), "leader-µs/s/session")
			b.ReportMetric(float64(liveAll-live)/1024/float64(n), "leader-KiB/session")
			b.ReportMetric(float64(cr.lost()), "lost-sessions")
		})
	}
}

// readElsewhere has each client send as many requests as a poller, about a folder that does not change.
func (cr *crowd) readElsewhere(tb testing.TB, quiet dfs.Ino, length time.Duration) {
	end := time.Now().Add(length)
	cr.each(tb, func(i int, fs *client.FS) error {
		for pause := time.Second * time.Duration(i) / time.Duration(len(cr.clients)); pause < time.Until(end); pause = time.Second {
			time.Sleep(pause)
			for range 2 {
				if _, err := fs.Lookup(tb.Context(), dfs.Cred{}, quiet, "done"); !errors.Is(err, dfs.ENOENT) {
					return fmt.Errorf("an absent name: %w", err)
				}
			}
		}
		return nil
	})
}

// BenchmarkScalePollers reports the part of its rate that a writer keeps while clients poll its folder once a second.
// They also take its processors here. Reads of another folder show how much that alone costs.
func BenchmarkScalePollers(b *testing.B) {
	const rounds, length = 3, 3 * time.Second
	for _, n := range []int{100, 1000} {
		b.Run(fmt.Sprint("pollers=", n), func(b *testing.B) {
			l, writer, cr := startLeader(b), &crowd{}, &crowd{}
			writer.add(b, 1, l.clients)
			quiet, err := writer.clients[0].Mkdir(b.Context(), root, dfs.RootIno, "quiet", 0o755)
			if err != nil {
				b.Fatal(err)
			}
			for l.clients.RestAfter = -1; len(cr.clients) < n; {
				cr.add(b, 1, l.clients)
				if _, err := cr.clients[len(cr.clients)-1].GetAttr(b.Context(), quiet.Ino); err != nil { // it connects a line
					b.Fatal(err)
				}
			}
			for name, cred := range writers {
				var rates [3]float64 // alone, beside reads elsewhere, polled
				for turn := range rounds * len(rates) {
					kind, pollers := turn%len(rates), &crowd{}
					var wg sync.WaitGroup
					switch kind {
					case 1:
						wg.Go(func() { cr.readElsewhere(b, quiet.Ino, length) })
					case 2:
						pollers = cr
					}
					rates[kind] += polledRate(b, writer.clients[0], cred, pollers, time.Second, length, 0) / rounds
					wg.Wait()
				}
				b.ReportMetric(rates[0], name+"-alone/s")
				b.ReportMetric(rates[1]/rates[0], name+"-kept-beside-other-reads")
				b.ReportMetric(rates[2]/rates[0], name+"-kept")
			}
			leader, clients, began := l.cost(false).cpu, ownCost(b).cpu, time.Now()
			cr.readElsewhere(b, quiet.Ino, 2*length)
			b.ReportMetric(float64(l.cost(false).cpu-leader)/float64(time.Since(began)), "leader-cores-for-reads")
			b.ReportMetric(float64(ownCost(b).cpu-clients)/float64(time.Since(began)), "client-cores-for-reads")
			b.ReportMetric(float64(writer.lost()+cr.lost()), "lost-sessions")
		})
	}
}

// BenchmarkScaleSessionTable opens sessions without clients, and lets them rest. It reports the processor time of a status.
func BenchmarkScaleSessionTable(b *testing.B) {
	for _, n := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint("sessions=", n), func(b *testing.B) {
			c := Start(b, Options{Masters: 1, SessionTTL: time.Hour})
			leader := c.Master(c.Leader())
			var wg sync.WaitGroup
			for range 200 {
				wg.Go(func() {
					for range n / 200 {
						r, err := leader.OpenSession(b.Context(), &metapb.OpenSessionRequest{Nonce: rand.Uint64() | 1, Host: strings.Repeat("h", 40), Mountpoint: strings.Repeat("m", 40)})
						if err == nil {
							_, err = leader.Heartbeat(b.Context(), &metapb.HeartbeatRequest{Session: r.Session, Phase: 1})
						}
						if err != nil {
							b.Error(err)
							return
						}
					}
				})
			}
			wg.Wait()
			before := ownCost(b).cpu
			if st, err := c.Status(); len(st.GetSessions()) != n {
				b.Fatalf("the status has %d sessions: %v", len(st.GetSessions()), err)
			}
			b.ReportMetric(float64((ownCost(b).cpu - before).Milliseconds()), "cpu-ms/status")
			before = ownCost(b).cpu
			if st, err := leader.Status(b.Context(), &adminpb.StatusRequest{WithoutSessions: true}); err != nil || len(st.Sessions) > 0 {
				b.Fatalf("the brief status has %d sessions: %v", len(st.GetSessions()), err)
			}
			b.ReportMetric((ownCost(b).cpu-before).Seconds()*1000, "cpu-ms/brief-status")
		})
	}
}

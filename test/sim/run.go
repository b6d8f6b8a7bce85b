package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"dfs"
)

// run is one simulation.
type run struct {
	t        *testing.T
	seed     uint64
	length   time.Duration // of the programs' work, virtual
	lag      time.Duration // of the network in good weather
	heavy    bool          // programs mostly append
	large    bool          // files have large cells
	layout   dfs.Layout    // of all files; 0: copies=3
	only     []string      // kinds of faults; none: all
	secured  bool          // the cluster has certificates
	switches bool          // it gets them while the programs work
	fills    bool          // all disks of chunk servers become full at once
	groups   uint32        // placement groups at the start, which are split while the programs work; 0: the default
	zones    int           // of the chunk servers; 0: none
	rests    bool          // the leader packs small chunks as seldom as by default, so many of them stay
	gates    bool          // removed folders may stay as orphans, to protect their old versions
	disks    int           // of each chunk server; 0: one
	pace     time.Duration // programs pause so long after each call
	log      lines
	logger   *slog.Logger
	faults   []fault
	began    time.Time

	model      *model
	writers    []*writer
	keeper     *keeper     // nil: the run has no snapshots, trash and quotas
	controller *controller // nil: the run has no volumes
	cloner     *cloner     // nil: the run has no clones and removals
	archiver   *archiver   // nil: the run has one class of servers, and no aging
	following
	witness *witness // nil: the run is no bad day
	cluster *cluster
	over    atomic.Bool
	skewed  atomic.Bool    // the wall clock of a master was wrong
	full    atomic.Int32   // disks that are full now
	chores  sync.WaitGroup // tasks that an admin has begun
	dying   sync.WaitGroup // clients that were killed

	mu       turn       // held while daemons and clients are started and ended
	programs []*program // by writer; nil: killed, and not back yet
	lives    []int      // clients that each writer had
	ending   bool       // no client comes back

	fails failures
}

// following is how a run tries the change feed.
type following struct {
	shuffles  bool // a program changes a tree in all ways, and readers follow it
	feedBytes int  // of each master; 0: the default
	followers []*follower
}

// failures is what has gone wrong in a run.
type failures struct {
	mu   sync.Mutex
	list []string // +checklocks:mu
}

const failsMax = 8

// turn is a mutex that may be held while waiting. In a bubble, time stands still as long as a goroutine waits
// for a sync.Mutex.
type turn chan struct{}

func (t turn) Lock()   { t <- struct{}{} }
func (t turn) Unlock() { <-t }

// failf notes a failure.
func (r *run) failf(format string, args ...any) {
	r.fails.mu.Lock()
	defer r.fails.mu.Unlock()
	text := fmt.Sprintf(format, args...)
	r.logger.Error("FAILURE", "what", text)
	if len(r.fails.list) < failsMax {
		at := time.Duration(0)
		if !r.began.IsZero() {
			at = time.Since(r.began)
		}
		r.fails.list = append(r.fails.list, fmt.Sprintf("at %v: %s", at, text))
	}
}

func (r *run) failed() bool {
	r.fails.mu.Lock()
	defer r.fails.mu.Unlock()
	return len(r.fails.list) > 0
}

func (r *run) verdict() string {
	r.fails.mu.Lock()
	defer r.fails.mu.Unlock()
	return strings.Join(r.fails.list, "\n")
}

// fork gives an independent source of chance.
func (r *run) fork(n uint64) *rand.Rand { return rand.New(rand.NewPCG(r.seed, n)) }

func isErrno(err error, e syscall.Errno) bool { return errors.Is(err, e) }

// hostOf returns the current host of a writer's client.
func (r *run) hostOf(i int) string { return fmt.Sprintf("client-%d-%d", i, r.lives[i]) }

func (r *run) clientHosts() (all []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.writers {
		all = append(all, r.hostOf(i))
	}
	return all
}

// live lists the programs whose clients have not been killed.
func (r *run) live() (all []*program) {
	for _, p := range r.programs {
		if p != nil {
			all = append(all, p)
		}
	}
	return all
}

// killClients takes the power of clients; r.mu is held.
func (r *run) killClients(all ...*program) {
	for _, p := range all {
		p.dead.Store(true)
		p.kill()
		r.cluster.net.down(r.hostOf(p.w.id), true)
		r.model.lose(p.w)
		r.programs[p.w.id] = nil
		r.dying.Go(func() {
			<-p.done
			if p.fs != nil {
				_ = p.fs.Close() // no message of it arrives
			}
			p.closes.Wait()
		})
	}
}

// revive gives each writer without a client a new one, on another host.
func (r *run) revive() {
	for i := range r.writers {
		r.mu.Lock()
		gone := r.programs[i] == nil && !r.ending
		if gone {
			r.lives[i]++
			ctx, kill := context.WithCancel(context.Background())
			r.programs[i] = &program{run: r, w: r.writers[i], done: make(chan struct{}), over: &r.over, ctx: ctx, kill: kill}
		}
		p, host := r.programs[i], r.hostOf(i)
		r.mu.Unlock()
		if gone {
			r.begin(p, host)
		}
	}
}

// begin dials a program's client, and lets it work. p.done is closed when it has ended.
func (r *run) begin(p *program, host string) {
	p.host = host
	p.rng = r.fork(uint64(100 + p.w.id + 10*r.lives[p.w.id]))
	first := true
	fs, err := r.cluster.dial(host, func() {
		if !first && !p.dead.Load() {
			r.model.lose(p.w) // a new session: the old one is lost
		}
		first = false
	})
	if err != nil {
		if !p.dead.Load() {
			r.failf("%s does not come up: %v", host, err)
		}
		close(p.done)
		return
	}
	p.fs = fs
	go p.work()
}

// do runs the simulation, in a bubble.
func (r *run) do(t *testing.T) {
	r.t = t
	rng := r.fork(0)
	r.logger = newLogger(&r.log)
	masters, chunks := 3, 3+rng.IntN(3)
	if rng.IntN(6) == 0 {
		masters = 5
	}
	r.lag = []time.Duration{0, 200 * time.Microsecond, 5 * time.Millisecond}[rng.IntN(3)]
	r.heavy = rng.IntN(3) == 0
	r.large = r.fork(10).IntN(4) == 0
	ttl := []time.Duration{10, 20, 30}[rng.IntN(3)] * time.Second
	r.layout = cmp.Or(r.layout, dfs.DefaultLayout)
	chunks = max(chunks, r.layout.Width())
	if r.fork(20).IntN(4) > 0 {
		r.groups = firstGroups
	}
	if r.archiver != nil {
		r.disks = 3 // enough for several open chunks
	}
	r.model = newModel(r)
	r.cluster = r.newCluster(masters, chunks, ttl)
	r.cluster.net.weather(r.lag, 0)
	defer r.cluster.close()
	if !r.prepare(2 + rng.IntN(2)) {
		return
	}
	if r.archiver != nil {
		r.archiver.begin()
	}
	if !r.switches && r.seed%2 == 1 {
		r.keeper, r.cloner = r.newKeeper(), r.newCloner()
	}
	r.controller = r.newController()
	defer r.endFollowers()
	r.beginFollowers()
	r.faults = r.plan(rng)
	if r.fills {
		r.faults = r.withFullDisks(r.faults)
	}
	r.began = time.Now()
	r.revive()
	var wg sync.WaitGroup
	if r.keeper != nil {
		defer r.endKeeper()
		wg.Go(func() { r.keeper.work(r.began.Add(r.length)) })
	}
	if k := r.cloner; k != nil {
		defer r.endKeeper()
		wg.Go(func() { k.work(r.began.Add(r.length)) })
	}
	if k := r.controller; k != nil {
		defer r.endKeeper()
		wg.Go(func() { k.work(r.began.Add(r.length)) })
	}
	if r.archiver != nil {
		wg.Go(r.archiver.work)
	}
	if r.shuffles {
		wg.Go(func() { r.shuffle(r.began.Add(r.length)) })
	}
	for _, f := range r.faults {
		wg.Go(func() {
			time.Sleep(f.at)
			if !r.failed() {
				r.bring(f)
			}
		})
	}
	if r.groups > 0 {
		r.chores.Go(func() { r.splitGroups(r.fork(21)) })
	}
	wg.Go(func() { r.loseReports(r.fork(22)) })
	if r.switches {
		wg.Go(func() { r.switchSecurity(r.fork(13)) })
	}
	time.Sleep(r.length)
	wg.Wait()
	if r.switches && !r.failed() {
		r.cluster.until("token", healTimeout, askEvery, r.cluster.makeToken)
	}
	r.end(rng)
}

// prepare waits for the new cluster, and makes what the programs of so many clients work on.
func (r *run) prepare(clients int) bool {
	if r.failed() || !r.cluster.until("healthy cluster", bootTimeout, pollInterval, r.cluster.healthy) {
		return false
	}
	for i := range clients {
		r.writers = append(r.writers, &writer{id: i, name: fmt.Sprint("client-", i)})
	}
	r.programs, r.lives = make([]*program, clients), make([]int, clients)
	first, err := r.cluster.dial("setup", func() {})
	if err == nil {
		err = errors.Join(r.setup(first, clients), first.Close())
	}
	if err != nil {
		r.failf("setup: %v", err)
		return false
	}
	return true
}

// end lets the programs end, takes all power, and checks what is left.
func (r *run) end(rng *rand.Rand) {
	c := r.cluster
	r.over.Store(true)
	c.until("end of all programs", healTimeout, pollInterval, func() error {
		for _, p := range r.live() {
			select {
			case <-p.done:
			default:
				return fmt.Errorf("%s works", p.w.name)
			}
		}
		return nil
	})
	if !r.failed() {
		for _, p := range r.live() {
			p.again("last sync", func() error {
				s := r.model.sync(p.w)
				era, list := r.model.logSyncing(p.w)
				err := p.fs.Sync(context.Background())
				if err != nil {
					p.lost("sync", err)
				} else {
					r.model.synced(p.w, s)
					r.model.logSynced(p.w, era, list)
				}
				return err
			})
		}
	}
	r.chores.Wait()
	if r.shuffles {
		c.until("end of the shuffler's snapshots", healTimeout, askEvery, r.removeSnapshots)
	}
	r.checkFollowers() // before the power goes, after which they would list everything anew
	if !r.failed() && len(r.model.thieves()) > 0 {
		time.Sleep(2 * c.ttl) // clients that have lost their session notice it
	}
	r.model.condemn()
	r.mu.Lock()
	r.ending = true
	quiet := rng.IntN(3) == 0 || r.failed()
	if quiet {
		for _, p := range r.live() {
			if p.fs != nil {
				if !r.failed() {
					p.closes.Wait()
				}
				if err := p.fs.Close(); err != nil {
					r.failf("%s: close: %v", p.w.name, err)
				}
			}
		}
	} else {
		r.killClients(r.live()...)
		c.stop(rng, true, c.daemons()...)
		time.Sleep(time.Second)
		for _, d := range c.daemons() {
			c.start(d)
		}
	}
	r.mu.Unlock()
	r.dying.Wait()
	if r.failed() {
		return
	}
	if !c.until("healthy cluster after all faults", healTimeout, pollInterval, r.heeded()) {
		return
	}
	r.endKeeper()
	if has(r.faults, "convert") {
		if !c.until("last conversion", healTimeout, askEvery, c.applyAll) ||
			!c.until("end of all jobs", healTimeout, askEvery, c.jobsDone) || !c.until("files kept as they should be", healTimeout, askEvery, r.keptAs) {
			return
		}
	}
	if r.archiver != nil {
		r.archiver.end()
	}
	r.inspect()
}

func (r *run) endKeeper() {
	if w := r.witness; w != nil {
		r.witness = nil
		w.end()
	}
	if k := r.cloner; k != nil {
		r.cloner = nil
		k.end()
	}
	if k := r.keeper; k != nil {
		r.keeper = nil
		k.end()
	}
	if k := r.controller; k != nil {
		r.controller = nil
		k.end()
	}
}

// inspect reads everything by a new client, and then checks the servers.
func (r *run) inspect() {
	reader := &program{run: r, w: &writer{id: len(r.writers), name: "reader"}, rng: r.fork(9), over: &r.over, done: make(chan struct{})}
	var err error
	if reader.fs, err = r.cluster.dial("reader", func() {}); err != nil {
		r.failf("reader: %v", err)
		return
	}
	reader.again("reading of everything", func() error { return reader.readAll(context.Background()) })
	if err := reader.fs.Close(); err != nil {
		r.failf("reader: close: %v", err)
	}
	if !r.failed() {
		r.cluster.until("whole state of all servers", healTimeout, lookInterval, r.cluster.whole)
	}
}

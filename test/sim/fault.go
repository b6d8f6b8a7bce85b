package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	"dfs/internal/disk"
)

// fault is one thing that goes wrong for a while.
type fault struct {
	at, lasts time.Duration // since the programs began
	kind      string
	target    string // a daemon, a client, "leader" or "all"
	seed      uint64
}

func (f fault) String() string {
	return fmt.Sprintf("%v %s %s for %v", f.at.Round(time.Millisecond), f.kind, f.target, f.lasts.Round(time.Millisecond))
}

// kind is a kind of faults.
type kind struct {
	kind  string
	often int
	on    string // master, chunk, client, leader, all, net, policy, security
}

// kinds lists all kinds of faults, and how often each comes.
var kinds = []kind{
	{"kill", 3, "leader"}, {"kill", 2, "master"}, {"kill", 4, "chunk"},
	{"power", 2, "master"}, {"power", 3, "chunk"}, {"power", 2, "all"},
	{"part", 3, "leader"}, {"part", 2, "master"}, {"part", 2, "chunk"},
	{"deaf", 2, "leader"}, {"mute", 2, "leader"}, {"deaf", 1, "chunk"}, {"mute", 1, "chunk"},
	{"flap", 3, "leader"},
	{"cut", 3, "client"}, {"mute", 1, "client"}, {"deaf", 1, "client"}, {"die", 2, "client"},
	{"weather", 2, "net"},
	{"full", 1, "chunk"}, {"slow", 1, "chunk"}, {"hung", 1, "chunk"}, {"flip", 2, "chunk"},
	{"pause", 2, "leader"}, {"pause", 1, "master"}, {"pause", 1, "chunk"}, {"pause", 3, "client"},
	{"clock", 1, "leader"}, {"clock", 1, "master"}, {"clock", 2, "client"},
	// What an admin does meanwhile.
	{"join", 1, "chunk"}, {"drain", 2, "chunk"}, {"replace", 2, "chunk"}, {"lose", 2, "chunk"}, {"renew", 2, "master"},
	{"convert", 4, "policy"},
}

// plan draws a schedule.
func (r *run) plan(rng *rand.Rand) (all []fault) {
	kinds := slices.Clone(kinds)
	if r.secured {
		kinds = append(kinds, securityKinds...)
	}
	kinds = slices.DeleteFunc(kinds, func(k kind) bool { return len(r.only) > 0 && !slices.Contains(r.only, k.kind) })
	sum := 0
	for _, k := range kinds {
		sum += k.often
	}
	at := time.Duration(rng.Int64N(int64(3 * time.Second)))
	for at < r.length {
		n := rng.IntN(sum)
		i := 0
		for ; n >= kinds[i].often; i++ {
			n -= kinds[i].often
		}
		f := fault{at: at, kind: kinds[i].kind, seed: rng.Uint64()}
		f.lasts = []time.Duration{500 * time.Millisecond, 3 * time.Second, 10 * time.Second}[rng.IntN(3)]
		f.lasts = f.lasts/2 + time.Duration(rng.Int64N(int64(f.lasts)))
		switch kinds[i].on {
		case "leader", "all", "net", "policy", "security":
			f.target = kinds[i].on
		case "client":
			f.target = fmt.Sprint("client-", rng.IntN(len(r.writers)))
			if rng.IntN(3) == 0 {
				f.lasts += r.cluster.ttl
			}
		case "master":
			f.target = r.cluster.masters[rng.IntN(len(r.cluster.masters))].name
		case "chunk":
			servers := r.cluster.servers()
			f.target = servers[rng.IntN(len(servers))].name
			if f.kind == "flip" { // always the same server: no chunk may lose all its copies
				f.target = servers[0].name
			}
		}
		if f.kind == "flip" && has(all, "lose") || f.kind == "lose" && has(all, "flip") {
			f.kind = "power" // both could take the last copies of a chunk
		}
		all = append(all, f)
		// Some overlap.
		at += time.Duration(rng.Int64N(int64(r.length / 6)))
		if rng.IntN(2) == 0 {
			at += f.lasts
		}
	}
	return all
}

// withFullDisks fills the disks of all chunk servers for the middle half of the run, instead of single ones.
func (r *run) withFullDisks(all []fault) []fault {
	rng := r.fork(17)
	all = slices.DeleteFunc(all, func(f fault) bool { return f.kind == "full" })
	for _, d := range r.cluster.servers() {
		all = append(all, fault{at: r.length / 4, lasts: r.length / 2, kind: "full", target: d.name, seed: rng.Uint64()})
	}
	return all
}

func has(all []fault, kind string) bool {
	return slices.ContainsFunc(all, func(f fault) bool { return f.kind == kind })
}

func describe(all []fault) string {
	var b strings.Builder
	for _, f := range all {
		fmt.Fprintf(&b, "  %v\n", f)
	}
	return b.String()
}

// bring causes a fault, and undoes it. Each fault has its own goroutine.
func (r *run) bring(f fault) {
	rng := rand.New(rand.NewPCG(f.seed, 5))
	c := r.cluster
	r.logger.Info("FAULT begins", "fault", f.String())
	defer func() { r.logger.Info("FAULT ends", "fault", f.String()) }()
	switch f.target {
	case "net":
		c.net.weather(time.Duration(rng.Int64N(int64(30*time.Millisecond))), rng.IntN(100))
		time.Sleep(f.lasts)
		c.net.weather(r.lag, 0)
		return
	case "all":
		r.blackout(rng, f.lasts)
		return
	case "policy":
		r.convert(rng, f)
		return
	case "security":
		r.require(f.lasts)
		return
	}
	if strings.HasPrefix(f.target, "client") {
		r.clientFault(f)
		return
	}
	r.mu.Lock()
	d := c.leader()
	if f.target != "leader" {
		d = c.daemon(f.target)
	}
	if d == nil && strings.HasPrefix(f.target, "chunk") && f.kind != "flip" {
		servers := c.servers() // it was removed
		d = servers[rng.IntN(len(servers))]
	}
	r.mu.Unlock()
	if d == nil {
		return // no master leads now, or the server was removed
	}
	others := append(c.hosts(c.daemons()), r.clientHosts()...)
	if f.kind == "part" && rng.IntN(2) == 0 || f.kind == "flap" && rng.IntN(3) > 0 {
		others = c.hosts(c.masters) // its clients still reach it
	}
	switch f.kind {
	case "kill", "power":
		r.mu.Lock()
		if !d.runs() {
			r.mu.Unlock()
			return
		}
		c.stop(rng, f.kind == "power", d)
		r.mu.Unlock()
		time.Sleep(f.lasts)
		r.mu.Lock()
		if !d.runs() {
			c.start(d)
		}
		r.mu.Unlock()
	case "part", "deaf", "mute":
		c.part(d.name, others, f.kind != "mute", f.kind != "deaf", true)
		time.Sleep(f.lasts)
		c.part(d.name, others, true, true, false)
	case "flap":
		for range 4 + rng.IntN(10) {
			c.part(d.name, others, true, true, true)
			time.Sleep(200*time.Millisecond + time.Duration(rng.Int64N(int64(1500*time.Millisecond))))
			c.part(d.name, others, true, true, false)
			time.Sleep(time.Duration(rng.Int64N(int64(600 * time.Millisecond))))
			if l := c.leader(); l != nil && rng.IntN(2) == 0 {
				d = l
			}
		}
	case "pause":
		r.mu.Lock()
		mem := d.disk
		r.mu.Unlock()
		remove := mem.Fail(disk.Rule{Path: "*", Delay: f.lasts})
		c.pause(d.name, f.lasts)
		remove()
	case "clock":
		if d.name[:len("master")] == "master" {
			r.skewed.Store(true)
		}
		c.setClock(rng, d.name, f.lasts)
	case "join":
		r.join(d.class)
	case "drain":
		r.drain(d, nil, f.lasts)
	case "replace":
		if successor := r.join(d.class); successor != nil {
			r.drain(d, successor, f.lasts+10*time.Second)
		}
	case "lose":
		r.lose(rng, d, f.lasts+10*time.Second)
	case "renew":
		r.renew(rng, d)
	default:
		r.diskFault(d, f, rng)
	}
}

// diskFault makes a disk full, slow or hung, or flips bits on it.
func (r *run) diskFault(d *daemon, f fault, rng *rand.Rand) {
	r.mu.Lock()
	mem := d.disk
	r.mu.Unlock()
	switch f.kind {
	case "full":
		total, free, err := mem.Usage("/")
		if err != nil {
			r.failf("usage: %v", err)
			return
		}
		mem.SetCapacity(total - free + uint64(rng.IntN(2<<20)))
		r.full.Add(1)
		time.Sleep(f.lasts)
		r.full.Add(-1)
		r.mu.Lock()
		mem.SetCapacity(total)
		d.disk.SetCapacity(total) // it may have lost its power meanwhile
		r.mu.Unlock()
	case "slow", "hung":
		rule := disk.Rule{Op: disk.OpSync, Path: "*", Delay: time.Duration(rng.Int64N(int64(300 * time.Millisecond)))}
		if f.kind == "hung" {
			rule = disk.Rule{Path: "*", Delay: f.lasts}
		}
		remove := mem.Fail(rule)
		time.Sleep(f.lasts)
		remove()
	case "flip":
		r.flip(mem, rng)
	}
}

// flip inverts bits of chunk files.
func (r *run) flip(mem *disk.Mem, rng *rand.Rand) {
	shards, err := mem.ReadDir("/data/chunks")
	if err != nil {
		return // no chunk was written yet
	}
	for _, s := range shards {
		files, err := mem.ReadDir("/data/chunks/" + s.Name)
		if err != nil {
			continue
		}
		for _, f := range files {
			name := "/data/chunks/" + s.Name + "/" + f.Name
			info, err := mem.Stat(name)
			if err == nil && info.Size > 0 && rng.IntN(3) == 0 {
				err = mem.Flip(name, rng.Int64N(info.Size), byte(1)<<rng.IntN(8))
			}
			if err != nil && !isErrno(err, syscall.ENOENT) && !isErrno(err, syscall.EINVAL) {
				r.failf("flip: %v", err)
			}
		}
	}
}

// blackout takes the power of all hosts, also of the clients.
func (r *run) blackout(rng *rand.Rand, lasts time.Duration) {
	c := r.cluster
	r.mu.Lock()
	r.killClients(r.live()...)
	c.stop(rng, true, c.daemons()...)
	r.mu.Unlock()
	time.Sleep(lasts)
	r.mu.Lock()
	for _, i := range rng.Perm(len(c.daemons())) {
		if d := c.daemons()[i]; !d.runs() {
			c.start(d)
		}
	}
	r.mu.Unlock()
	r.revive()
}

func (r *run) clientFault(f fault) {
	var i int
	if _, err := fmt.Sscanf(f.target, "client-%d", &i); err != nil {
		panic(err) // a schedule names existing parts only
	}
	if f.kind == "die" {
		r.mu.Lock()
		if p := r.programs[i]; p != nil {
			r.killClients(p)
		}
		r.mu.Unlock()
		time.Sleep(f.lasts)
		r.revive()
		return
	}
	if f.kind == "revoke" {
		r.revoke(i, f.lasts)
		return
	}
	r.mu.Lock()
	host := r.hostOf(i)
	r.mu.Unlock()
	switch f.kind {
	case "pause":
		r.cluster.pause(host, f.lasts)
		return
	case "clock":
		r.cluster.setClock(rand.New(rand.NewPCG(f.seed, 5)), host, f.lasts)
		return
	}
	others := r.cluster.hosts(r.cluster.daemons())
	r.cluster.part(host, others, f.kind != "mute", f.kind != "deaf", true)
	time.Sleep(f.lasts)
	r.cluster.part(host, others, true, true, false)
}

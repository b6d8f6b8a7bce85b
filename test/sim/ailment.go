package sim

import (
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"dfs/internal/disk"
)

// An ailment is a failure that is no clean kill: the part goes on, and half works.
type ailment struct {
	// names lists hosts of which the status must name one. It is empty if the work need not notice the failure, such
	// as a cut between two followers.
	names []string
	// harmless, if there is one, reports that the failure has gone before it could matter.
	harmless func() bool
	cure     func()
}

// ailmentKind is a way in which a daemon can ail.
type ailmentKind struct {
	name     string
	destroys bool // it takes stored bytes away
	bring    func(*badDay, *daemon) ailment
}

var ailmentKinds = []ailmentKind{
	{"cut-mounts", false, (*badDay).cutFromMounts},
	{"cut-master", false, (*badDay).cutFromMaster},
	{"cut-server", false, (*badDay).cutFromServer},
	{"mtu", false, (*badDay).dropLarge},
	{"slow", false, (*badDay).slowDisk},
	{"hung", false, (*badDay).hangDisk},
	{"read-only", false, (*badDay).readOnlyDisk},
	{"clock", false, (*badDay).wrongClock},
	{"flip", true, (*badDay).flipBit},
	{"rollback", true, (*badDay).rollBack},
}

// cut drops or rejects all packets between a daemon and some hosts. used says that the work needs these links.
func (b *badDay) cut(d *daemon, hosts []string, used bool) (a ailment) {
	c, silent := b.cluster, b.rng.IntN(2) == 0
	b.note("%s is cut from %v, silently: %v", d.name, hosts, silent)
	set := func(f linkFault) {
		if silent {
			c.part(d.name, hosts, true, true, f != sound)
			return
		}
		for _, h := range hosts {
			c.net.breakLink(d.name, h, f)
			c.net.breakLink(h, d.name, f)
		}
	}
	set(rejects)
	if a.cure = func() { set(sound) }; used {
		a.names = append(slices.Clone(hosts), d.name)
	}
	return a
}

func (b *badDay) mounts() []string { return append(b.clientHosts(), writerHost, readerHost) }

func (b *badDay) cutFromMounts(d *daemon) ailment {
	if d.isMaster() {
		return b.cut(d, b.mounts(), d == b.leader())
	}
	return b.cut(d, []string{writerHost}, b.allServersWork())
}

func (b *badDay) cutFromMaster(d *daemon) ailment {
	other, leader := b.pick(b.cluster.masters, d), b.leader()
	return b.cut(d, []string{other.name}, d == leader || other == leader)
}

func (b *badDay) cutFromServer(d *daemon) ailment {
	if !d.isMaster() {
		b.witness.streams.Store(true)
	}
	return b.cut(d, []string{b.pick(b.cluster.servers(), d).name}, d == b.leader())
}

// allServersWork reports whether each write needs each chunk server. Else the mounts may never meet the one that ails.
func (b *badDay) allServersWork() bool { return len(b.cluster.servers()) == b.layout.Width() }

// ifAtWork returns the daemon's name if each write needs it.
func (b *badDay) ifAtWork(d *daemon) []string {
	if d.isMaster() || b.allServersWork() {
		return []string{d.name}
	}
	return nil
}

// dropLarge drops the large packets that a daemon receives, and perhaps also those that it sends.
func (b *badDay) dropLarge(d *daemon) ailment {
	c, both := b.cluster, b.rng.IntN(2) == 0
	b.note("%s gets no large packets, and sends none: %v", d.name, both)
	hosts := slices.DeleteFunc(append(b.mounts(), c.hosts(c.daemons())...), func(h string) bool { return h == d.name })
	set := func(f linkFault) {
		for _, h := range hosts {
			if c.net.breakLink(h, d.name, f); both {
				c.net.breakLink(d.name, h, f)
			}
		}
	}
	set(dropsLarge)
	return ailment{names: b.ifAtWork(d), cure: func() { set(sound) }}
}

// sparePebble returns rules that exempt the tables of a master from later rules. Pebble holds a sync.Mutex while it waits
// for its disk, and virtual time stands still if a goroutine waits for one.
func sparePebble() []disk.Rule { return []disk.Rule{{Path: "meta/*"}, {Path: "meta/*/*"}} }

// breakDisk applies a rule to one disk of a daemon, also after its restarts.
func (b *badDay) breakDisk(d *daemon, rule disk.Rule) ailment {
	dirs := b.cluster.dirsOf(d)
	dir := dirs[b.rng.IntN(len(dirs))]
	b.note("the disk is %s", dir)
	var rules []disk.Rule
	if d.isMaster() && rule.Err == nil {
		rules = sparePebble()
	}
	for depth := range 5 {
		rule.Path = dir[1:] + strings.Repeat("/*", depth)
		rules = append(rules, rule)
	}
	b.supervisor.setRules(d, rules)
	return ailment{names: []string{d.name}, cure: func() { b.supervisor.setRules(d, nil) }}
}

func (b *badDay) slowDisk(d *daemon) ailment {
	a := b.breakDisk(d, disk.Rule{Op: disk.OpSync, Delay: time.Duration(400+b.rng.IntN(1200)) * time.Millisecond})
	if a.names = b.ifAtWork(d); len(b.cluster.dirsOf(d)) > 1 {
		a.names = nil // the open chunks may all be on its other disks
	}
	return ailment{names: a.names, harmless: a.harmless, cure: func() {
		a.cure()
		time.Sleep(20 * time.Second) // the status goes by the last syncs, so the warning can come after the cure
	}}
}

func (b *badDay) hangDisk(d *daemon) ailment {
	thawed := make(chan struct{})
	a := b.breakDisk(d, disk.Rule{Do: func() { <-thawed }})
	return ailment{names: a.names, cure: func() {
		close(thawed)
		a.cure()
	}}
}

// readOnlyDisk does what ext4 does after an I/O error. The admin mounts the disk again, and restarts the daemon.
func (b *badDay) readOnlyDisk(d *daemon) ailment {
	a := b.breakDisk(d, disk.Rule{Err: syscall.EROFS})
	return ailment{names: a.names, cure: func() {
		a.cure()
		b.supervisor.restart(d, nil)
	}}
}

func (b *badDay) wrongClock(d *daemon) ailment {
	const year = 365 * 24 * time.Hour
	wrong := []time.Duration{2 * time.Hour, year + year/10, 20 * year}[b.rng.IntN(3)] * time.Duration(1-2*b.rng.IntN(2))
	boots := b.rng.IntN(3) == 0
	b.note("the clock is wrong by %v, from a start on: %v", wrong, boots)
	b.skewed.Store(true)
	clocks := b.cluster.clocks.of(d.name)
	if clocks.wrong.Store(int64(wrong)); boots {
		b.supervisor.restart(d, nil)
	}
	return ailment{names: []string{d.name}, cure: func() { clocks.wrong.Store(0) }}
}

// flipBit flips a bit in any file of a daemon. Most files are read at the start only, so the daemon mostly restarts.
func (b *badDay) flipBit(d *daemon) (a ailment) {
	mem := b.supervisor.diskOf(d)
	name, data := b.anyFile(mem, "/")
	// Files are filled with zeros ahead of their use.
	at := b.rng.IntN(max(len(strings.TrimRight(string(data), "\x00")), 1))
	restarts := b.rng.IntN(3) > 0
	b.note("a bit flips in %s at %d of %d, before a restart: %v", name, at, len(data), restarts)
	if err := mem.Flip(name, int64(at), 1<<b.rng.IntN(8)); err != nil {
		b.note("the file has just gone: %v", err)
	}
	if restarts {
		b.supervisor.restart(d, nil)
	}
	a.names = []string{d.name}
	a.harmless = func() bool {
		_, gone := b.supervisor.diskOf(d).Stat(name)
		return b.supervisor.serves(d) && (path.Ext(name) != ".sst" || gone != nil)
	}
	a.cure = func() {}
	return a
}

// anyFile draws a file that is not empty. Each entry of a folder has the same chance, so that the many chunks do not
// crowd the other files out.
func (b *badDay) anyFile(mem *disk.Mem, dir string) (name string, data []byte) {
	entries, _ := mem.ReadDir(dir) // it may just have gone
	for _, i := range b.rng.Perm(len(entries)) {
		if name = path.Join(dir, entries[i].Name); entries[i].Dir {
			name, data = b.anyFile(mem, name)
		} else {
			data, _ = disk.ReadFile(mem, name, 1<<30)
		}
		if len(data) > 0 {
			break
		}
	}
	return name, data
}

// rollBack reverts the daemon's virtual machine to a snapshot.
func (b *badDay) rollBack(d *daemon) ailment {
	b.supervisor.restart(d, b.copies[d])
	if d.isMaster() {
		return ailment{names: []string{d.name}, cure: func() {}}
	}
	return ailment{cure: func() {}} // it only lacks chunks, as after a long absence
}

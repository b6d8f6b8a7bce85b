package cluster

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"syscall"
	"testing"
	"time"

	"dfs"
	"dfs/client"
)

// workloadTrip is the round trip of each link.
const workloadTrip = time.Millisecond

// workload is what programs on some mounts do in one folder.
type workload struct {
	name          string
	mounts, units int
	trips         float64 // for each unit, at most
	prepare, run  workStep
}

type workStep func(users []user, dir dfs.Ino, units int)

// inOrder has one mount do each unit. A program needs some time of its own.
func inOrder(mount int, do func(u user, dir dfs.Ino, i int)) workStep {
	return func(users []user, dir dfs.Ino, units int) {
		for i := range units {
			do(users[mount], dir, i)
			time.Sleep(workloadTrip / 20)
		}
	}
}

// dealt deals the units out to all mounts, which work at once.
func dealt(pause time.Duration, begin func(u user, dir dfs.Ino) func(i int)) workStep {
	return func(users []user, dir dfs.Ino, units int) {
		var wg sync.WaitGroup
		for first, u := range users {
			wg.Go(func() {
				for i, do := first, begin(u, dir); i < units; i += len(users) {
					do(i)
					time.Sleep(pause)
				}
			})
		}
		wg.Wait()
	}
}

func workloads() []workload {
	data := content(1, 3000)
	write := func(u user, dir dfs.Ino, i int) { u.save(dir, fmt.Sprint(i), data, false) }
	stat := func(u user, dir dfs.Ino, i int) { u.attr(dir); u.find(dir, fmt.Sprint(i)) }
	read := func(u user, dir dfs.Ino, i int) { u.attr(dir); u.contents(u.find(dir, fmt.Sprint(i)), data) }
	remove := func(u user, dir dfs.Ino, i int) { stat(u, dir, i); u.unlink(dir, fmt.Sprint(i)) }
	place := func(u user, dir dfs.Ino, i int) {
		u.save(dir, "new", data, false)
		u.walk(dir, fmt.Sprint(i))
		u.rename(dir, "new", dir, fmt.Sprint(i), 0)
	}
	fresh := inOrder(0, write)
	cold := func(users []user, dir dfs.Ino, n int) {
		fresh(users, dir, n)
		users[0].ok("close", users[0].fs.Close())
	}
	one := func(users []user, dir dfs.Ino, _ int) { write(users[0], dir, 0) }
	makers := func(u user, dir dfs.Ino) func(int) { return func(i int) { write(u, dir, i) } }
	writers := func(flags uint32) func(user, dfs.Ino) func(int) {
		return func(u user, dir dfs.Ino) func(int) {
			f := u.open(u.find(dir, "0"), syscall.O_WRONLY|flags)
			return func(i int) { u.write(f, data, int64(i*len(data))) }
		}
	}
	relay := dealt(0, func(u user, dir dfs.Ino) func(int) {
		return func(i int) {
			for _, there := u.walk(dir, fmt.Sprint(i)); !there; _, there = u.walk(dir, fmt.Sprint(i)) {
				time.Sleep(workloadTrip)
			}
			read(u, dir, i)
			place(u, dir, i+1)
		}
	})
	const block = 128 << 10
	large := func(users []user, dir dfs.Ino, n int) { users[0].save(dir, "0", make([]byte, n*block), true) }
	blocks := func(at func(i int) int) workStep {
		return func(users []user, dir dfs.Ino, n int) {
			f, p := users[1].open(users[1].find(dir, "0"), oRead), make([]byte, block)
			inOrder(1, func(u user, _ dfs.Ino, i int) { u.ok("read", errorOf(f.Read(u.t.Context(), p, int64(at(i)*block)))) })(users, dir, n)
		}
	}
	shuffled := rand.New(rand.NewPCG(1, 2)).Perm(64)
	all := []workload{
		{"fsync", 1, 60, 3.2, nil, inOrder(0, func(u user, dir dfs.Ino, i int) { u.save(dir, fmt.Sprint(i), data, true) })},
		{"stat-cold", 2, 200, 0.3, cold, inOrder(1, stat)},
		{"read-cold", 2, 200, 0.4, cold, inOrder(1, read)},
		{"stream", 2, 64, 1.2, large, blocks(func(i int) int { return i })},
		{"ranges", 2, 64, 3, large, blocks(func(i int) int { return shuffled[i] })},
		{"other-read", 2, 200, 0.7, fresh, inOrder(1, read)},
		{"other-rm", 2, 200, 0.6, fresh, inOrder(1, remove)},
		{"other-chmod", 2, 200, 1.3, fresh, inOrder(1, func(u user, dir dfs.Ino, i int) {
			u.set(u.find(dir, fmt.Sprint(i)), client.SetAttr{Mode: new(uint32(0o600))})
		})},
		{"one-folder", 4, 800, 0.7, nil, dealt(workloadTrip/4, makers)},
		{"one-folder-slowly", 2, 60, 14, nil, dealt(20*workloadTrip, makers)},
		{"append", 2, 400, 1, one, dealt(workloadTrip/4, writers(syscall.O_APPEND))},
		{"one-file", 4, 1000, 4, one, dealt(2*workloadTrip, writers(0))},
		{"hand-over-2", 2, 60, 7.5, one, relay},
		{"hand-over-8", 8, 64, 11.5, one, relay},
	}
	for _, p := range []struct {
		name         string
		ping, pong   float64
		change, look func(u user, dir dfs.Ino, i int)
	}{
		{"create", 10.5, 8.5, write, stat},
		{"mkdir", 7.5, 6, func(u user, dir dfs.Ino, i int) { u.walk(dir, fmt.Sprint(i)); u.mkdir(dir, fmt.Sprint(i)) }, stat},
		{"list", 11.5, 11, write, func(u user, dir dfs.Ino, _ int) { u.attr(dir); u.list(dir) }},
		{"replace", 14, 11, func(u user, dir dfs.Ino, _ int) { place(u, dir, 0) }, func(u user, dir dfs.Ino, _ int) { read(u, dir, 0) }},
		{"remove", 13, 9, write, remove},
	} {
		rounds := func(changers int) workStep {
			return func(users []user, dir dfs.Ino, n int) {
				for i := range n {
					p.change(users[i%changers], dir, i)
					p.look(users[1-i%changers], dir, i)
				}
			}
		}
		all = append(all, workload{"ping-" + p.name, 2, 40, p.ping, nil, rounds(1)}, workload{"pong-" + p.name, 2, 40, p.pong, nil, rounds(2)})
	}
	return all
}

// Without a heuristic, the log of this test shows what that heuristic wins and costs, on any machine.
func TestWorkloadsTakeFewRoundTrips(t *testing.T) {
	for _, w := range workloads() {
		t.Run(w.name, func(t *testing.T) {
			timed(t, Options{Lag: workloadTrip}, func(t *testing.T, c *Cluster) {
				users := make([]user, w.mounts)
				for i := range users {
					users[i], _ = c.awayBy(t, workloadTrip, fmt.Sprint(i))
				}
				time.Sleep(time.Second) // the clients attach
				dir := users[0].mkdir(dfs.RootIno, "dir")
				if w.prepare != nil {
					w.prepare(users, dir, w.units)
				}
				time.Sleep(time.Second) // the leader gets all that
				began, units := time.Now(), float64(w.units)
				w.run(users, dir, w.units)
				var asked, recalls float64
				for _, u := range users {
					asked, recalls = asked+float64(u.fs.Stats().Asked), recalls+float64(u.fs.Stats().Recalls)
				}
				trips := float64(time.Since(began)) / float64(workloadTrip) / units
				if t.Logf("%s: %.2f round trips, %.2f questions, %.2f recalls", w.name, trips, asked/units, recalls/units); trips > w.trips {
					t.Errorf("want %v round trips at most", w.trips)
				}
			})
		})
	}
}

package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/internal/turn"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/lease"
	"dfs/proto/metapb"
)

// walksAtOnce is how many walks through trees the leader makes at the same time, for clones and for dfs du.
const walksAtOnce = 4

// treeJobs runs clones and removals, all at the same time. See docs/trees.md.
type treeJobs struct {
	l         *leadership
	kick      wait.Kick     // a job has started
	walks     chan struct{} // has an element for each walk
	noting    chan struct{} // has an element while a user's event goes into the audit log
	proposing turn.Mutex    // held over the proposal of a step, so that the steps of many jobs do not share a batch

	mu      sync.Mutex
	running map[uint64]*treeRun
}

// treeRun is what the leader knows of a job beside its row. treeJobs.mu guards it.
type treeRun struct {
	interrupt context.CancelFunc // ends the present attempt
	trouble   string             // why the last attempt has failed
	began     time.Time          // of the present attempt
	before    int64              // files that were done then
}

func newTreeJobs(l *leadership) *treeJobs {
	return &treeJobs{l: l, kick: wait.NewKick(), walks: make(chan struct{}, walksAtOnce), noting: make(chan struct{}, 1), running: map[uint64]*treeRun{}}
}

// run gives each job that has not ended a goroutine.
func (t *treeJobs) run() {
	l := t.l
	for more := true; more; more = t.kick.Wait(l.ctx, jobsEvery) {
		var list []*meta.TreeJob
		l.log("cannot read the jobs", l.s.node.LocalRead(func(v meta.View) (err error) {
			list, err = v.TreeJobs()
			return err
		}))
		t.mu.Lock()
		for _, j := range list {
			if !j.State.Ended() && t.running[j.ID] == nil {
				r := &treeRun{interrupt: func() {}}
				t.running[j.ID] = r
				l.Go(func() { t.drive(j.ID, r) })
			}
		}
		t.mu.Unlock()
	}
}

// drive makes attempts until the job has ended.
func (t *treeJobs) drive(id uint64, r *treeRun) {
	l := t.l
	for ended := false; !ended && l.ctx.Err() == nil; {
		ctx, interrupt := context.WithCancel(l.ctx)
		t.mu.Lock()
		r.interrupt = interrupt
		t.mu.Unlock()
		var err error
		if ended, err = t.attempt(ctx, id, r); err != nil && ctx.Err() == nil {
			l.log("a job is interrupted, and will continue", err)
			t.mu.Lock()
			r.trouble = cutText(status.Convert(err).Message())
			t.mu.Unlock()
			wait.For(ctx, jobsRetry)
		}
		interrupt()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.running, id)
}

// attempt continues a job from its row. A verdict stops the job, and the next attempt cleans up.
func (t *treeJobs) attempt(ctx context.Context, id uint64, r *treeRun) (ended bool, err error) {
	j, err := t.job(ctx, id)
	if errors.Is(err, dfs.ENOENT) || err == nil && j.State.Ended() {
		return true, nil
	}
	if err = cmp.Or(err, t.l.leases.Ready(ctx)); err != nil {
		return false, err
	}
	t.mu.Lock()
	r.trouble, r.began, r.before = "", time.Now(), j.Done.Files
	t.mu.Unlock()
	if j.Kind == meta.JobRemove {
		err = (&pruning{t: t, job: j}).run(ctx)
	} else {
		err = (&cloning{t: t, job: j}).run(ctx)
	}
	if errno, _ := verdict(err); j.Stop == 0 && (errno != 0 || status.Code(err) == codes.FailedPrecondition) {
		err = t.stop(ctx, &meta.StopTreeJob{Job: id, State: meta.JobFailed, Error: cutText(status.Convert(err).Message())})
	}
	return false, err
}

func (t *treeJobs) job(ctx context.Context, id uint64) (j *meta.TreeJob, err error) {
	err = t.l.s.read(ctx, func(v meta.View) (err error) {
		j, err = v.TreeJob(id)
		return err
	})
	return j, err
}

// stop has a job clean up. It fails with EAGAIN if the job has ended.
func (t *treeJobs) stop(ctx context.Context, op *meta.StopTreeJob) error {
	if _, err := t.step(ctx, op); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.running[op.Job]; r != nil {
		r.interrupt()
	}
	return nil
}

// step proposes a command that changes nothing that a mount has cached. A refusal is a dfs.Errno.
func (t *treeJobs) step(ctx context.Context, op meta.Op) (meta.Reply, error) {
	l := t.l
	t.proposing.Lock()
	defer t.proposing.Unlock()
	if err := ctx.Err(); err != nil {
		return meta.Reply{}, l.s.failure(err)
	}
	replies, err := l.s.node.ProposeIn(l.ctx, l.term, []meta.Command{{Time: l.s.now(), Op: op}})
	if err != nil {
		return meta.Reply{}, l.s.failure(err)
	}
	return replies[0], replies[0].Errno.Err()
}

// change is step for a command that changes names. It works on full disks too, so that users can make room.
func (t *treeJobs) change(ctx context.Context, cred dfs.Cred, op meta.Op) (meta.Reply, error) {
	l := t.l
	m := &mutation{l: l, req: &metapb.MutateRequest{}, commands: []meta.Command{{Cred: cred, Op: op}}}
	// The recalls come first, because the locks of many names would stop unrelated changes while a mount is slow.
	_, _, inos := lease.Footprint(m.commands)
	if err := l.leases.ChangeKeeping(ctx, 0, inos, inos, false); err != nil {
		return meta.Reply{}, err
	}
	defer l.leases.Done(inos, false)
	if _, large := op.(*meta.Prune); large {
		t.proposing.Lock()
		defer t.proposing.Unlock()
	}
	defer m.end()
	if err := m.lock(ctx); err != nil {
		return meta.Reply{}, err
	}
	m.commands[0].Time = l.s.now()
	replies, err := m.propose(m.commands)
	if err != nil {
		return meta.Reply{}, err
	}
	l.suspect(replies[0].Orphaned...)
	return replies[0], replies[0].Errno.Err()
}

// walk calls fn with a frozen state, when the leader is not making too many walks.
func (t *treeJobs) walk(ctx context.Context, fn func(meta.View) error) error {
	select {
	case t.walks <- struct{}{}:
		defer func() { <-t.walks }()
	case <-ctx.Done():
		return t.l.s.failure(ctx.Err())
	}
	return t.l.s.readLong(ctx, fn)
}

// Bounds of removing a tree.
const (
	prunePasses = 16 // through a tree in which programs go on creating files
	prunePage   = 64 // entries of each folder that a pass has in memory
	pruneNames  = 64 // that are tried for a rest
)

// pruning removes the tree of a job, and ends the job.
type pruning struct {
	t       *treeJobs
	job     *meta.TreeJob
	removed uint64 // names, in this pass
	stay    int    // likewise
	example string // the first name that stays
}

// pruned is a folder that a pass is in.
type pruned struct {
	up      *pruned
	entry   meta.Entrance
	entries []dfs.Entry
	cookie  uint64
	end     bool
}

func (p *pruning) run(ctx context.Context) error {
	j := p.job
	removes := j.Top != 0 && (j.Kind == meta.JobClone || j.Stop == 0)
	for pass := 0; removes && pass < prunePasses; pass++ {
		p.removed, p.stay = 0, 0
		if err := p.pass(ctx); err != nil {
			return err
		}
		removes = p.removed > 0
	}
	return p.end(ctx)
}

// pass removes each name once, a folder after its entries.
func (p *pruning) pass(ctx context.Context) error {
	l, cred := p.t.l, p.job.Rights()
	if err := l.leases.AwaitDowngrade(ctx, 0, p.job.Top); err != nil {
		return err
	}
	for at := (&pruned{entry: meta.Entrance{Ino: p.job.Top}}); at != nil; {
		var batch []*pruned
		err := l.s.node.Frozen(func(v meta.View) (err error) {
			for at != nil && len(batch) < meta.PruneMax && err == nil {
				switch {
				case len(at.entries) > 0:
					e := at.entries[0]
					next := &pruned{up: at, entry: meta.Entrance{Folder: at.entry.Ino, Name: e.Name, Ino: e.Ino}}
					if at.entries, at.cookie = at.entries[1:], e.Cookie; e.Type == dfs.TypeDir {
						at = next
					} else {
						batch = append(batch, next)
					}
				case !at.end:
					err = at.list(v, cred)
				default:
					if at.up != nil {
						batch = append(batch, at)
					}
					at = at.up
				}
			}
			return err
		})
		if err = cmp.Or(l.s.failure(err), p.prune(ctx, batch)); err != nil {
			return err
		}
	}
	return nil
}

// list reads the next entries. A folder that is closed to the user or gone has none.
func (f *pruned) list(v meta.View, cred dfs.Cred) error {
	const search = 1
	var page meta.Listing
	err := v.Access(cred, f.entry.Ino, search)
	if err == nil {
		page, err = v.ReadDir(cred, f.entry.Ino, f.cookie, prunePage, false)
	}
	f.entries, f.end = page.Entries, page.End || err != nil
	_, failure := verdict(err)
	return failure
}

func (p *pruning) prune(ctx context.Context, batch []*pruned) error {
	if len(batch) == 0 {
		return nil
	}
	op := &meta.Prune{Job: p.job.ID}
	for _, f := range batch {
		op.Entries = append(op.Entries, f.entry)
	}
	r, err := p.t.change(ctx, dfs.Cred{}, op)
	if p.stay == 0 && len(r.Skipped) > 0 {
		f := batch[slices.IndexFunc(batch, func(f *pruned) bool { return f.entry.Ino == r.Skipped[0] })]
		for p.example = f.entry.Name; f.up.up != nil && len(p.example) < dfs.NameMax; f = f.up {
			p.example = f.up.entry.Name + "/" + p.example
		}
	}
	p.removed, p.stay = p.removed+r.Copied, p.stay+len(r.Skipped)
	p.t.l.reapNow(false) // so that the quotas have their room when the job ends
	return err
}

// end frees the top, or gives the rest a name.
func (p *pruning) end(ctx context.Context) error {
	l, j := p.t.l, p.job
	op := &meta.EndTreeJob{Job: j.ID, Top: j.Top, Name: j.Name}
	var path string
	err := l.s.read(ctx, func(v meta.View) (err error) {
		if op.Folder, err = v.Home(j); err == nil && op.Folder != j.Folder {
			op.Shelter = true
			path, err = v.Within(j.Within).Path(op.Folder)
		}
		_, failure := verdict(err)
		return failure
	})
	why := "programs went on creating files in it"
	switch {
	case j.Stop != 0:
		why = cmp.Or(j.Error, "the job was cancelled")
	case p.stay > 0 && p.removed == 0:
		why = fmt.Sprintf("the user may not remove %d of its names, such as %.200q", p.stay, p.example)
	}
	for try := 0; err == nil; try++ {
		if op.Error = why + ": the rest is back under its name"; try > 0 || op.Shelter {
			op.Name = fmt.Sprintf("%s.rest-of-job-%d", j.Name[:min(len(j.Name), dfs.NameMax-64)], j.ID)
			if try > 1 {
				op.Name += fmt.Sprint("-", l.s.now().Time().UnixNano())
			}
			op.Error = fmt.Sprintf("%s: the rest is back as %.100q, because its name is taken", why, op.Name)
		}
		if op.Shelter {
			op.Error = fmt.Sprintf("%s: its folder is gone, so root finds the rest in %.100q in %.100q", why, op.Name, cmp.Or(path, "/"))
		}
		op.Error = cutText(op.Error)
		if _, err = p.t.change(ctx, dfs.Cred{}, op); err == nil {
			l.reapNow(false)
			return nil
		} else if errors.Is(err, dfs.EEXIST) && try < pruneNames {
			err = nil
		}
	}
	return err
}

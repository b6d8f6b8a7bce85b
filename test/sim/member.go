package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/client"
	"dfs/proto/adminpb"
)

// Limits of what an admin does meanwhile.
const (
	serversMax = 7 // chunk servers of a class at a time: more take long and show nothing new
	askTimeout = 10 * time.Second
	askEvery   = time.Second

	drainTimeout = 2 * time.Minute // then one more server is added
)

// ask sends one request to the masters, as an admin does.
func (c *cluster) ask(fn func(ctx context.Context, a adminpb.AdminClient) error) error {
	return c.call(askTimeout, func(ctx context.Context, conn *grpc.ClientConn) error { return fn(ctx, adminpb.NewAdminClient(conn)) })
}

func (c *cluster) setServer(name string, change adminpb.SetServerRequest_Change, successor string) error {
	return c.ask(func(ctx context.Context, a adminpb.AdminClient) error {
		_, err := a.SetServer(ctx, &adminpb.SetServerRequest{Name: name, Change: change, Successor: successor})
		return err
	})
}

// unknown reports whether the server or master of a request no longer exists. An earlier request, whose answer
// was lost, has taken effect.
func unknown(err error) bool { return status.Code(err) == codes.NotFound }

// join starts one more chunk server; nil when there are enough, or it is too late.
func (r *run) join(class string) *daemon {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ending || len(r.cluster.serversOf(class)) >= serversMax {
		return nil
	}
	d := r.cluster.newServerOf(class)
	r.cluster.start(d)
	return d
}

// heeded returns what is wrong with the cluster. If the status asks for more servers, it starts one: several
// may have been lost and drained at once.
func (r *run) heeded() func() error {
	c, next := r.cluster, time.Now()
	return func() error {
		class, err := "", c.healthy()
		if strings.Contains(fmt.Sprint(err), "class "+coldClass+" has") {
			class = coldClass
		}
		if err != nil && strings.Contains(err.Error(), "POLICY_UNSATISFIED") && time.Now().After(next) && len(c.serversOf(class)) < serversMax {
			next = time.Now().Add(drainTimeout)
			r.mu.Lock()
			defer r.mu.Unlock()
			c.start(c.newServerOf(class))
		}
		return err
	}
}

// drain moves a chunk server's data to other servers, or to a successor, and removes the server, while faults
// continue. The end of the run waits for it.
func (r *run) drain(d, successor *daemon, patience time.Duration) {
	c := r.cluster
	change, to := adminpb.SetServerRequest_DRAIN, ""
	if successor != nil {
		change, to = adminpb.SetServerRequest_REPLACE, successor.name
	}
	for end := time.Now().Add(patience); ; time.Sleep(askEvery) {
		err := c.setServer(d.name, change, to)
		if err == nil || unknown(err) {
			break
		}
		if time.Now().After(end) { // there are too few servers, or this one is down
			r.logger.Info("a server is not drained", "node", d.name, "err", err)
			r.later(func() error { // the last request may still take effect
				if err := c.setServer(d.name, adminpb.SetServerRequest_RESUME, ""); !unknown(err) {
					return err
				}
				return nil
			})
			return
		}
	}
	add := time.Now().Add(drainTimeout)
	r.later(func() error {
		if err := c.setServer(d.name, adminpb.SetServerRequest_REMOVE, ""); err != nil && !unknown(err) {
			if time.Now().After(add) { // since then too few servers are left, or another admin has cancelled the drain
				r.join(d.class)
				if err := c.setServer(d.name, adminpb.SetServerRequest_DRAIN, ""); err != nil {
					r.logger.Info("a server is not drained again", "node", d.name, "err", err)
				}
				add = time.Now().Add(drainTimeout)
			}
			return err
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		c.dismiss(d)
		return nil
	})
}

// later repeats fn until it succeeds. The run waits for all of these before its last checks.
func (r *run) later(fn func() error) {
	r.chores.Go(func() {
		r.cluster.until("end of what an admin has begun", r.length+healTimeout, askEvery, func() error {
			if r.failed() {
				return nil
			}
			return fn()
		})
	})
}

// lose takes a chunk server's disk away for good. If the masters say that no data depends on it, the server is
// removed, and a new one joins. Otherwise the disk comes back.
func (r *run) lose(rng *rand.Rand, d *daemon, patience time.Duration) {
	c := r.cluster
	r.mu.Lock()
	if !d.runs() {
		r.mu.Unlock()
		return
	}
	d.lost = true
	c.stop(rng, true, d)
	r.mu.Unlock()
	r.join(d.class)
	for end := time.Now().Add(patience); ; time.Sleep(askEvery) {
		err := c.setServer(d.name, adminpb.SetServerRequest_REMOVE, "")
		if err != nil && !unknown(err) && time.Now().Before(end) {
			continue
		}
		r.mu.Lock()
		if err == nil || unknown(err) {
			c.dismiss(d)
			r.mu.Unlock()
			return
		}
		d.lost = false
		c.start(d)
		r.mu.Unlock()
		break
	}
	r.drain(d, nil, patience) // the last request may still take effect
}

// renew replaces a master by an empty one.
func (r *run) renew(rng *rand.Rand, d *daemon) {
	c := r.cluster
	r.later(func() error {
		err := c.ask(func(ctx context.Context, a adminpb.AdminClient) error {
			_, err := a.RemoveMaster(ctx, &adminpb.RemoveMasterRequest{Name: d.name})
			return err
		})
		if err != nil && !unknown(err) {
			return err
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		if d.runs() {
			c.stop(rng, true, d)
		}
		d.disk, d.joins = newDisk(), true
		c.start(d)
		return nil
	})
}

// layouts are the policies between which files are converted. Each survives the loss of two servers.
var layouts = []string{"copies=3", "ec=2+2", "ec=3+2"}

// convert changes the policy of all files, and has the masters convert them, as `dfs policy set` and `dfs
// policy apply` do.
func (r *run) convert(rng *rand.Rand, f fault) {
	c := r.cluster
	path := "/"
	if i := rng.IntN(len(r.writers) + 1); i > 0 {
		path = fmt.Sprint("/c", i-1)
	}
	layout, err := dfs.ParseLayout(layouts[rng.IntN(len(layouts))])
	if err != nil {
		r.failf("%v", err)
		return
	}
	fs, err := c.dial(fmt.Sprint("admin-", f.seed%1000), func() {})
	if err != nil {
		r.logger.Info("nobody can change a policy", "err", err)
		return
	}
	attr, err := fs.Stat(context.Background(), path)
	if err == nil {
		err = fs.SetPolicy(context.Background(), root, attr.Ino, layout)
	}
	if err = errors.Join(err, fs.Close()); err != nil { // for instance, too few servers
		r.logger.Info("a policy is not changed", "path", path, "policy", layout, "err", err)
		return
	}
	r.later(func() error { return c.apply(path, attr.Ino) })
}

// apply starts the conversion of all files.
func (c *cluster) apply(path string, ino dfs.Ino) error {
	return c.ask(func(ctx context.Context, a adminpb.AdminClient) error {
		_, err := a.StartJob(ctx, &adminpb.StartJobRequest{Kind: "convert", Path: path, Ino: uint64(ino)})
		return err
	})
}

// applyAll starts a conversion that has no reason to leave anything out.
func (c *cluster) applyAll() error {
	fs, err := c.dial("admin-last", func() {})
	if err != nil {
		return err
	}
	top, err := fs.Stat(context.Background(), "/")
	if err == nil {
		err = keepPolicies(fs, top)
	}
	if err = errors.Join(err, fs.Close()); err != nil {
		return err
	}
	return c.apply("/", dfs.RootIno)
}

// keepPolicies confirms the policy of each subfolder that differs from its parent, as a failed conversion advises.
func keepPolicies(fs *client.FS, dir dfs.Attr) error {
	for cookie := uint64(0); ; {
		l, err := fs.ReadDir(context.Background(), root, dir.Ino, cookie, 1000, true)
		for _, e := range l.Entries {
			if cookie = e.Cookie; e.Type != dfs.TypeDir {
				continue
			}
			if e.Attr.Layout != dir.Layout {
				err = errors.Join(err, fs.SetPolicy(context.Background(), root, e.Ino, e.Attr.Layout))
			}
			err = errors.Join(err, keepPolicies(fs, e.Attr))
		}
		if err != nil || len(l.Entries) == 0 {
			return err
		}
	}
}

// jobsDone returns which jobs are not done. Those before the last may have failed for a subfolder, because convert sets
// the policy of one folder only.
func (c *cluster) jobsDone() error {
	var list []*adminpb.Job
	err := c.ask(func(ctx context.Context, a adminpb.AdminClient) error {
		reply, err := a.Jobs(ctx, &adminpb.JobsRequest{})
		list = reply.GetJobs()
		return err
	})
	list = slices.DeleteFunc(list, func(j *adminpb.Job) bool { return j.Kind != "convert" })
	for i, j := range list {
		excused := i < len(list)-1 && j.State == "failed" && strings.Contains(j.Error, "this folder has inherited")
		if j.State != "done" && !excused {
			err = errors.Join(err, fmt.Errorf("job %s of %s %s: %s %s", j.Id, j.Target, j.State, j.Text, j.Error))
		}
	}
	return err
}

// keptAs returns which files do not have the policy of their folder.
func (r *run) keptAs() error {
	files := map[string]string{guardPath(0): "/", guardPath(1): "/", "/journal": "/"}
	for i := range r.writers {
		dir := fmt.Sprint("/c", i)
		files[dir+"/replaced"] = dir
		for k := range cellBytes {
			files[pathOf(i, k)] = dir
		}
	}
	where := func(path string) (*adminpb.WhereReply, error) {
		var reply *adminpb.WhereReply
		err := r.cluster.ask(func(ctx context.Context, a adminpb.AdminClient) (err error) {
			reply, err = a.Where(ctx, &adminpb.WhereRequest{Path: path})
			return err
		})
		if err == nil && reply.Errno != 0 {
			err = dfs.Errno(reply.Errno)
		}
		return reply, err
	}
	for path, dir := range files {
		folder, err := where(dir)
		if err != nil {
			return err
		}
		file, err := where(path)
		if err != nil {
			return err
		}
		for _, e := range file.Extents {
			if have, want := dfs.ChunkID(e.Chunk).Layout(), dfs.Layout(folder.Layout); have != want {
				return fmt.Errorf("%s is kept as %v, and its folder says %v", path, have, want)
			}
		}
	}
	return nil
}

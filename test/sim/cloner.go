package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	"dfs"
	"dfs/client"
	"dfs/meta"
	"dfs/proto/adminpb"
)

// cloner clones, cancels and removes trees while the faults happen. Every other clone goes into another area, so that the
// leader writes bytes for it.
type cloner struct {
	*run
	rng    *rand.Rand
	fs     *client.FS
	files  map[string][]byte // of the source, by path in it
	asked  []*adminpb.TreeJobRequest
	intact map[string]bool // the paths of clones for which no removal was asked

	besideFull map[adminpb.TreeJobRequest_Kind]int // requests that got a job while a disk was full
}

const (
	clonedTop    = "/cloned"
	clonedSource = clonedTop + "/source"
	clonedArea   = clonedTop + "/area"
	clonedDepth  = 12 // a clone needs a command for each
)

// newCloner makes the source, before the faults begin.
func (r *run) newCloner() *cloner {
	k, ctx := &cloner{run: r, rng: r.fork(16), files: map[string][]byte{}, intact: map[string]bool{}}, context.Background()
	k.besideFull = map[adminpb.TreeJobRequest_Kind]int{}
	var err error
	if k.fs, err = r.cluster.dial("cloner", func() {}); err != nil {
		r.failf("cloner: %v", err)
		return nil
	}
	r.cluster.until("tree to clone", bootTimeout, askEvery, func() error {
		_, err := k.fs.MkdirAll(ctx, root, clonedSource+strings.Repeat("/d", clonedDepth), 0o755)
		for i := range clonedDepth {
			path := strings.Repeat("/d", i) + "/f"
			k.files[path] = bytes.Repeat([]byte(path), 1+100*i)
			for _, name := range []string{clonedSource + path, fmt.Sprint(clonedTop, "/beside", i)} { // so that the source shares its records
				f, oerr := k.fs.OpenPath(ctx, root, name, uint32(os.O_RDWR|os.O_CREATE), 0o644)
				if err = errors.Join(err, oerr); oerr == nil {
					_, werr := f.Write(ctx, k.files[path], 0)
					f.Release()
					err = errors.Join(err, werr)
				}
			}
		}
		area, aerr := k.fs.MkdirAll(ctx, root, clonedArea, 0o755)
		return errors.Join(err, aerr, k.fs.Sync(ctx), r.cluster.ask(func(ctx context.Context, a adminpb.AdminClient) error {
			reply, err := a.SetQuota(ctx, &adminpb.SetQuotaRequest{Kind: adminpb.Quota_FOLDER, Number: uint64(area.Ino), FilesMax: new(int64(7 * clonedDepth))})
			if err == nil && !reply.Ready {
				err = errors.New("the quota is not ready")
			}
			return err
		}))
	})
	return k
}

// work goes on until the programs end. Any call may fail in a fault, and none may return something wrong.
func (k *cloner) work(until time.Time) {
	for n := 0; time.Now().Before(until) && !k.failed(); n++ {
		req := &adminpb.TreeJobRequest{
			Kind: adminpb.TreeJobRequest_CLONE, Nonce: uint64(n + 1), Source: []byte(clonedSource),
			Folder: []byte([]string{clonedTop, clonedArea}[n%2]), Name: fmt.Append(nil, "c", n),
		}
		req.Path = slices.Concat(req.Folder, []byte("/"), req.Name)
		choice := k.rng.IntN(6)
		if k.full.Load() > 0 && k.rng.IntN(3) == 0 { // users remove more when the disks are full
			choice = 3
		}
		switch {
		case choice < 3 || len(k.asked) == 0:
			k.asked, k.intact[string(req.Path)] = append(k.asked, req), true
			if id, _ := k.start(req); id != "" && choice == 0 {
				time.Sleep(time.Duration(k.rng.IntN(100)) * time.Millisecond)
				_ = k.cluster.ask(func(ctx context.Context, a adminpb.AdminClient) error {
					_, err := a.ControlJob(ctx, &adminpb.ControlJobRequest{Id: id, Change: adminpb.ControlJobRequest_CANCEL})
					return err
				})
			}
		case choice == 3:
			old := k.asked[k.rng.IntN(len(k.asked))]
			req.Kind, req.Folder, req.Name, req.Path = adminpb.TreeJobRequest_REMOVE, old.Folder, old.Name, old.Path
			delete(k.intact, string(old.Path))
			_, _ = k.start(req)
		case choice == 4:
			_, _ = k.start(k.asked[k.rng.IntN(len(k.asked))])
		default:
			_, _ = k.compare(string(k.asked[len(k.asked)-1].Path))
		}
		time.Sleep(time.Duration(k.rng.IntN(2000)) * time.Millisecond)
	}
}

func (k *cloner) start(req *adminpb.TreeJobRequest) (id string, err error) {
	err = k.cluster.ask(func(ctx context.Context, a adminpb.AdminClient) error {
		reply, err := a.StartTreeJob(ctx, req)
		id = reply.GetJob().GetId()
		return err
	})
	if id != "" && k.full.Load() > 0 {
		k.besideFull[req.Kind]++
	}
	return id, err
}

// compare reads a clone. If it has its name, it must be whole.
func (k *cloner) compare(top string) (there bool, err error) {
	ctx := context.Background()
	if _, err := k.fs.Stat(ctx, top); errors.Is(err, dfs.ENOENT) {
		return false, nil
	} else if err != nil || !k.intact[top] {
		return true, err
	}
	for path, want := range k.files {
		got, err := k.fs.ReadFile(ctx, root, top+path)
		if errors.Is(err, dfs.ENOENT) || err == nil && !bytes.Equal(got, want) {
			k.failf("%s has %d bytes, want %d: %v", top+path, len(got), len(want), err)
		}
		if err != nil {
			return true, err
		}
	}
	return true, nil
}

// ended lists the jobs, and fails while one runs.
func (k *cloner) ended() (jobs []*meta.TreeJob, err error) {
	var newest uint64
	for _, m := range k.cluster.masters {
		var list []*meta.TreeJob
		index, err := m.master.Inspect(func(v meta.View) (err error) { list, err = v.TreeJobs(); return err })
		if err != nil {
			return nil, err
		}
		if index > newest {
			newest, jobs = index, list
		}
	}
	if i := slices.IndexFunc(jobs, func(j *meta.TreeJob) bool { return !j.State.Ended() }); i >= 0 {
		return nil, fmt.Errorf("job %+v runs", *jobs[i])
	}
	return jobs, nil
}

// judge compares the clones with what their jobs say.
func (k *cloner) judge() error {
	jobs, err := k.ended()
	done, removed := map[string]int{}, map[string]bool{}
	for _, j := range jobs {
		switch {
		case j.Kind == meta.JobRemove && j.State != meta.JobDone:
			k.failf("job %+v has left a rest", *j)
		case j.Kind == meta.JobRemove:
			removed[j.Path] = true
		case j.State == meta.JobDone:
			done[j.Path]++
		}
		k.logger.Info("tree job", "kind", j.Kind, "state", j.State, "foreign", j.Foreign, "error", j.Error)
	}
	for i := 0; i < len(k.asked) && err == nil; i++ {
		path, there := string(k.asked[i].Path), false
		if there, err = k.compare(path); err == nil && (done[path] > 1 || there != (done[path] == 1 && !removed[path])) {
			k.failf("%s exists: %v, after %d clones; removed: %v", path, there, done[path], removed[path])
		}
	}
	return err
}

// end judges the clones of the healed cluster, and removes all. So nothing may be left of them.
func (k *cloner) end() {
	if c := k.cluster; !k.failed() && c.until("end of all clones", healTimeout, askEvery, k.judge) {
		c.until("removal of all clones", healTimeout, askEvery, func() error {
			_, err := k.start(&adminpb.TreeJobRequest{Kind: adminpb.TreeJobRequest_REMOVE, Nonce: 1 << 40, Name: []byte(clonedTop[1:])})
			if _, statErr := k.fs.Stat(context.Background(), clonedTop); err == nil && !errors.Is(statErr, dfs.ENOENT) {
				err = fmt.Errorf("%s is there: %v", clonedTop, statErr)
			}
			_, running := k.ended()
			return errors.Join(err, running)
		})
	}
	k.t.Logf("beside full disks: %d clones, %d removals", k.besideFull[adminpb.TreeJobRequest_CLONE], k.besideFull[adminpb.TreeJobRequest_REMOVE])
	_ = k.fs.Close() // it may report a session that a fault has ended
}

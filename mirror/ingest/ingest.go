// Package ingest copies a local folder, a bucket or a backup into a folder of dfs, for `dfs import` and `dfs backup restore`.
//
// A file gets its name when it is durable, and has been read back. A manifest notes that, so the next job skips the file unless
// one side has changed. What concerns a single name is reported as lost, and the job goes on.
package ingest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"dfs"
	"dfs/client"
	"dfs/internal/cli"
	"dfs/internal/exclude"
	"dfs/internal/pace"
	"dfs/internal/transfer"
	"dfs/internal/wait"
	"dfs/mirror/folder"
	"dfs/mirror/store"
	"dfs/mirror/tree"
	"dfs/object"
)

const (
	progressEvery = 500 * time.Millisecond
	countAfter    = 2 * time.Second // a shorter job needs no total
	skippedMax    = 100_000         // paths that a job remembers, to keep them from Delete
)

var root = dfs.Cred{Checked: true}

// An origin is what a job copies.
type origin interface {
	// feed calls take for each entry, in the order of package tree.
	feed(ctx context.Context, take func(*entry) error) error
	// count calls add with the size of each file.
	count(ctx context.Context, add func(size int64)) error
}

// job is a running transfer.Job.
type job struct {
	transfer.Job
	fs       *client.FS
	top      dfs.Attr // while names are missing, the last folder on the way
	missing  []string
	policies bool
	manifest *manifest
	limiter  pace.Limiter
	seed     maphash.Seed
	buffers  buffers

	skipped     map[string]bool
	going       []string               // the last name that was counted as removed, and such folders above it
	keepsObject func(path string) bool // of a bucket, or of the repository
	private     bool                   // a folder above the source keeps some users out
	unsure      bool                   // the source may have names that the job does not know

	mu       sync.Mutex
	listener func(transfer.Event)
	progress transfer.Progress
}

// Import copies a local folder or a bucket. It calls tell for one event at a time.
func Import(ctx context.Context, fs *client.FS, spec transfer.Job, tell func(transfer.Event)) error {
	j, err := newJob(ctx, fs, spec, tell)
	if err != nil {
		return err
	}
	open := openLocal
	if strings.HasPrefix(string(j.Source), "s3://") {
		open = openBucket
	} else {
		j.private = isBelowClosed(string(j.Source)) && !j.targetIsClosed(ctx)
	}
	from, err := open(ctx, j)
	if err != nil {
		return err
	}
	return j.run(ctx, from)
}

func newJob(ctx context.Context, fs *client.FS, spec transfer.Job, tell func(transfer.Event)) (*job, error) {
	j := &job{Job: spec, fs: fs, listener: tell, seed: maphash.MakeSeed(), skipped: map[string]bool{}}
	bounded, cancel := fs.Gateway().Bound(ctx)
	defer cancel()
	for fs.ClusterMap() == nil { // it follows the session, and names the cluster for the manifest
		if !wait.For(bounded, 5*time.Millisecond) {
			return nil, fmt.Errorf("the masters send no cluster map: %w", bounded.Err())
		}
	}
	return j, j.findTarget(ctx)
}

func (j *job) location() store.Location {
	a := j.Access
	return store.Location{URL: string(j.Source), Endpoint: a.Endpoint, Region: a.Region, AccessKey: a.AccessKey, SecretKey: a.SecretKey, CACert: a.CACert}
}

func (j *job) run(ctx context.Context, from origin) (err error) {
	if !j.Confirmed && len(j.missing) == 0 && j.top.Size > 0 {
		j.tell(transfer.Event{Asks: true})
		return nil
	}
	if j.manifest, err = openManifest(string(j.Manifest), j.fs.ClusterMap().Cluster, j.DryRun); err != nil {
		return err
	}
	defer func() {
		if err := j.manifest.close(); err != nil {
			j.note("the manifest is incomplete, so the next run compares more files: %v", err)
		}
	}()
	if j.DryRun {
		defer j.showProgress(ctx, from)()
		return j.source(from)(ctx, (&plan{job: j}).take)
	}
	lock, err := j.claimTarget(ctx)
	if err != nil {
		return err
	}
	defer lock.Unlock(ctx) // else it ends with the session
	defer j.showProgress(ctx, from)()
	_, err = folder.Write(ctx, j.fs, j.top.Ino, j.source(from), folder.Options{
		Policies: j.policies, Compare: true, Guard: !j.NewReaders,
		Delete: true, Keep: j.keeps, // each job removes the temporary files of a killed one
		Staging: &folder.Staging{Known: j.known, Kept: j.kept, Check: j.check},
		Lost:    func(path string, err error) error { j.lose(path, err); return nil },
	})
	return err
}

// source turns entries into records. It holds the top back, so that a refusal changes nothing.
func (j *job) source(from origin) tree.Source {
	return func(ctx context.Context, sink tree.Sink) error {
		var held *entry
		return from.feed(ctx, func(e *entry) error {
			for _, err := range e.lacks {
				j.lose(e.path, err)
			}
			switch {
			case e.err != nil && (e.path == "." && e.Kind == tree.Enter || isFatal(e.err)):
				return e.err
			case e.err != nil:
				j.skip(e)
				return nil
			case e.Kind == tree.Enter && e.path == ".":
				held = e
				return nil
			case held != nil && e.Kind == tree.Leave && j.Delete && held.old.Size > 0:
				return cli.Refusedf("%s has nothing to copy, so --delete would empty the target: is it the right place, and is it mounted?", j.Source)
			case held != nil:
				if err := sink(ctx, &held.Record); err != nil {
					return err
				}
				held = nil
			}
			err := sink(ctx, &e.Record)
			if e.Kind == tree.Put && err == nil {
				j.advance(func(p *transfer.Progress) { p.Done.Files++; p.Done.Bytes += e.Size - e.reached })
			}
			return err
		})
	}
}

// isFatal reports whether an error of the source would recur for each file.
func isFatal(err error) bool {
	_, is := errors.AsType[fatal](err)
	return is || errors.Is(err, context.Canceled) || errors.Is(err, store.ErrUnreachable) || errors.Is(err, store.ErrNoBucket)
}

type fatal struct{ error }

func (f fatal) Unwrap() error { return f.error }

func (j *job) skip(e *entry) {
	j.lose(e.path, fmt.Errorf("%w: %w", folder.ErrSkip, e.err))
	switch {
	case !j.Delete || j.unsure:
	case e.Kind == tree.Put && len(j.skipped) < skippedMax:
		j.skipped[e.path] = true
	default:
		j.unsure = true
		j.note("--delete removes nothing more, because a part of the source cannot be read")
	}
}

func (j *job) excludes(path string) bool {
	return len(j.Exclude) > 0 && exclude.Matches(j.Exclude, "/"+path)
}

// keeps decides about a name that only the target has.
func (j *job) keeps(at string) bool {
	j.going = slices.DeleteFunc(j.going, func(dir string) bool { return !strings.HasPrefix(at, dir+"/") })
	if !j.Delete || j.unsure || j.skipped[at] || j.excludes(at) || j.keepsObject != nil && j.keepsObject(at) || path.Base(at) == object.UploadsName {
		j.advance(func(p *transfer.Progress) { p.Removed -= int64(len(j.going)) })
		j.going = nil
		return true
	}
	j.going = append(j.going, at)
	j.advance(func(p *transfer.Progress) { p.Removed++ })
	return false
}

// pace waits until the rate allows a read from the source.
func (j *job) pace(ctx context.Context, n int) (err error) {
	if j.Rate > 0 {
		err = j.limiter.Wait(ctx, time.Now(), n, func() int64 { return j.Rate })
	}
	j.advance(func(p *transfer.Progress) { p.Read += int64(n) })
	return cmp.Or(err, ctx.Err())
}

func (j *job) tell(e transfer.Event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.listener(e)
}

func (j *job) note(format string, args ...any) {
	j.tell(transfer.Event{Note: fmt.Sprintf(format, args...)})
}

func (j *job) lose(path string, err error) {
	j.tell(transfer.Event{Lost: &transfer.Item{Path: []byte(path), Text: err.Error()}})
}

func (j *job) advance(change func(*transfer.Progress)) {
	j.mu.Lock()
	defer j.mu.Unlock()
	change(&j.progress)
}

// showProgress tells the progress until stop, and once more then. A second walk finds the total meanwhile.
func (j *job) showProgress(ctx context.Context, from origin) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var tasks sync.WaitGroup
	tasks.Go(func() {
		for began, more := time.Now(), true; more; {
			more = wait.For(ctx, progressEvery)
			j.advance(func(p *transfer.Progress) {
				p.Spent = time.Since(began)
				j.listener(transfer.Event{Progress: new(*p)})
			})
		}
	})
	tasks.Go(func() {
		if wait.For(ctx, countAfter) && from.count(ctx, func(size int64) {
			j.advance(func(p *transfer.Progress) { p.Total.Files++; p.Total.Bytes += size })
		}) == nil {
			j.advance(func(p *transfer.Progress) { p.Counted = true })
		}
	})
	return func() { cancel(); tasks.Wait() }
}

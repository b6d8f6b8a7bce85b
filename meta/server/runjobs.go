package server

import (
	"context"
	"errors"
	"sync"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/duty"
	"dfs/meta/group"
	"dfs/meta/repair"
)

// Mover moves the bytes of files. It is a client of the cluster in the process of a master.
type Mover interface {
	// Convert rewrites a file in a layout, and reports the bytes of each part.
	Convert(ctx context.Context, ino dfs.Ino, layout dfs.Layout, progress func(bytes uint64)) (dfs.Moved, error)
	// Gather rewrites bytes of files, packed together. It leaves out what was overwritten or removed meanwhile.
	Gather(ctx context.Context, list []dfs.FileExtent) error
	// Rewrite is Gather for runs of extents that follow each other in a file. Each run becomes one extent.
	Rewrite(ctx context.Context, runs [][]dfs.FileExtent) error
	// CopyBytes writes bytes one after the other into a file without a name, which exists while use runs.
	CopyBytes(ctx context.Context, list []dfs.FileExtent, use func(holder dfs.Ino) error) error
	// Close ends the client. No other method may be called after it.
	Close() error
}

// OpenMover returns a mover for the cluster.
type OpenMover func(context.Context) (Mover, error)

// errJobChanged says that an admin has paused or ended the job, or that another leader runs it.
var errJobChanged = errors.New("the job was changed meanwhile")

// jobs is the job that the leader runs. Jobs run one after the other.
type jobs struct {
	term  *group.Term
	group *group.Group
	open  OpenMover
	kick  wait.Kick // wakes Run

	mu      sync.Mutex
	id      uint64 // of the running job; 0: none
	stop    context.CancelFunc
	bytes   uint64 // converted by it
	files   uint64 // looked at by it
	lately  []repair.Progress
	trouble string // why the job of waits
	of      uint64 // the job that trouble is about
}

// NewJobs returns the runner of a term.
func NewJobs(t *group.Term, open OpenMover) *jobs {
	return &jobs{term: t, group: t.Group(), open: open, kick: wait.NewKick()}
}

// Wake says that there is a new job.
func (j *jobs) Wake() { j.kick.Wake() }

// Run runs the jobs in the replicated state.
func (j *jobs) Run() {
	for j.term.Context().Err() == nil {
		job, err := j.nextJob()
		j.term.Log("cannot read the jobs", err)
		if err == nil && job != nil {
			if err = j.runJob(job); err == nil || errors.Is(err, errJobChanged) {
				continue
			}
			j.term.Log("a job is interrupted, and will continue", err)
		}
		delay := jobsEvery
		if err != nil {
			delay = jobsRetry
		}
		j.kick.Wait(j.term.Context(), delay)
	}
}

// nextJob returns the job to run now; nil when there is none.
func (j *jobs) nextJob() (next *meta.Job, err error) {
	err = j.term.Read(func(v meta.View) error {
		next = nil
		list, err := v.Jobs()
		for i := range list {
			if list[i].State == meta.JobRuns && list[i].Kind == meta.JobConvert {
				next = &list[i]
				break
			}
		}
		return err
	})
	return next, err
}

func (j *jobs) runJob(job *meta.Job) error {
	ctx, stop := context.WithCancel(j.term.Context())
	defer stop()
	j.mu.Lock()
	j.id, j.stop, j.bytes, j.files, j.lately = job.ID, stop, job.Bytes, job.Files, nil
	j.mu.Unlock()
	defer func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.id, j.stop = 0, nil
	}()
	// From here on, a change of the job stops it. It may have been changed before.
	if again, err := j.nextJob(); err != nil {
		return err
	} else if again == nil || again.ID != job.ID || again.Revision != job.Revision {
		return errJobChanged
	}
	c := &conversion{jobs: j, job: *job, saved: time.Now(), over: map[dfs.Ino]bool{}}
	err := c.run(ctx)
	if err != nil && ctx.Err() != nil && j.term.Context().Err() == nil {
		return errJobChanged
	}
	if err != nil {
		j.troubled(job.ID, err)
	}
	return err
}

// troubled notes why a job waits.
func (j *jobs) troubled(id uint64, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.trouble, j.of = duty.CutText(err.Error()), id
}

// Times and bounds of jobs.
const (
	jobsEvery     = 10 * time.Second // between looks for jobs without a wake-up
	jobsRetry     = 2 * time.Second  // after an error
	saveEvery     = time.Second      // between notes of a job's progress
	convertPage   = 256              // entries of a folder in one part
	convertAtOnce = 8                // files converted at the same time
	convertTries  = 3                // attempts for a file
	extentsLook   = 1024             // extents read at once
	convertAgain  = 16               // looks for files that were moved or written meanwhile
)

// openMover returns a mover for this cluster.
func (s *Server) openMover(ctx context.Context) (Mover, error) {
	if s.cfg.Mover == nil {
		return nil, errors.New("this master cannot rewrite files")
	}
	masters, err := s.group.MasterAddrs()
	if err != nil {
		return nil, err
	}
	mover, err := s.cfg.Mover(ctx, masters)
	if err != nil {
		return nil, err // callers close each mover that is not nil
	}
	return mover, nil
}

package kube

import (
	"context"
	"errors"
	"log/slog"
	"net/url"
	"sync"
	"time"

	"dfs/internal/wait"
)

// The times of Kubernetes' own controllers. A holder stops well before another candidate may begin.
const (
	leaseDuration = 15 * time.Second
	renewDeadline = 10 * time.Second
	renewEvery    = 2 * time.Second

	microTime = "2006-01-02T15:04:05.000000Z07:00"
)

// Lease names the one of several programs that acts.
type Lease struct {
	Meta `json:"metadata"`
	Spec struct {
		Holder  string `json:"holderIdentity"`
		Seconds int    `json:"leaseDurationSeconds"`
		Renewed string `json:"renewTime,omitempty"`
	} `json:"spec"`
}

// Leases returns the path of the Leases of a namespace.
func Leases(namespace string) string {
	return "/apis/coordination.k8s.io/v1/namespaces/" + url.PathEscape(namespace) + "/leases"
}

var errStandby = errors.New("another pod holds the Lease")

// Election is one candidate for a Lease. It compares no clocks of different machines: a Lease has expired when the candidate
// has seen the same version of it for the whole duration.
type Election struct {
	Client    *Client
	Lease     Reference
	Candidate string // the name of its pod
	Logger    *slog.Logger

	version string // only Run uses these
	seen    time.Time
}

// Run calls lead whenever the candidate gets the Lease, until ctx ends. lead must return when its own context ends.
func (e *Election) Run(ctx context.Context, lead func(context.Context)) {
	said := ""
	for pause := time.Duration(0); wait.For(ctx, pause); pause = renewEvery {
		asked := time.Now()
		if err := e.write(ctx, e.Candidate); err != nil {
			if why := err.Error(); why != said && ctx.Err() == nil {
				said = why
				e.Logger.Info("standing by", "lease", e.Lease.Name, "why", said)
			}
			continue
		}
		said = ""
		e.Logger.Info("leading", "lease", e.Lease.Name)
		e.hold(ctx, asked, lead)
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), renewEvery)
	defer cancel()
	_ = e.write(last, "") // else the standby waits until the Lease expires
}

// hold renews the Lease while lead runs. The time of a renewal counts from before its request.
func (e *Election) hold(ctx context.Context, asked time.Time, lead func(context.Context)) {
	var leading sync.WaitGroup
	defer leading.Wait()
	term, end := context.WithCancel(ctx)
	defer end()
	expiry := time.AfterFunc(renewDeadline-time.Since(asked), end)
	defer expiry.Stop()
	leading.Go(func() { lead(term) })
	for wait.For(term, renewEvery) {
		asked = time.Now()
		if err := e.write(term, e.Candidate); err == nil {
			expiry.Reset(renewDeadline - time.Since(asked))
		} else if errors.Is(err, errStandby) {
			return
		}
	}
}

// write sets the holder, unless another candidate has the Lease. The API server refuses the second of two writers.
func (e *Election) write(ctx context.Context, holder string) error {
	ctx, cancel := context.WithTimeout(ctx, renewDeadline/2)
	defer cancel()
	l, err := e.read(ctx)
	if err != nil && (!IsNotFound(err) || holder == "") {
		return err
	}
	if l.ResourceVersion != e.version {
		e.version, e.seen = l.ResourceVersion, time.Now()
	}
	if l.Spec.Holder != "" && l.Spec.Holder != e.Candidate && time.Since(e.seen).Seconds() < float64(l.Spec.Seconds) {
		return errStandby
	}
	l.Name, l.Spec.Holder, l.Spec.Seconds, l.Spec.Renewed = e.Lease.Name, holder, int(leaseDuration.Seconds()), time.Now().UTC().Format(microTime)
	if l.ResourceVersion == "" {
		return e.Client.Create(ctx, Leases(e.Lease.Namespace), l, nil)
	}
	return e.Client.Update(ctx, Named(Leases(e.Lease.Namespace), l.Name), l, nil)
}

func (e *Election) read(ctx context.Context) (l Lease, err error) {
	err = e.Client.Get(ctx, Named(Leases(e.Lease.Namespace), e.Lease.Name), &l)
	return l, err
}

// Confirm returns nil if Kubernetes says just now that the candidate holds the Lease. A process that was paused asks that
// before it acts on old knowledge.
func (e *Election) Confirm(ctx context.Context) error {
	l, err := e.read(ctx)
	if err == nil && l.Spec.Holder != e.Candidate {
		return errStandby
	}
	return err
}

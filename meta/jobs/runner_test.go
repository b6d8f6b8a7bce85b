package jobs

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/internal/base/virtualtime"
	"dfs/internal/wait"
	"dfs/proto/adminpb"
)

var (
	errNotLeader = errors.New("not the leader")
	errBroken    = errors.New("broken for good")
)

type testTerm struct {
	wait.Group
	ctx    context.Context
	cancel context.CancelFunc
}

func (t *testTerm) Context() context.Context { return t.ctx }
func (*testTerm) Log(string, error)          {}
func (*testTerm) NotReady() error            { return errNotLeader }
func (t *testTerm) end()                     { t.cancel(); t.Wait() }

// naps is a made-up kind. A nap takes a minute, and its cleanup removes its row.
type naps struct {
	mu     sync.Mutex
	rows   map[string]bool
	faults map[string][]error // what the next calls of "resume ID" or "cleanup ID" return
	calls  []string
}

func newNaps(rows ...string) *naps {
	n := &naps{rows: map[string]bool{}, faults: map[string][]error{}}
	for _, id := range rows {
		n.rows[id] = true
	}
	return n
}

func (n *naps) call(what string) (err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.calls = append(n.calls, what)
	if list := n.faults[what]; len(list) > 0 {
		err, n.faults[what] = list[0], list[1:]
	}
	return err
}

func (n *naps) setRow(id string, exists bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.rows[id] = true; !exists {
		delete(n.rows, id)
	}
}

// lead begins a term. kind has the options.
func (n *naps) lead(t *testing.T, kind Kind[string]) (*testTerm, *Queue[string]) {
	term := &testTerm{}
	term.ctx, term.cancel = context.WithCancel(t.Context())
	t.Cleanup(term.end)
	kind.ID = func(id string) string { return id }
	kind.Fatal = func(err error) bool { return errors.Is(err, errBroken) }
	kind.Unfinished = func() ([]string, error) {
		n.mu.Lock()
		defer n.mu.Unlock()
		return slices.Sorted(maps.Keys(n.rows)), nil
	}
	kind.Resume = func(ctx context.Context, r *Run[string]) error {
		if err := n.call("resume " + r.Job); err != nil {
			return err
		}
		r.SetTrouble(nil)
		// If it ended during a look for rows, the runner could start it again, and a real kind would read its row to find that out.
		wait.For(ctx, time.Minute-time.Millisecond)
		return ctx.Err()
	}
	kind.Cleanup = func(ctx context.Context, r *Run[string]) error {
		err := errors.Join(n.call("cleanup "+r.Job), ctx.Err())
		n.setRow(r.Job, err != nil)
		return err
	}
	r := New(term)
	q := Add(r, kind)
	r.Run()
	return term, q
}

// expect lets some time pass, and compares the calls since the last time.
func (n *naps) expect(t *testing.T, after time.Duration, want string) {
	t.Helper()
	time.Sleep(after)
	synctest.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	if got := strings.Join(n.calls, ", "); got != want {
		t.Fatalf("the calls are %q, want %q", got, want)
	}
	n.calls = nil
}

func expectResult(t *testing.T, r *Run[string], want error) {
	t.Helper()
	if ended, err := r.Result(); !ended || !errors.Is(err, want) {
		t.Fatalf("ended: %v, with %v; want %v", ended, err, want)
	}
}

func TestNextLeaderContinuesAJob(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := newNaps("a")
		term, q := n.lead(t, Kind[string]{})
		n.expect(t, 30*time.Second, "resume a")
		r := q.Find("a")
		term.end()
		expectResult(t, r, errNotLeader)
		n.lead(t, Kind[string]{})
		n.expect(t, time.Hour, "resume a, cleanup a")
	})
}

func TestJobsTakeTurns(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := newNaps("a", "b")
		_, q := n.lead(t, Kind[string]{AtOnce: 1})
		n.expect(t, time.Second, "resume a")
		q.Cancel("a")
		n.expect(t, 0, "cleanup a, resume b")
		n.expect(t, time.Hour, "cleanup b")
	})
}

func TestRowIsFoundWithAndWithoutAWakeUp(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := newNaps()
		_, q := n.lead(t, Kind[string]{})
		n.expect(t, time.Second, "")
		n.setRow("a", true)
		q.Wake()
		n.expect(t, 0, "resume a")
		n.setRow("b", true)
		n.expect(t, lookEvery, "resume b")
	})
}

func TestFailedAttemptIsRepeatedAfterAPause(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := newNaps("a")
		n.faults["resume a"] = []error{status.Error(codes.Unavailable, "no room")}
		_, q := n.lead(t, Kind[string]{})
		n.expect(t, retryPause/2, "resume a")
		if got := q.Find("a").Trouble(); got != "no room" {
			t.Errorf("the job waits for %q", got)
		}
		n.expect(t, retryPause/2, "resume a")
		if got := q.Find("a").Trouble(); got != "" {
			t.Errorf("the job still waits for %q", got)
		}
	})
}

func TestResultComesOnlyAfterTheCleanup(t *testing.T) {
	for _, want := range []error{errBroken, ErrCancelled} {
		virtualtime.Test(t, func(t *testing.T) {
			n := newNaps()
			n.faults["cleanup a"] = []error{errBroken}
			_, q := n.lead(t, Kind[string]{OnRequest: true})
			if errors.Is(want, errBroken) {
				n.faults["resume a"] = []error{errBroken}
			}
			r := q.Start("a")
			synctest.Wait()
			q.Cancel("a") // it comes too late for the job that has failed
			n.expect(t, 0, "resume a, cleanup a")
			if ended, _ := r.Result(); ended {
				t.Fatal("the job has a result, although it has its row")
			}
			n.expect(t, retryPause, "cleanup a")
			expectResult(t, r, want)
		})
	}
}

func TestRequestsShareAJobAndAreBounded(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := newNaps("a")
		_, q := n.lead(t, Kind[string]{OnRequest: true, AtOnce: 2, Kept: time.Hour})
		n.expect(t, time.Minute, "")
		if err := q.Load(); err != nil {
			t.Fatal(err)
		}
		n.expect(t, time.Second, "resume a")
		b := q.Start("b")
		if q.Start("b") != b || q.Start("c") != nil {
			t.Fatal("a repeated request has got another job, or a third job has started")
		}
		n.expect(t, time.Minute, "resume b, cleanup a, cleanup b")
		expectResult(t, b, nil)
		if len(q.All()) != 2 || len(q.Running()) != 0 || q.Find("b") != nil {
			t.Fatalf("%d jobs are kept, and %d run", len(q.All()), len(q.Running()))
		}
		q.Start("b")
		n.expect(t, 2*time.Hour, "resume b, cleanup b")
		if len(q.All()) != 0 {
			t.Errorf("%d jobs are still kept", len(q.All()))
		}
	})
}

func TestRunnerListsInOrderAndFindsTheOwner(t *testing.T) {
	r, controlled := New(nil), ""
	for _, name := range []string{"z", "a"} {
		r.Show(Listing{
			List:    func(context.Context) ([]*adminpb.Job, error) { return []*adminpb.Job{{Id: name}}, nil },
			Owns:    func(id string) bool { return id == name },
			Control: func(context.Context, *adminpb.ControlJobRequest) error { controlled += name; return nil },
		})
	}
	if list, err := r.List(t.Context()); err != nil || len(list) != 2 || list[0].Id != "z" {
		t.Errorf("the list is %v: %v", list, err)
	}
	for id, want := range map[string]codes.Code{"a": codes.OK, "b": codes.NotFound} {
		if err := r.Control(t.Context(), &adminpb.ControlJobRequest{Id: id}); status.Code(err) != want {
			t.Errorf("job %s: %v", id, err)
		}
	}
	if controlled != "a" {
		t.Errorf("the request has reached %q", controlled)
	}
}

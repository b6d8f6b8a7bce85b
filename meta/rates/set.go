package rates

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs/internal/cli/text"
	"dfs/internal/protocol/format"
	"dfs/meta"
	"dfs/meta/leader"
	"dfs/proto/adminpb"
)

// Bounds of limits.
const (
	bytesMin  = 100 << 10 // each second. The kernel asks for up to 1 MiB at once, which takes 10 s even so
	limitsMax = 20_000    // their list fits into a reply
)

// Service serves adminpb.RatesServer.
type Service struct {
	adminpb.UnsafeRatesServer

	Leader func(context.Context) (*Leader, error)
}

// ListRates implements adminpb.RatesServer.
func (s *Service) ListRates(ctx context.Context, req *adminpb.ListRatesRequest) (*adminpb.ListRatesReply, error) {
	l, err := s.Leader(ctx)
	if err == nil {
		err = l.term.Group().Read(ctx, func(meta.View) error { return nil }) // another master may lead by now
	}
	if err != nil {
		return nil, err
	}
	return l.List(int(req.Most)), nil
}

// SetRate implements adminpb.RatesServer.
func (s *Service) SetRate(ctx context.Context, req *adminpb.SetRateRequest) (*adminpb.RateLimit, error) {
	l, err := s.Leader(ctx)
	if err != nil {
		return nil, err
	}
	name := strings.TrimSpace(string(req.Name))
	if name == "" {
		return nil, status.Errorf(codes.InvalidArgument, "the name of the %s is empty", KindText(req.Kind))
	}
	subject, err := l.subject(ctx, req.Kind, name)
	if err != nil {
		return nil, err
	}
	limit, err := l.change(ctx, subject, func(limit *adminpb.RateLimit) {
		limit.Read, limit.Write = *cmp.Or(req.Read, &limit.Read), *cmp.Or(req.Write, &limit.Write)
		limit.Operations = *cmp.Or(req.Operations, &limit.Operations)
	})
	l.term.Audit(ctx, err, "rate limit of %s %.100q: %s", KindText(subject.Kind), subject.Name, describe(limit))
	return limit, err
}

// describe returns the rates of a limit for the audit log.
func describe(limit *adminpb.RateLimit) string {
	rate := func(n uint64, shown string) string {
		if n == 0 {
			return "none"
		}
		return shown + "/s"
	}
	read, write, operations := limit.GetRead(), limit.GetWrite(), limit.GetOperations()
	return fmt.Sprintf("read %s, write %s, operations %s", rate(read, text.Bytes(read)), rate(write, text.Bytes(write)), rate(operations, fmt.Sprint(operations)))
}

// Check refuses a limit that cannot be stored, and raises the format level for one that can.
func (l *Leader) Check(ctx context.Context, limit *adminpb.RateLimit) error {
	for _, n := range [...]uint64{limit.Read, limit.Write} {
		if n > 0 && n < bytesMin {
			return status.Errorf(codes.InvalidArgument, "%s/s is below the lowest limit, %s/s: give a unit, as in 100MiB", text.Bytes(n), text.Bytes(bytesMin))
		}
	}
	if isEmpty(limit) {
		return nil
	}
	l.mu.Lock()
	full := len(l.pools) >= limitsMax && l.pools[idOf(limit)] == nil
	l.mu.Unlock()
	if full {
		return status.Errorf(codes.FailedPrecondition, "the cluster has %d rate limits: remove some with 'dfs rate remove'", limitsMax)
	}
	return l.term.Group().Failure(l.term.Need(ctx, format.RateLimits))
}

// Begin gives a new volume the limit of its storage class. A repeated call leaves what an admin has set meanwhile.
func (l *Leader) Begin(ctx context.Context, first *adminpb.RateLimit) error {
	_, err := l.change(ctx, first, func(limit *adminpb.RateLimit) {
		if isEmpty(limit) {
			limit.Read, limit.Write, limit.Operations = first.Read, first.Write, first.Operations
		}
	})
	return err
}

// End removes the limit of a volume, if it has one.
func (l *Leader) End(ctx context.Context, volume string) error {
	_, err := l.change(ctx, &adminpb.RateLimit{Kind: adminpb.RateLimit_VOLUME, Volume: volume}, func(limit *adminpb.RateLimit) {
		limit.Read, limit.Write, limit.Operations = 0, 0, 0
	})
	return err
}

// change stores what edit makes of the present rates of a subject, and returns that.
func (l *Leader) change(ctx context.Context, subject *adminpb.RateLimit, edit func(*adminpb.RateLimit)) (*adminpb.RateLimit, error) {
	l.changing.Lock()
	defer l.changing.Unlock()
	id, limit := idOf(subject), proto.CloneOf(subject)
	var before *adminpb.RateLimit
	l.mu.Lock()
	if p := l.pools[id]; p != nil {
		before = p.limit
	}
	l.mu.Unlock()
	limit.Read, limit.Write, limit.Operations = before.GetRead(), before.GetWrite(), before.GetOperations()
	if edit(limit); before == nil && isEmpty(limit) {
		return limit, nil
	}
	if err := l.Check(ctx, limit); err != nil {
		return nil, err
	}
	// The leader must learn the result, even if the caller gives up.
	err := leader.ChangeEntries(l.term.Context(), l.term.Term, func(v meta.View) ([]meta.Entry, error) {
		e, err := v.Entry(meta.RateTable, id)
		if err != nil {
			return nil, err
		}
		if e, err = leader.NextEntry(e, limit); isEmpty(limit) {
			e.Value = nil
		}
		return []meta.Entry{e}, err
	})
	if err != nil {
		return nil, err
	}
	l.install(limit, false)
	return limit, nil
}

package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs/internal/health"
	"dfs/meta"
	"dfs/proto/adminpb"
)

// unreadable is the one critical code that can be muted, for the chunks of that moment: a lock can keep a lost object for years.
const unreadable = "CHUNKS_UNREADABLE"

// muteMax bounds a mute, so that no warning is forgotten for good.
const muteMax = 365 * 24 * time.Hour

// Mute keeps the warnings and notes with a code out of the health for a while.
func (a audited) Mute(ctx context.Context, req *adminpb.MuteRequest) (*adminpb.MuteReply, error) {
	if a.leading.Load() == nil {
		return nil, a.notReady()
	}
	code, loss := health.Find(req.Code), ""
	switch {
	case code == nil:
		return nil, status.Errorf(codes.NotFound, "the leader knows no health code %.64q", req.Code)
	case req.Seconds < 0 || req.Seconds > int64(muteMax/time.Second):
		return nil, status.Error(codes.InvalidArgument, "a mute lasts a year at most")
	case code.Name == unreadable && req.Seconds > 0:
		st, err := a.Status(ctx, nil)
		if err != nil || st.Repair.GetLost() == 0 || slices.ContainsFunc(st.Servers, isDown) {
			return nil, cmp.Or(err, status.Error(codes.FailedPrecondition, "only data that is lost for good can be muted: start or remove the servers that are down, and see 'dfs check --lost'"))
		}
		loss = " " + a.lossOf(st)
	case code.Severity == critical && code.Name != unreadable:
		return nil, status.Errorf(codes.FailedPrecondition, "%s is critical: programs wait or fail, so it cannot be muted", code.Name)
	}
	op := &meta.SetConfig{Name: health.MutedPrefix + code.Name}
	if req.Seconds > 0 {
		op.Value = strconv.FormatInt(a.now().Sec+req.Seconds, 10) + loss
	}
	err := a.carry(ctx, op)
	what := "unmute"
	if req.Seconds > 0 {
		what = "mute for " + (time.Duration(req.Seconds) * time.Second).String()
	}
	a.audit(ctx, err, "health code %s: %s", code.Name, what)
	return &adminpb.MuteReply{}, a.failure(err)
}

// mute moves the reasons that an admin has muted to the list of mutes. A critical reason stays.
func (d *diagnosis) mute(settings map[string]string) {
	for _, code := range health.Codes {
		until, _ := health.Mute(settings, code.Name)
		if until <= d.s.now().Sec {
			continue
		}
		m := &adminpb.Mute{Code: code.Name, Until: until}
		d.Mutes = append(d.Mutes, m)
		d.Reasons = slices.DeleteFunc(d.Reasons, func(r *adminpb.HealthReason) bool {
			hidden := r.Code == code.Name && r.Severity != critical
			if hidden {
				m.Reasons = append(m.Reasons, r)
			}
			return hidden
		})
	}
}

// lossOf identifies the set of lost chunks.
func (s *Server) lossOf(st *adminpb.StatusReply) (text string) {
	if l := s.leading.Load(); l != nil {
		text = fmt.Sprintf("%d-%x", st.Repair.GetLost(), l.keeper.State().LostSum)
	}
	return text
}

// withoutMutedLoss returns the figures of repair that count for the health.
func (d *diagnosis) withoutMutedLoss(settings map[string]string) *adminpb.Repair {
	r := proto.CloneOf(d.Repair)
	if until, loss := health.Mute(settings, unreadable); until > d.s.now().Sec && r.GetLost() > 0 && loss == d.s.lossOf(d.StatusReply) {
		d.say(unreadable, warning, "dfs check --lost names the files", "%s cannot be read", chunkCount(r.Lost))
		r.Chunks, r.Lost = r.Chunks-r.Lost, 0
	}
	return r
}

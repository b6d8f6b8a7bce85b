package webui

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"dfs/internal/cli/text"
	"dfs/internal/wait"
	"dfs/proto/adminpb"
)

// Times of the history. Each master keeps its own, so that it outlives a leader.
const (
	sampleEvery = 10 * time.Second
	historySpan = time.Hour
	askTimeout  = 3 * time.Second
)

// rates is work in a second.
type rates struct {
	Operations, Read, Written, Recalls float64
	Latency                            float64 // mean seconds of an operation
	Limited                            float64 // seconds that calls wait for rate limits
}

func ratesOf(from, to *adminpb.Work, span time.Duration) (r rates) {
	if to.GetOperations() < from.GetOperations() || span <= 0 {
		return r
	}
	per := func(a, b uint64) float64 { return float64(b-min(a, b)) / span.Seconds() }
	r = rates{
		Operations: per(from.GetOperations(), to.GetOperations()), Recalls: per(from.GetRecalls(), to.GetRecalls()),
		Read: per(from.GetRead(), to.GetRead()), Written: per(from.GetWritten(), to.GetWritten()),
		Limited: per(from.GetLimitedNanos(), to.GetLimitedNanos()) / 1e9,
	}
	if r.Operations > 0 {
		r.Latency = per(from.GetNanos(), to.GetNanos()) / r.Operations / 1e9
	}
	return r
}

type sample struct {
	from, to time.Time
	rates
}

// history has the work of the last hour.
type history struct {
	mu      sync.Mutex
	last    *adminpb.StatusReply
	lastAt  time.Time
	shownAt time.Time
	samples []sample
	clients map[uint64]rates // in the last sample, by session
}

func (s *Server) sample(ctx context.Context) {
	for pause := time.Second; wait.For(ctx, pause); pause = sampleEvery {
		if leader, err := s.cfg.Leader(); err == nil {
			bounded, cancel := context.WithTimeout(ctx, askTimeout)
			if st, err := leader.Status(bounded, &adminpb.StatusRequest{WithoutSessions: !s.history.wantsSessions(time.Now())}); err == nil {
				s.history.add(st, time.Now())
			}
			cancel()
		}
	}
}

// Each master takes samples all the time. They list more than fewSessions only for shownFor after somebody has loaded the page.
const (
	fewSessions = 1000
	shownFor    = 5 * time.Minute
)

func (h *history) wantsSessions(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.last.GetSessions())+int(h.last.GetUnlistedSessions()) <= fewSessions || now.Sub(h.shownAt) < shownFor
}

// add leaves a gap where the leader has changed, because each leader counts from 0.
func (h *history) add(st *adminpb.StatusReply, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clients = map[uint64]rates{}
	if span := now.Sub(h.lastAt); h.last != nil && h.last.Term == st.Term {
		h.samples = append(h.samples, sample{h.lastAt, now, ratesOf(h.last.Work, st.Work, span)})
		before := map[uint64]*adminpb.Work{}
		for _, x := range h.last.Sessions {
			before[x.Id] = x.Work
		}
		for _, x := range st.Sessions {
			if h.last.UnlistedSessions == 0 { // else all its work would seem to be of this span
				h.clients[x.Id] = ratesOf(before[x.Id], x.Work, span)
			}
		}
	}
	h.last, h.lastAt = st, now
	h.samples = slices.DeleteFunc(h.samples, func(s sample) bool { return now.Sub(s.from) > historySpan })
}

func (h *history) get() ([]sample, map[uint64]rates) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.shownAt = time.Now()
	return slices.Clone(h.samples), h.clients
}

// chart is the last hour of some figures, in a box of chartWidth by chartHeight.
type chart struct {
	Title, Top string // Top is the value at the upper edge
	Minutes    int    // from the left edge to now; fewer than 60 while the master is young
	Lines      []line
}

type line struct{ Name, Now, Most, Path string }

const chartWidth, chartHeight = 360, 100

type figure struct {
	name string
	of   func(rates) float64
}

func perSecond(bytes float64) string { return text.Bytes(uint64(bytes)) + "/s" }

func latency(seconds float64) string { return text.Duration(time.Duration(seconds * 1e9)) }

func charts(samples []sample, now time.Time) []chart {
	return []chart{
		draw(samples, now, "Throughput", perSecond, figure{"read", func(r rates) float64 { return r.Read }}, figure{"written", func(r rates) float64 { return r.Written }}),
		draw(samples, now, "Operations a second", text.Number, figure{"operations", func(r rates) float64 { return r.Operations }}, figure{"recalled leases", func(r rates) float64 { return r.Recalls }}),
		draw(samples, now, "Latency", latency, figure{"mean", func(r rates) float64 { return r.Latency }}),
	}
}

func draw(samples []sample, now time.Time, title string, format func(float64) string, figures ...figure) chart {
	samples = slices.DeleteFunc(slices.Clone(samples), func(s sample) bool { return now.Sub(s.from) > historySpan })
	top := 0.0
	for _, s := range samples {
		for _, f := range figures {
			top = max(top, f.of(s.rates))
		}
	}
	c := chart{Title: title, Top: format(top), Minutes: 5}
	if len(samples) > 0 {
		c.Minutes = 5 * int(math.Ceil(now.Sub(samples[0].from).Minutes()/5))
	}
	x := func(t time.Time) float64 { return chartWidth * (1 - now.Sub(t).Minutes()/float64(c.Minutes)) }
	for _, f := range figures {
		var path strings.Builder
		l, most := line{Name: f.name, Now: "unknown"}, 0.0
		for i, s := range samples {
			value := f.of(s.rates)
			y := chartHeight * (1 - value/max(top, math.SmallestNonzeroFloat64))
			if i == 0 || !samples[i-1].to.Equal(s.from) {
				fmt.Fprintf(&path, "M%.1f %.1f", x(s.from), y)
			}
			fmt.Fprintf(&path, "L%.1f %.1f", x(s.to), y)
			if most = max(most, value); now.Sub(s.to) < 2*sampleEvery {
				l.Now = format(value)
			}
		}
		l.Most, l.Path = format(most), path.String()
		c.Lines = append(c.Lines, l)
	}
	return c
}

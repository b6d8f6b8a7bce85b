package webui

import (
	"cmp"
	"context"
	"fmt"
	"html/template"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"dfs"
	"dfs/internal/cli/diskclass"
	"dfs/internal/cli/text"
	"dfs/internal/daemon/health"
	"dfs/proto/adminpb"
)

// Rows of long lists that the page shows. The dfs command has the rest.
const (
	rowsShown      = 50
	snapshotsShown = 10
)

// overview is what the page shows.
type overview struct {
	*adminpb.StatusReply
	Master  string
	Time    time.Time
	Live    bool     // the browser loads the page again and again
	Unknown []string // what the leader has not said in time

	Charts    []chart
	Disks     map[string][]*adminpb.Disk // by server
	Jobs      []*adminpb.Job
	Clients   some[client]
	Quotas    some[*adminpb.Quota]
	Snapshots some[*adminpb.Snapshot]
	History   some[*adminpb.HistoryReply_Area]
	Keys      []AccessKey
	MoreKeys  bool
	Rates     *adminpb.ListRatesReply

	Buckets     []Bucket
	MoreBuckets bool
}

// Bucket is a bucket of S3.
type Bucket struct {
	Name, Path string
	UID        uint32 // of its owner
}

// AccessKey is a key of S3, without its secret.
type AccessKey struct {
	Name, ID, Path string
	UID            uint32
	ReadOnly       bool
}

type client struct {
	*adminpb.Session
	rates
}

// some is the head of a list.
type some[T any] struct {
	Rows []T
	More int
}

func headOf[T any](list []T, n int) some[T] {
	n = min(n, len(list))
	return some[T]{list[:n], len(list) - n}
}

func (s *Server) overview(ctx context.Context) *overview {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	samples, busy := s.history.get()
	o := &overview{Master: s.cfg.Master, Time: s.cfg.Now(), Charts: charts(samples, time.Now()), Disks: map[string][]*adminpb.Disk{}}
	leader, err := s.cfg.Leader()
	if err == nil {
		o.StatusReply, err = leader.Status(ctx, &adminpb.StatusRequest{})
	}
	if err != nil {
		if o.StatusReply = s.cfg.Leaderless(); len(o.Reasons) == 0 {
			o.Unknown = []string{"status"}
		}
		return o
	}
	var clients []client
	for _, x := range o.Sessions {
		clients = append(clients, client{x, busy[x.Id]})
	}
	slices.SortStableFunc(clients, func(a, b client) int { return cmp.Compare(b.Operations*b.Latency, a.Operations*a.Latency) })
	o.Clients = headOf(clients, rowsShown)
	parts := []struct {
		name string
		ask  func(context.Context, adminpb.AdminClient) error
	}{{"disks", o.askDisks}, {"jobs", o.askJobs}, {"quotas", o.askQuotas}, {"snapshots", o.askSnapshots}, {"history", o.askHistory}}
	errs := make([]error, len(parts))
	var wg sync.WaitGroup
	for i, p := range parts {
		wg.Go(func() { errs[i] = p.ask(ctx, leader) })
	}
	if s.cfg.AccessKeys != nil {
		keys, more, _ := s.cfg.AccessKeys(ctx) // an older leader has none
		slices.SortFunc(keys, func(a, b AccessKey) int { return cmp.Compare(a.Name, b.Name) })
		o.Keys, o.MoreKeys = headOf(keys, rowsShown).Rows, more || len(keys) > rowsShown
	}
	if s.cfg.Buckets != nil {
		buckets, more, _ := s.cfg.Buckets(ctx) // likewise
		slices.SortFunc(buckets, func(a, b Bucket) int { return cmp.Compare(a.Name, b.Name) })
		o.Buckets, o.MoreBuckets = headOf(buckets, rowsShown).Rows, more || len(buckets) > rowsShown
	}
	if s.cfg.Rates != nil {
		o.Rates, _ = s.cfg.Rates(ctx, &adminpb.ListRatesRequest{Most: rowsShown}) // likewise
	}
	wg.Wait()
	for i, p := range parts {
		if errs[i] != nil {
			o.Unknown = append(o.Unknown, p.name)
		}
	}
	return o
}

func (o *overview) askDisks(ctx context.Context, leader adminpb.AdminClient) error {
	r, err := leader.Disks(ctx, &adminpb.DisksRequest{})
	for _, d := range r.GetDisks() {
		o.Disks[d.Server] = append(o.Disks[d.Server], d)
	}
	return err
}

func (o *overview) askJobs(ctx context.Context, leader adminpb.AdminClient) error {
	r, err := leader.Jobs(ctx, &adminpb.JobsRequest{})
	o.Jobs = r.GetJobs()
	return err
}

func (o *overview) askQuotas(ctx context.Context, leader adminpb.AdminClient) error {
	r, err := leader.Quotas(ctx, &adminpb.QuotasRequest{Committed: true})
	list := r.GetQuotas()
	slices.SortStableFunc(list, func(a, b *adminpb.Quota) int { return cmp.Compare(filled(b), filled(a)) })
	o.Quotas = headOf(list, rowsShown)
	return err
}

func (o *overview) askSnapshots(ctx context.Context, leader adminpb.AdminClient) error {
	var list []*adminpb.Snapshot
	for req := (&adminpb.SnapshotsRequest{}); ; req.After = list[len(list)-1].Number {
		r, err := leader.Snapshots(ctx, req)
		if list = append(list, r.GetSnapshots()...); !r.GetMore() || len(r.Snapshots) == 0 {
			slices.Reverse(list)
			o.Snapshots = headOf(list, snapshotsShown)
			return err
		}
	}
}

func (o *overview) askHistory(ctx context.Context, leader adminpb.AdminClient) error {
	r, err := leader.History(ctx, &adminpb.HistoryRequest{Limit: rowsShown})
	o.History = some[*adminpb.HistoryReply_Area]{r.GetAreas(), int(r.GetMore())}
	return err
}

// Classes returns the classes of disks, unless all servers are of the one that needs no name.
func (o *overview) Classes() []diskclass.Sum {
	if len(o.StatusReply.Classes) == 0 {
		return nil
	}
	return diskclass.Sums(o.StatusReply)
}

// ClassOf names the class of a server.
func (o *overview) ClassOf(s *adminpb.Server) string {
	return dfs.Classes(o.StatusReply.Classes).Name(dfs.Class(s.Class))
}

// copyBadge returns the style for the state of a backup or mirror. Other states are steps of a round, or an admin's choice.
func copyBadge(state string) string {
	switch state {
	case "ok":
		return "ok"
	case "failed", "differs", "late", "needs-accept", "needs-promote":
		return "warning"
	}
	return "plain"
}

// Lacks reports whether the leader has not said a part in time.
func (o *overview) Lacks(part string) bool { return slices.Contains(o.Unknown, part) }

// percent returns how much of a whole is used; 0 of none.
func percent[N int64 | uint64](used, whole N) int {
	if whole <= 0 {
		return 0
	}
	return int(100 * float64(used) / float64(whole))
}

// filled returns the percentage of a quota's nearer limit.
func filled(q *adminpb.Quota) int {
	return max(percent(q.Bytes, cmp.Or(q.BytesMax, q.BytesSoft)), percent(q.Files, cmp.Or(q.FilesMax, q.FilesSoft)))
}

// grouped writes a number with commas.
func grouped(n any) string {
	digits := fmt.Sprint(n)
	for i := len(digits) - 3; i > 0 && digits[i-1] != '-'; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

var functions = template.FuncMap{
	"bytes": text.Bytes, "number": text.Number, "perSecond": perSecond, "latency": latency, "percent": percent[uint64], "filled": filled, "grouped": grouped,
	"copyBadge": copyBadge, "lower": strings.ToLower,
	"ofTime":   func(seconds float64) string { return fmt.Sprintf("%.0f %%", 100*seconds) },
	"size":     func(n int64) string { return text.Bytes(uint64(max(n, 0))) },
	"used":     func(d *adminpb.Disk) int { return percent(d.TotalBytes-min(d.FreeBytes, d.TotalBytes), d.TotalBytes) },
	"nanos":    func(n int64) string { return text.Duration(time.Duration(n)) },
	"age":      func(n int64) time.Duration { return time.Duration(n).Round(time.Second) },
	"cluster":  func(id uint64) string { return dfs.ClusterID(id).String() },
	"utc":      func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") },
	"unixNano": func(n int64) time.Time { return time.Unix(0, n) },
	"name": func(name any) string { // a character that turns the direction of text could disguise a name
		quoted := strconv.QuoteToGraphic(fmt.Sprintf("%s", name))
		return strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
	},
	"meaning": func(code string) string {
		if c := health.Find(code); c != nil {
			return c.Meaning
		}
		return "" // of a later version
	},
	"owner": func(q *adminpb.Quota) string {
		if len(q.Path) > 0 {
			return string(q.Path)
		}
		if kind, isDefault := strings.CutPrefix(q.Kind.String(), "DEFAULT_"); isDefault {
			return "each " + strings.ToLower(kind)
		}
		return fmt.Sprint(strings.ToLower(q.Kind.String()), " ", q.Number)
	},
	"left": func(j *adminpb.Job) string {
		if j.Left == 0 { // it is over, or waits and does not know yet
			return ""
		}
		if j.Unit == "bytes" {
			return text.Bytes(j.Left)
		}
		return grouped(j.Left) + " " + j.Unit
	},
	"ends": func(j *adminpb.Job) string {
		if j.State != "runs" {
			return ""
		}
		if j.PerSecond == 0 {
			return "unknown"
		}
		return (time.Duration(j.Left/j.PerSecond+1) * time.Second).String()
	},
}

package server

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/internal/turn"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

// This file sets and shows quotas.

const countEvery = time.Minute // between looks for new quotas, without a wake-up

// quotas is what the leader needs for quotas beside the grants.
type quotas struct {
	count, settle wait.Kick
	taking        turn.Mutex // held while a caller looks for room and takes it, over reads of the store
}

// SetQuota sets limits. For a new quota it takes several calls: the leader numbers the folder, then counts the use.
func (s *Server) SetQuota(ctx context.Context, req *adminpb.SetQuotaRequest) (*adminpb.SetQuotaReply, error) {
	l, err := s.serving(ctx)
	if err != nil {
		return nil, err
	}
	op := &meta.PutQuota{ID: meta.QuotaID{Kind: meta.QuotaKind(req.Kind), Number: req.Number}}
	var q *meta.Quota
	find := func(v meta.View) (err error) {
		q, err = v.Quota(op.ID)
		return err
	}
	if err := s.read(ctx, find); err != nil {
		return nil, err
	}
	if q != nil {
		op.Max = q.Max
	}
	was := op.Max
	if req.BytesMax != nil {
		op.Max.Bytes = *req.BytesMax
	}
	if req.FilesMax != nil {
		op.Max.Files = *req.FilesMax
	}
	if op.Max != was {
		if ready, err := l.putQuota(ctx, op); err != nil || !ready {
			return &adminpb.SetQuotaReply{}, err
		}
	}
	if err := s.read(ctx, find); err != nil || q == nil {
		return &adminpb.SetQuotaReply{Ready: true}, err
	}
	if !q.Counted {
		l.quotas.count.Wake()
		return &adminpb.SetQuotaReply{}, nil
	}
	if err := l.settle(ctx, nil, true); err != nil {
		return nil, err
	}
	if err := s.read(ctx, find); err != nil || q == nil {
		return &adminpb.SetQuotaReply{Ready: true}, err
	}
	return &adminpb.SetQuotaReply{Ready: true, Quota: quotaToProto(q)}, nil
}

// putQuota changes limits. It reports false while the folder is being numbered.
func (l *leadership) putQuota(ctx context.Context, op *meta.PutQuota) (ready bool, err error) {
	if old := l.leases.withoutQuotas(); len(old) > 0 && l.rules()&dfs.RuleQuotas == 0 {
		return false, status.Errorf(codes.FailedPrecondition, "no quota was set: %s runs a version of dfs that would exceed it; update dfs-mount there", l.mountsText(old))
	}
	if err := l.need(ctx, meta.LevelOf(op)); err != nil {
		return false, l.s.failure(err)
	}
	if folder := dfs.Ino(op.ID.Number); op.ID.Kind == meta.FolderQuota && folder != dfs.RootIno && op.Max != (dfs.Use{}) {
		if _, numbered, err := l.beginArea(ctx, folder); err != nil || !numbered {
			return false, err
		}
	}
	_, err = l.keep(ctx, op)
	audited{l.s}.audit(ctx, err, "quota of %s %d: %d bytes, %d files", op.ID.Kind, op.ID.Number, op.Max.Bytes, op.Max.Files)
	return err == nil, refusedFor(err)
}

// countQuotas counts the use of new quotas.
func (l *leadership) countQuotas() {
	for more := true; more; more = l.quotas.count.Wait(l.ctx, countEvery) {
		if l.rules()&dfs.RuleQuotas != 0 {
			l.log("cannot count the use of a new quota", l.countOnce())
		}
	}
}

func (l *leadership) countOnce() error {
	var ops []*meta.CountQuota
	err := l.s.node.Frozen(func(v meta.View) (err error) {
		ops, err = v.Uncounted(l.ctx.Err)
		return err
	})
	if err != nil || len(ops) == 0 {
		return err
	}
	for _, op := range ops {
		if _, err := l.keep(l.ctx, op); err != nil {
			return err
		}
	}
	return l.settle(l.ctx, nil, true)
}

func quotaToProto(q *meta.Quota) *adminpb.Quota {
	return &adminpb.Quota{
		Kind: adminpb.Quota_Kind(q.ID.Kind), Number: q.ID.Number, BytesMax: q.Max.Bytes, FilesMax: q.Max.Files, Bytes: q.Used.Bytes, Files: q.Used.Files, Counted: q.Counted,
	}
}

// listQuotas adds the paths of the folders that the view shows.
func listQuotas(v meta.View, list []*meta.Quota) (*adminpb.QuotasReply, error) {
	var folders []dfs.Ino
	for _, q := range list {
		if q.ID.Kind == meta.FolderQuota {
			folders = append(folders, dfs.Ino(q.ID.Number))
		}
	}
	paths, err := v.FolderPaths(folders)
	out := &adminpb.QuotasReply{}
	for _, q := range list {
		x := quotaToProto(q)
		if q.ID.Kind == meta.FolderQuota {
			x.Path = []byte(paths[dfs.Ino(q.ID.Number)])
		}
		out.Quotas = append(out.Quotas, x)
	}
	_, err = verdict(err) // a mount of one folder learns no path outside
	return out, err
}

// Quotas lists all quotas.
func (s *Server) Quotas(ctx context.Context, req *adminpb.QuotasRequest) (out *adminpb.QuotasReply, err error) {
	l, err := s.serving(ctx)
	if err == nil && l.rules()&dfs.RuleQuotas != 0 && !req.GetCommitted() {
		brief, cancel := context.WithTimeout(ctx, rulesWait)
		defer cancel()
		l.leases.flushAll(brief)
	}
	if err != nil {
		return nil, err
	}
	err = s.readLong(ctx, func(v meta.View) error {
		list, err := v.Quotas()
		if err == nil {
			out, err = listQuotas(v, list)
		}
		return err
	})
	return out, err
}

// quotasFor lists the quotas that concern a user in a folder.
func quotasFor(v meta.View, cred *dfs.Cred, ino dfs.Ino) (*adminpb.QuotasReply, error) {
	attr, err := v.GetAttr(ino)
	if err != nil {
		return nil, err
	}
	list, err := v.QuotasOf(dfs.Account{Area: attr.Area, UID: cred.UID, GID: cred.GID})
	if err != nil {
		return nil, err
	}
	for _, gid := range cred.Groups {
		q, err := v.Quota(meta.QuotaID{Kind: meta.GroupQuota, Number: uint64(gid)})
		if err != nil {
			return nil, err
		}
		if q != nil && gid != cred.GID && len(list) < answerEntries {
			list = append(list, q)
		}
	}
	return listQuotas(v, list)
}

// showQuotas makes df show the nearest limits of a folder, and the least room of all above it.
func showQuotas(out *metapb.StatFSReply, quotas []*meta.Quota) {
	files := int64(meta.Unlimited)
	for _, q := range slices.Backward(quotas) {
		if q.ID.Kind != meta.FolderQuota || !q.Counted {
			continue
		}
		room := q.Room()
		if q.Max.Bytes > 0 {
			out.TotalBytes, out.FreeBytes = uint64(q.Max.Bytes), min(out.FreeBytes, uint64(max(room.Bytes, 0)))
		}
		if q.Max.Files > 0 {
			files = min(files, max(room.Files, 0))
			out.FilesMax, out.Files = uint64(q.Max.Files), uint64(q.Max.Files-files)
		}
	}
}

// keepingMetrics has the leader's figures of snapshots and quotas.
type keepingMetrics struct{ s *Server }

var (
	snapshotsMetric   = prometheus.NewDesc("dfs_master_snapshots", "Snapshots; only the leader has this.", nil, nil)
	snapshotAgeMetric = prometheus.NewDesc("dfs_master_snapshot_age_seconds", "Age of the newest snapshot; only the leader has this.", nil, nil)
	quotaUsedMetric   = prometheus.NewDesc("dfs_master_quota_used", "Use of a quota; only the leader has this.", []string{"kind", "id", "unit"}, nil)
	quotasMetric      = prometheus.NewDesc("dfs_master_quotas", "Quotas, also those without series of their own; only the leader has this.", nil, nil)
	quotaMaxMetric    = prometheus.NewDesc("dfs_master_quota_limit", "Limit of a quota, or 0; only the leader has this.", []string{"kind", "id", "unit"}, nil)
)

func (keepingMetrics) Describe(out chan<- *prometheus.Desc) {
	out <- snapshotsMetric
	out <- snapshotAgeMetric
	out <- quotaUsedMetric
	out <- quotaMaxMetric
	out <- quotasMetric
}

func (m keepingMetrics) Collect(out chan<- prometheus.Metric) {
	var snapshots []meta.Snapshot
	var quotas []*meta.Quota
	if m.s.leading.Load() == nil || m.s.node.LocalRead(func(v meta.View) (err error) {
		if snapshots, err = v.Snapshots(); err == nil {
			quotas, err = v.Quotas()
		}
		return err
	}) != nil {
		return
	}
	out <- prometheus.MustNewConstMetric(snapshotsMetric, prometheus.GaugeValue, float64(len(snapshots)))
	if n := len(snapshots); n > 0 {
		out <- prometheus.MustNewConstMetric(snapshotAgeMetric, prometheus.GaugeValue, m.s.cfg.Now().Sub(snapshots[n-1].Time.Time()).Seconds())
	}
	out <- prometheus.MustNewConstMetric(quotasMetric, prometheus.GaugeValue, float64(len(quotas)))
	for _, q := range fullest(quotas, quotasExported) {
		for desc, use := range map[*prometheus.Desc]dfs.Use{quotaUsedMetric: q.Used, quotaMaxMetric: q.Max} {
			for unit, n := range map[string]int64{"bytes": use.Bytes, "files": use.Files} {
				out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(n), q.ID.Kind.String(), strconv.FormatUint(q.ID.Number, 10), unit)
			}
		}
	}
}

// quotasExported bounds the quotas with series of their own. Each has four.
const quotasExported = 1000

// fullest returns the n quotas that are nearest to a limit.
func fullest(quotas []*meta.Quota, n int) []*meta.Quota {
	part := func(used, most int64) float64 {
		if most <= 0 {
			return 0
		}
		return float64(used) / float64(most)
	}
	filled := func(q *meta.Quota) float64 {
		return max(part(q.Used.Bytes, q.Max.Bytes), part(q.Used.Files, q.Max.Files))
	}
	slices.SortStableFunc(quotas, func(a, b *meta.Quota) int { return cmp.Compare(filled(b), filled(a)) })
	return quotas[:min(n, len(quotas))]
}

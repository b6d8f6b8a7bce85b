package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"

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

// quotas is what the leader needs for quotas beside the grants.
type quotas struct {
	count, settle wait.Kick
	uncounted     worklist[meta.QuotaID]
	soft          worklist[meta.QuotaID] // with soft limits, and perhaps with grants
	linked        sync.Map               // meta.Linked by meta.QuotaID, from the count until SetQuota reports it

	taking turn.Mutex // held while a caller looks for room and takes it, over reads of the store
}

// SetQuota sets limits. For a new quota it takes several calls: the leader numbers the folder, then counts the use.
func (s *Server) SetQuota(ctx context.Context, req *adminpb.SetQuotaRequest) (*adminpb.SetQuotaReply, error) {
	l, err := s.serving(ctx)
	if err != nil {
		return nil, err
	}
	id, out := quotaIDOf(req), &adminpb.SetQuotaReply{KnowsSoft: true}
	var q *meta.Quota
	empty := false
	find := func(v meta.View) (err error) {
		folder, _ := v.GetAttr(dfs.Ino(id.Number))
		empty = id.Kind == meta.FolderQuota && folder.Area == folder.Ino && folder.Size == 0
		q, err = v.Quota(id)
		return err
	}
	if err := s.read(ctx, find); err != nil {
		return nil, err
	}
	isNew := q == nil
	op, err := limitsFor(req, q)
	if err != nil {
		return nil, err
	}
	if op != nil {
		if ready, err := l.putQuota(ctx, op); err != nil || !ready {
			return out, err
		}
	}
	if err := s.read(ctx, find); err != nil {
		return nil, err
	}
	switch {
	case q == nil:
	case !q.Counted && empty && isNew:
		err = l.countOnce([]meta.QuotaID{id})
	case !q.Counted:
		if q.Inherits {
			id.Number = meta.Everybody
		}
		l.quotas.uncounted.add(id)
		l.quotas.count.Wake()
		return out, nil
	default: // also without a grant, so that the use lacks the files that mounts have removed
		l.leases.NewLimits(nil)
		err = l.settle(ctx, []meta.QuotaID{id}, id.IsDefault())
	}
	if err == nil {
		err = s.read(ctx, find)
	}
	if out.Ready = true; err != nil || q == nil {
		return out, err
	}
	if found, has := l.quotas.linked.LoadAndDelete(id); has {
		linked := found.(meta.Linked)
		out.Linked, out.Uncounted, out.LinkedPaths = linked.Files, linked.Uncounted, linkedPaths(linked)
	}
	out.Quota = quotaToProto(q)
	return out, nil
}

func linkedPaths(linked meta.Linked) (paths [][]byte) {
	for _, path := range linked.Paths {
		paths = append(paths, []byte(path))
	}
	return paths
}

func quotaIDOf(req *adminpb.SetQuotaRequest) meta.QuotaID {
	switch req.Kind {
	case adminpb.Quota_DEFAULT_USER:
		return meta.QuotaID{Kind: meta.UserQuota, Number: meta.Everybody}
	case adminpb.Quota_DEFAULT_GROUP:
		return meta.QuotaID{Kind: meta.GroupQuota, Number: meta.Everybody}
	}
	return meta.QuotaID{Kind: meta.QuotaKind(req.Kind), Number: req.Number}
}

// limitsFor returns the command for a request; nil if it changes nothing. q may be nil.
func limitsFor(req *adminpb.SetQuotaRequest, q *meta.Quota) (*meta.PutQuota, error) {
	op, named := &meta.PutQuota{ID: quotaIDOf(req)}, false
	if q != nil {
		op.Max, op.Soft, op.Grace = q.Max, q.Soft, q.Grace
	}
	was := *op
	if op.Soft == (dfs.Use{}) {
		op.Grace = meta.DefaultGrace
	}
	for field, value := range map[*int64]*int64{
		&op.Max.Bytes: req.BytesMax, &op.Max.Files: req.FilesMax, &op.Soft.Bytes: req.BytesSoft, &op.Soft.Files: req.FilesSoft, &op.Grace: req.GraceSeconds,
	} {
		if value != nil {
			*field, named = *value, true
		}
	}
	switch {
	case op.Soft == dfs.Use{} && req.GraceSeconds != nil:
		return nil, status.Error(codes.InvalidArgument, "a grace time needs a soft limit: add --soft or --soft-files")
	case op.Soft == dfs.Use{}:
		op.Grace = 0
	case op.Max.Bytes > 0 && op.Soft.Bytes > op.Max.Bytes, op.Max.Files > 0 && op.Soft.Files > op.Max.Files:
		return nil, status.Error(codes.InvalidArgument, "a soft limit would be above its hard limit: lower the one, or raise the other")
	case op.Grace < 0 || op.Grace > meta.GraceMax:
		return nil, status.Error(codes.InvalidArgument, "want a grace time of up to 100 years")
	}
	if *op == was && !(named && q != nil && q.Inherits) {
		return nil, nil
	}
	return op, nil
}

// putQuota changes limits. It reports false while the folder is being numbered.
func (l *leadership) putQuota(ctx context.Context, op *meta.PutQuota) (ready bool, err error) {
	rules := l.rules()
	if old := l.leases.WithoutQuotas(); len(old) > 0 && rules&dfs.RuleQuotas == 0 {
		return false, status.Errorf(codes.FailedPrecondition, "no quota was set: %s runs a version of dfs that would exceed it; update dfs-mount there", l.mountsText(old))
	}
	if err := l.need(ctx, meta.LevelOf(op)); err != nil {
		return false, l.s.failure(err)
	}
	if folder := dfs.Ino(op.ID.Number); op.ID.Kind == meta.FolderQuota && folder != dfs.RootIno && !op.Removes() {
		if _, numbered, err := l.beginArea(ctx, folder); err != nil || !numbered {
			return false, err
		}
	}
	_, err = l.keep(ctx, op)
	whose, soft := fmt.Sprintf("quota of %s %d", op.ID.Kind, op.ID.Number), ""
	if op.ID.IsDefault() {
		whose = fmt.Sprintf("default quota of each %s", op.ID.Kind)
	}
	if op.Soft != (dfs.Use{}) {
		soft = fmt.Sprintf("; for more than %d s: %d bytes, %d files", op.Grace, op.Soft.Bytes, op.Soft.Files)
	}
	audited{l.s}.audit(ctx, err, "%s: %d bytes, %d files%s", whose, op.Max.Bytes, op.Max.Files, soft)
	if err == nil && (l.rules()&^rules)&(dfs.RuleQuotas|dfs.RuleOwnerQuotas) != 0 { // the recall tells all mounts the rule
		return true, l.settle(ctx, nil, true)
	}
	return err == nil, refusedFor(err)
}

func quotaToProto(q *meta.Quota) *adminpb.Quota {
	ends := q.GraceEnds()
	x := &adminpb.Quota{
		Kind: adminpb.Quota_Kind(q.ID.Kind), Number: q.ID.Number, BytesMax: q.Max.Bytes, FilesMax: q.Max.Files, Bytes: q.Used.Bytes, Files: q.Used.Files, Counted: q.Counted,
		BytesSoft: q.Soft.Bytes, FilesSoft: q.Soft.Files, GraceSeconds: q.Grace, BytesGraceEnd: ends.Bytes, FilesGraceEnd: ends.Files, Inherited: q.Inherits,
	}
	if q.ID.IsDefault() {
		x.Kind, x.Number = x.Kind-adminpb.Quota_USER+adminpb.Quota_DEFAULT_USER, 0
	}
	return x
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
		l.leases.FlushAll(brief)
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
func showQuotas(out *metapb.StatFSReply, quotas []*meta.Quota, now dfs.Time) {
	files := int64(meta.Unlimited)
	for _, q := range slices.Backward(quotas) {
		if q.ID.Kind != meta.FolderQuota || !q.Counted {
			continue
		}
		room, most := q.Room(now), q.Limits(now)
		if most.Bytes > 0 {
			out.TotalBytes, out.FreeBytes = uint64(most.Bytes), min(out.FreeBytes, uint64(max(room.Bytes, 0)))
		}
		if most.Files > 0 {
			files = min(files, max(room.Files, 0))
			out.FilesMax, out.Files = uint64(most.Files), uint64(most.Files-files)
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
	quotaSoftMetric   = prometheus.NewDesc("dfs_master_quota_soft_limit", "Soft limit of a quota that has one; only the leader has this.", []string{"kind", "id", "unit"}, nil)
	quotaGraceMetric  = prometheus.NewDesc("dfs_master_quota_grace_seconds", "Grace time left to a use above its soft limit; only the leader has this.", []string{"kind", "id", "unit"}, nil)
)

func (keepingMetrics) Describe(out chan<- *prometheus.Desc) {
	out <- snapshotsMetric
	out <- snapshotAgeMetric
	out <- quotaUsedMetric
	out <- quotaMaxMetric
	out <- quotasMetric
	out <- quotaSoftMetric
	out <- quotaGraceMetric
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
		exportQuota(out, q, m.s.now())
	}
}

func exportQuota(out chan<- prometheus.Metric, q *meta.Quota, now dfs.Time) {
	id, ends := strconv.FormatUint(q.ID.Number, 10), q.GraceEnds()
	if q.ID.IsDefault() {
		id = "default"
	}
	for unit, n := range map[string]struct{ used, most, soft, end int64 }{
		"bytes": {q.Used.Bytes, q.Max.Bytes, q.Soft.Bytes, ends.Bytes}, "files": {q.Used.Files, q.Max.Files, q.Soft.Files, ends.Files},
	} {
		export := func(desc *prometheus.Desc, value int64, has bool) {
			if has {
				out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), q.ID.Kind.String(), id, unit)
			}
		}
		export(quotaUsedMetric, n.used, !q.ID.IsDefault())
		export(quotaMaxMetric, n.most, true)
		export(quotaSoftMetric, n.soft, n.soft > 0)
		export(quotaGraceMetric, max(n.end-now.Sec, 0), n.end != 0)
	}
}

// quotasExported bounds the quotas with series of their own. Each has four to eight.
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
		return max(part(q.Used.Bytes, cmp.Or(q.Soft.Bytes, q.Max.Bytes)), part(q.Used.Files, cmp.Or(q.Soft.Files, q.Max.Files)))
	}
	slices.SortStableFunc(quotas, func(a, b *meta.Quota) int { return cmp.Compare(filled(b), filled(a)) })
	return quotas[:min(n, len(quotas))]
}

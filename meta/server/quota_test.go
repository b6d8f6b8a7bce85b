package server

import (
	"fmt"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"dfs"
	"dfs/proto/adminpb"
)

func TestMetricsShowSnapshotsAndQuotas(t *testing.T) {
	registry := prometheus.NewRegistry()
	s := startMaster(t, func(c *Config) { c.Registry = registry })
	leads(t, s)
	if _, err := s.CreateSnapshot(t.Context(), &adminpb.CreateSnapshotRequest{Name: "s", Nonce: 1}); err != nil {
		t.Fatal(err)
	}
	quota := &adminpb.SetQuotaRequest{Kind: adminpb.Quota_FOLDER, Number: uint64(dfs.RootIno), BytesMax: new(int64(5000)), FilesMax: new(int64(7))}
	eventually(t, "the quota", func() error {
		if reply, err := s.SetQuota(t.Context(), quota); err != nil || !reply.Ready {
			return fmt.Errorf("it is not ready: %w", err)
		}
		return nil
	})
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]float64{}
	for _, family := range families {
		for _, m := range family.Metric {
			name := family.GetName()
			for _, label := range m.Label {
				name += " " + label.GetValue()
			}
			got[name] = m.GetGauge().GetValue()
		}
	}
	if age, there := got["dfs_master_snapshot_age_seconds"]; !there || age < 0 || age > 600 {
		t.Errorf("the age of the snapshot: %v (listed: %v)", age, there)
	}
	for name, want := range map[string]float64{
		"dfs_master_snapshots":                  1,
		"dfs_master_quota_limit 1 folder bytes": 5000,
		"dfs_master_quota_limit 1 folder files": 7,
		"dfs_master_quota_used 1 folder bytes":  0,
	} {
		if value, there := got[name]; !there || value != want {
			t.Errorf("%s: %v (listed: %v), want %v", name, value, there, want)
		}
	}
}

package gateway

import (
	"context"
	"testing"

	"dfs/proto/adminpb"
)

func TestUsageShowsOldVersions(t *testing.T) {
	t.Parallel()
	s, data := newSite(t, Config{}), make([]byte, 1000)
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.root.Put("box/d/k", data), s.root.Put("box/d/k", data), s.root.Put("box/d/k", nil))
	for i, path := range []string{"/", "/box", "/box/d"} {
		var r *adminpb.UsageReply
		for r == nil || r.More {
			must(t, s.admin(func(ctx context.Context, a adminpb.AdminClient) (err error) {
				r, err = a.Usage(ctx, &adminpb.UsageRequest{Nonce: uint64(i + 1), Path: []byte(path)})
				return err
			}))
		}
		if len(r.Lines) != 1 || r.Lines[0].History != 2000 {
			t.Errorf("%s: %v", path, r)
		}
	}
}

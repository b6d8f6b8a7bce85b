package server

import (
	"fmt"
	"testing"

	"dfs"
	"dfs/meta"
	"dfs/meta/store"
	"dfs/proto/adminpb"
)

// countedRows counts the rows that a view reads.
type countedRows struct {
	meta.Reader
	n int
}

func (c *countedRows) Get(key []byte) ([]byte, error) {
	c.n++
	return c.Reader.Get(key)
}

func (c *countedRows) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	return c.Reader.Scan(lo, hi, func(k, v []byte) (bool, error) {
		c.n++
		return fn(k, v)
	})
}

func TestStatusReadsNoRowForEachSessionOrQuota(t *testing.T) {
	const many = 2000
	s := startMaster(t, func(c *Config) { c.FormatLevel = meta.Level })
	l, brief := leads(t, s), &adminpb.StatusRequest{WithoutSessions: true}
	var commands []meta.Command
	for i := range uint64(many) {
		id, now := meta.QuotaID{Kind: meta.UserQuota, Number: 1 + i}, s.now()
		for _, op := range []meta.Op{
			&meta.OpenSession{Nonce: 1 + i}, &meta.PutQuota{ID: id, Max: dfs.Use{Files: 1}}, &meta.CountQuota{ID: id, Since: now, Before: dfs.Use{Files: 1}},
		} {
			commands = append(commands, meta.Command{Time: now, Op: op})
		}
	}
	if _, err := s.node.ProposeIn(t.Context(), l.term, commands); err != nil {
		t.Fatal(err)
	}
	if st, err := s.Status(t.Context(), &adminpb.StatusRequest{}); len(st.GetSessions()) != many || st.UnlistedSessions != 0 {
		t.Fatalf("a full status lists %d sessions: %v", len(st.GetSessions()), err)
	}
	if st, err := s.Status(t.Context(), brief); st.GetUnlistedSessions() != many {
		t.Errorf("a brief status counts %d sessions: %v", st.GetUnlistedSessions(), err)
	}
	eventually(t, "a cheap status", func() error { // on a slow machine the summaries may have expired
		var snap overview
		var rows countedRows
		err := s.node.FrozenRows(func(r meta.Reader, _ store.Position) error {
			rows.Reader = r
			return snap.read(l, meta.NewView(&rows), brief)
		})
		if err == nil && (rows.n > 10 || snap.quotas.Near != many) {
			err = fmt.Errorf("it has read %d rows, and found %d full quotas", rows.n, snap.quotas.Near)
		}
		return err
	})
}

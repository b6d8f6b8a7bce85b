package server

import (
	"testing"

	"dfs"
	"dfs/proto/metapb"
)

// single is a cluster of four chunk servers with a layout of one copy, and a session.
func single(t *testing.T) (s *Server, l *leadership, one dfs.Layout, session *metapb.OpenSessionReply) {
	t.Helper()
	one, err := dfs.Copies(1)
	if err != nil {
		t.Fatal(err)
	}
	s = startMaster(t, func(c *Config) { c.Buckets = 16 })
	l = leads(t, s)
	for id := range uint64(4) {
		joinServer(t, s, 100+id, "127.0.0.1:1")
	}
	if errno, err := l.keeper.PrepareLayout(t.Context(), one, false); errno != dfs.OK || err != nil {
		t.Fatal(errno, err)
	}
	return s, l, one, openSession(t, s, 1)
}

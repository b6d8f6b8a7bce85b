package rpc

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/proto/metapb"
)

// helloMax bounds one Hello. A search waits only for helloTimeout, and the next search takes the same call over.
//
// After an election all clients ask at once. If each gave up and asked again, a master with a second of work in its queue
// would only answer callers that have left, and would never catch up.
const helloMax = 10 * time.Second

// greeting is a Hello under way. done is closed at its end.
type greeting struct {
	done  chan struct{}
	reply *metapb.HelloReply
	err   error
}

// hello asks one master which one leads.
func (m *Masters) hello(ctx context.Context, addr string) (*metapb.HelloReply, error) {
	conn, err := m.pool.ConnToMaster(addr)
	if err != nil {
		return nil, err
	}
	g := m.greet(conn)
	select {
	case <-g.done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if g.err != nil {
		return nil, g.err
	}
	if m.shunned != nil && m.shunned(dfs.NodeID(g.reply.Node)) {
		return nil, errors.New("the cluster has revoked this master")
	}
	if id := dfs.ClusterID(g.reply.Cluster); id != 0 && !m.pool.SetCluster(id) {
		return nil, refuse("%s belongs to cluster %s, this client to cluster %s", addr, id, m.pool.Cluster())
	}
	return g.reply, nil
}

// greet returns the Hello that is under way on a connection, or begins one. After a search without a result, followers
// hold it until they have a new leader.
func (m *Masters) greet(conn *grpc.ClientConn) *greeting {
	m.mu.Lock()
	defer m.mu.Unlock()
	if g := m.greeting[conn]; g != nil {
		return g
	}
	g := &greeting{done: make(chan struct{})}
	m.greeting[conn] = g
	req := &metapb.HelloRequest{}
	if m.leader == "" && m.searched {
		req.LostTerm = m.lastTerm
	}
	m.wg.Go(func() {
		ctx, cancel := context.WithTimeout(m.ctx, helloMax)
		defer cancel()
		g.reply, g.err = metapb.NewClusterClient(conn).Hello(ctx, req)
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.greeting, conn)
		close(g.done)
	})
	return g
}

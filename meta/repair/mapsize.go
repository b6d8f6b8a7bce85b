package repair

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/rpc"
)

// ServersMax is how many chunk servers a cluster can have. Removed ones do not count.
const ServersMax = 16384

// The whole map must fit in one message. These are the parts for its servers and its homes.
const (
	ServersBytesMax = rpc.MessageBytesMax * 5 / 16
	homesBytesMax   = rpc.MessageBytesMax * 10 / 16
	splitBytesMax   = rpc.MessageBytesMax * 8 / 16 // the leader splits no further by itself, and leaves room for a policy
	serverBytes     = 36                           // at most, without its texts
)

// homeBytes returns the bytes of one home in a message, at most.
func homeBytes(l dfs.Layout) int { return 12 + 8*l.Width() }

func homesBytes(m *dfs.ClusterMap) (n int) {
	for l := range layoutsOf(m) {
		n += int(m.Buckets) * homeBytes(l)
	}
	return n
}

// WithServer adds a new server to those of a map, or refuses it.
func WithServer(servers []dfs.Server, s dfs.Server) ([]dfs.Server, error) {
	servers = append(servers, s)
	switch n, bytes := SizeOf(servers); {
	case n > ServersMax:
		return nil, status.Errorf(codes.ResourceExhausted, "the cluster has %d chunk servers already", ServersMax)
	case bytes > ServersBytesMax:
		return nil, status.Errorf(codes.ResourceExhausted, "the cluster map is full with %d chunk servers and %d removed ones: give servers shorter names, hosts and zones", n-1, len(servers)-n)
	}
	return servers, nil
}

// SizeOf returns what counts for ServersMax and for ServersBytesMax.
func SizeOf(servers []dfs.Server) (n, bytes int) {
	for i := range servers {
		x := &servers[i]
		if bytes += serverBytes + len(x.Name) + len(x.Addr) + len(x.Host) + len(x.Zone); x.State != dfs.ServerGone {
			n++
		}
	}
	return n, bytes
}

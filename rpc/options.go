package rpc

import (
	"context"
	"net"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"dfs"
)

// Limits and times of every connection.
const (
	MessageBytesMax = 8 << 20  // largest message in either direction
	statusBytesMax  = 64 << 20 // but a status lists all sessions

	// A stream's window holds several records of 1 MiB, and a connection's window those of several
	// streams. So a sender does not wait for a window update on its way. The windows limit the memory
	// that a peer can use here.
	streamWindowBytes = 8 << 20
	connWindowBytes   = 32 << 20

	// The write buffer is what one write(2) takes.
	writeBufferBytes = 128 << 10
	readBufferBytes  = 128 << 10

	streamsMax = 4096 // calls at once on one connection

	// Each step of a connection takes a round trip, and has its own bound: look-up, TCP, TLS and HTTP/2. So a daemon
	// that is far away connects, and one that hangs still costs only one step.
	connectTimeout = time.Second
	attemptTimeout = 5 * connectTimeout    // of all steps
	retryBase      = 50 * time.Millisecond // between attempts to connect
	retryMax       = 200 * time.Millisecond
	lazyBase       = time.Second // the same for a master that a client does not need just now
	lazyMax        = 8 * time.Second

	// TCP_USER_TIMEOUT finds a peer whose machine or network is gone. gRPC sets it to keepaliveTimeout.
	// If nothing is sent, a ping finds it.
	keepaliveTime    = 10 * time.Second // gRPC does not let clients ping more often
	keepaliveTimeout = 4 * time.Second
)

// Dialer connects to an address. Tests replace it for networks in memory.
type Dialer func(ctx context.Context, addr string) (net.Conn, error)

// ServerOptions returns the options of every dfs server. cluster returns the server's own cluster, or 0
// while it has none. The server refuses calls from another cluster (see ClusterKey). anonymous lists more
// methods, such as "/dfs.meta.v1.Raft/Messages", that callers and servers without a cluster may use.
// Hello and Join are always among them.
func ServerOptions(cluster func() dfs.ClusterID, anonymous ...string) []grpc.ServerOption {
	check := newClusterCheck(cluster, anonymous)
	return append(transportOptions(), grpc.ChainUnaryInterceptor(check.unary, ownReply), grpc.ChainStreamInterceptor(check.stream))
}

func transportOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.ForceServerCodecV2(Codec()),
		grpc.MaxRecvMsgSize(MessageBytesMax),
		grpc.MaxSendMsgSize(statusBytesMax),
		grpc.StaticStreamWindowSize(streamWindowBytes),
		grpc.StaticConnWindowSize(connWindowBytes),
		grpc.WriteBufferSize(writeBufferBytes),
		grpc.ReadBufferSize(readBufferBytes),
		grpc.MaxConcurrentStreams(streamsMax),
		grpc.ConnectionTimeout(patientTimeout),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: keepaliveTime, Timeout: keepaliveTimeout}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: keepaliveTime / 2, PermitWithoutStream: true}),
	}
}

// DialOptions returns the options of every connection. cluster returns the caller's cluster, or 0 while
// it is not known. A nil dialer means TCP.
func DialOptions(cluster func() dfs.ClusterID, dialer Dialer) []grpc.DialOption {
	if dialer == nil {
		dialer = dialTCP
	}
	sign := clusterSigner{cluster}
	return []grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(awaitingAnswer(dialer)),
		grpc.WithDefaultCallOptions(
			grpc.ForceCodecV2(Codec()),
			grpc.MaxCallRecvMsgSize(MessageBytesMax),
			grpc.MaxCallSendMsgSize(MessageBytesMax),
		),
		grpc.WithStaticStreamWindowSize(streamWindowBytes),
		grpc.WithStaticConnWindowSize(connWindowBytes),
		grpc.WithWriteBufferSize(writeBufferBytes),
		grpc.WithReadBufferSize(readBufferBytes),
		reconnects(false),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{
			Time: keepaliveTime, Timeout: keepaliveTimeout, PermitWithoutStream: true,
		}),
		// Callers decide about retries, because they know the identity of a request.
		grpc.WithDisableRetry(),
		grpc.WithDisableServiceConfig(),
		grpc.WithIdleTimeout(0),
		grpc.WithUnaryInterceptor(sign.unary),
		grpc.WithChainUnaryInterceptor(largeStatus),
		grpc.WithStreamInterceptor(sign.stream),
	}
}

// reconnects says how often a broken connection is tried again. Those of clients to masters are lazy: they try at once
// when a caller asks for them, and otherwise rarely and at random. Else all clients would bring their handshakes in the
// same moment to a master that has restarted, and keep it from its part in Raft.
func reconnects(lazy bool) grpc.DialOption {
	pauses := backoff.Config{BaseDelay: retryBase, Multiplier: 1.6, Jitter: 0.2, MaxDelay: retryMax}
	if lazy {
		pauses = backoff.Config{BaseDelay: lazyBase, Multiplier: 2, Jitter: 0.5, MaxDelay: lazyMax}
	}
	return grpc.WithConnectParams(grpc.ConnectParams{Backoff: pauses, MinConnectTimeout: attemptTimeout + patientTimeout})
}

// largeStatus lets the replies that list all sessions be larger than other messages.
func largeStatus(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if method == "/dfs.admin.v1.Admin/Status" || method == "/dfs.auth.v1.Auth/List" {
		opts = append(slices.Clip(opts), grpc.MaxCallRecvMsgSize(statusBytesMax))
	}
	return invoke(ctx, method, req, reply, cc, opts...)
}

// Dial returns a connection to addr (host:port). It does not wait: the first call does. Most callers
// should use a Pool.
func Dial(addr string, cluster func() dfs.ClusterID, dialer Dialer, more ...grpc.DialOption) (*grpc.ClientConn, error) {
	// With passthrough, the dialer resolves the name anew at each attempt.
	return grpc.NewClient("passthrough:///"+addr, append(DialOptions(cluster, dialer), more...)...)
}

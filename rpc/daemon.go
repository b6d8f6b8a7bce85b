package rpc

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/hex"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/auth"
	"dfs/proto/metapb"
)

// Any program that reaches a port can say that it is a certain daemon. So each daemon makes a random number at its
// start, its proof, and sends it with its calls. The receiver asks the daemon itself whether the proof is its own, at
// the address that the cluster has for it. It asks once for each proof.
const (
	// DaemonKey is the metadata key with the id of the calling daemon and its proof: ID-PROOF, in hex.
	DaemonKey  = "dfs-daemon"
	proofBytes = 16

	confirmTimeout = time.Second
	olderFor       = time.Minute // a daemon counts as of an older version for so long
	provenMax      = 4096
)

// identity is the daemon that a pool's calls come from.
type identity struct {
	node  dfs.NodeID
	proof [proofBytes]byte
}

func (i *identity) String() string { return fmt.Sprintf("%016x-%x", uint64(i.node), i.proof) }

// Identify makes all later calls name a daemon as their sender.
func (p *Pool) Identify(node dfs.NodeID) {
	i := &identity{node: node}
	_, _ = rand.Read(i.proof[:]) // it never fails
	p.identity.Store(i)
}

func (p *Pool) signUnary(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	return invoke(p.sign(ctx), method, req, reply, cc, opts...)
}

func (p *Pool) signStream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	return open(p.sign(ctx), desc, cc, method, opts...)
}

func (p *Pool) sign(ctx context.Context) context.Context {
	if i := p.identity.Load(); i != nil {
		return metadata.AppendToOutgoingContext(ctx, DaemonKey, i.String())
	}
	return ctx
}

// confirmer serves Confirm for the daemon of a pool.
type confirmer struct {
	metapb.UnimplementedDaemonServer
	pool *Pool
}

// RegisterDaemon serves Confirm for the daemon that the pool's calls come from.
func RegisterDaemon(s grpc.ServiceRegistrar, pool *Pool) {
	metapb.RegisterDaemonServer(s, confirmer{pool: pool})
}

// Confirm reports whether a proof is this daemon's own.
func (c confirmer) Confirm(_ context.Context, req *metapb.ConfirmRequest) (*metapb.ConfirmReply, error) {
	i := c.pool.identity.Load()
	own := i != nil && uint64(i.node) == req.Node && subtle.ConstantTimeCompare(i.proof[:], req.Proof) == 1
	return &metapb.ConfirmReply{Own: own}, nil
}

// Callers finds out which daemons have sent calls. It is safe for concurrent use.
type Callers struct {
	pool *Pool

	mu     sync.Mutex
	proven map[string]struct{}  // by the text of DaemonKey
	older  map[string]time.Time // addresses of daemons without proofs, and until when that counts
}

// NewCallers returns a Callers that asks back through the pool.
func NewCallers(pool *Pool) *Callers {
	return &Callers{pool: pool, proven: map[string]struct{}{}, older: map[string]time.Time{}}
}

// Caller returns the id of the daemon that a call names as its sender, or 0. Nothing is proven yet.
func Caller(ctx context.Context) dfs.NodeID {
	node, _, _ := caller(ctx)
	return node
}

func caller(ctx context.Context) (node dfs.NodeID, proof []byte, text string) {
	v := metadata.ValueFromIncomingContext(ctx, DaemonKey)
	if len(v) != 1 {
		return 0, nil, ""
	}
	id, hexProof, _ := strings.Cut(v[0], "-")
	n, err := strconv.ParseUint(id, 16, 64)
	proof, err2 := hex.DecodeString(hexProof)
	if err != nil || err2 != nil || len(proof) != proofBytes {
		return 0, nil, ""
	}
	return dfs.NodeID(n), proof, v[0]
}

// Check returns nil if a daemon has sent the call. addr is where the cluster reaches that daemon; empty: the cluster
// has no such daemon. A daemon of a version without proofs looks like any other program, and passes. So does a
// call within this process.
func (c *Callers) Check(ctx context.Context, node dfs.NodeID, addr string) error {
	if _, remote := metadata.FromIncomingContext(ctx); !remote {
		return nil
	}
	if i := Identity(ctx); i.Role == auth.Chunk || i.Role == auth.Master { // its certificate says more than a proof
		if dfs.NodeID(i.ID) != node {
			return status.Errorf(codes.PermissionDenied, "the call comes from %s %v, not from %v", i.Role, dfs.NodeID(i.ID), node)
		}
		return nil
	}
	named, proof, text := caller(ctx)
	switch {
	case text != "" && named != node:
		return status.Errorf(codes.PermissionDenied, "the call comes from daemon %v, not from %v", named, node)
	case addr == "":
		return status.Errorf(codes.PermissionDenied, "the cluster has no daemon %v", node)
	case c.knows(text, addr):
		return nil
	}
	own, err := c.ask(ctx, addr, &metapb.ConfirmRequest{Node: uint64(node), Proof: proof})
	switch {
	case status.Code(err) == codes.Unimplemented && text == "":
		c.noteOlder(addr)
		return nil
	case err != nil:
		return Unavailable("daemon %v cannot be asked at %s whether the call is its own: %v", node, addr, status.Convert(err).Message())
	case !own:
		return status.Errorf(codes.PermissionDenied, "the call is not from daemon %v, which is at %s", node, addr)
	}
	c.noteProven(text)
	return nil
}

func (c *Callers) ask(ctx context.Context, addr string, req *metapb.ConfirmRequest) (own bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	conn, err := c.pool.Conn(addr)
	if err != nil {
		return false, err
	}
	r, err := metapb.NewDaemonClient(conn).Confirm(ctx, req, grpc.WaitForReady(true))
	if err != nil {
		return false, err
	}
	return r.Own, nil
}

func (c *Callers) knows(text, addr string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if text == "" {
		return time.Now().Before(c.older[addr])
	}
	_, ok := c.proven[text]
	return ok
}

func (c *Callers) noteProven(text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.proven) >= provenMax { // daemons that have ended
		clear(c.proven)
	}
	c.proven[text] = struct{}{}
}

func (c *Callers) noteOlder(addr string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.older) >= provenMax {
		clear(c.older)
	}
	c.older[addr] = time.Now().Add(olderFor)
}

// Host returns the machine that a call comes from, by its address. It is empty for a call within this process.
func Host(ctx context.Context) string {
	if l, ok := ctx.Value(lineKey{}).(*line); ok {
		return hostOf(l.conn.RemoteAddr())
	}
	if p, ok := peer.FromContext(ctx); ok {
		return hostOf(p.Addr)
	}
	return ""
}

// HostName returns the machine that a call comes from, for people.
func HostName(ctx context.Context) string { return hostText(Host(ctx)) }

// hostText turns what hostOf returns into text.
func hostText(host string) string {
	if ip := net.IP(host); len(host) == net.IPv4len || len(host) == net.IPv6len {
		return ip.String()
	}
	return strings.Trim(host, "@")
}

func hostOf(a net.Addr) string {
	if tcp, ok := a.(*net.TCPAddr); ok {
		return string(tcp.IP)
	}
	return a.String()
}

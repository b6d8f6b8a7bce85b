package client_test

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"dfs/proto/metapb"
	"dfs/rpc"
)

// meddler may delay, change or lose a call with one reply. call passes it on, and fills the reply.
type meddler func(req, reply proto.Message, call func() error) error

// proxy stands between the clients and the daemon at an address.
func (c *cluster) proxy(addr string, meddle meddler) {
	l := must[net.Listener](c.t)(c.net.Listen(addr))
	pings := grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second, PermitWithoutStream: true})
	server := grpc.NewServer(pings, grpc.ForceServerCodecV2(rpc.Codec()), grpc.UnknownServiceHandler(func(_ any, in grpc.ServerStream) error {
		name, _ := grpc.MethodFromServerStream(in)
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(name[1:], "/", ".")))
		conn, connErr := c.Pool.Conn(addr)
		if err := errors.Join(err, connErr); err != nil {
			return err
		}
		method := d.(protoreflect.MethodDescriptor)
		if method.IsStreamingServer() {
			return relay(in, conn, name, method)
		}
		req, reply := newMessage(method.Input()), newMessage(method.Output())
		if err := in.RecvMsg(req); err != nil {
			return err
		}
		// As on a network, a request may arrive after its caller has given up.
		ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
		defer cancel()
		if err := meddle(req, reply, func() error { return conn.Invoke(ctx, name, req, reply) }); err != nil {
			return err
		}
		return in.SendMsg(reply)
	}))
	go server.Serve(l)
	c.t.Cleanup(server.Stop)
}

func newMessage(d protoreflect.MessageDescriptor) proto.Message {
	typ, _ := protoregistry.GlobalTypes.FindMessageByName(d.FullName()) // the same package has registered both
	return typ.New().Interface()
}

func relay(in grpc.ServerStream, conn *grpc.ClientConn, name string, method protoreflect.MethodDescriptor) error {
	out, err := conn.NewStream(in.Context(), &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, name)
	if err != nil {
		return err
	}
	go func() {
		defer out.CloseSend()
		for m := newMessage(method.Input()); in.RecvMsg(m) == nil && out.SendMsg(m) == nil; {
			m = newMessage(method.Input())
		}
	}()
	for err == nil {
		m := newMessage(method.Output())
		if err = out.RecvMsg(m); err == nil {
			err = in.SendMsg(m)
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// master says what happens to the calls of the leader.
type master struct {
	c *cluster

	commits    atomic.Int64
	loseReply  atomic.Int32 // so many replies to Mutate are lost after the change
	loseMany   atomic.Bool  // the reply to the next Commit of many files is lost, and all sessions with it
	staleNext  atomic.Int32 // so many Commits get the reply stale_map
	gone       atomic.Bool  // Commits name a file that is gone
	unleased   atomic.Bool  // reads get no leases, as while another client changes the file
	ending     atomic.Bool  // heartbeats renew no leases, as while the leader ends the session
	closeTakes atomic.Int64 // nanoseconds from the end of a session to the reply
	slowAttr   atomic.Pointer[func()]
	lastOpen   atomic.Pointer[metapb.HeartbeatRequest]
	mutateHook atomic.Pointer[func(*metapb.MutateRequest)]
}

var errOnTheWay = status.Error(codes.Unavailable, "lost on the way")

func (m *master) meddle(req, reply proto.Message, call func() error) error {
	switch req := req.(type) {
	case *metapb.MutateRequest:
		return m.mutate(req, reply.(*metapb.MutateReply), call)
	case *metapb.HeartbeatRequest:
		if req.OpenComplete {
			m.lastOpen.Store(req)
		}
		if m.ending.Load() {
			defer func() { reply.(*metapb.HeartbeatReply).LeaseNanos = -1 }()
		}
	case *metapb.CloseSessionRequest:
		defer time.Sleep(time.Duration(m.closeTakes.Load()))
	case *metapb.ExtentsRequest:
		if m.unleased.Load() {
			req.Session = 0
		}
	case *metapb.GetAttrRequest:
		if m.unleased.Load() {
			req.Session = 0
		}
	case *metapb.LookupRequest:
		if wait := m.slowAttr.Swap(nil); wait != nil {
			defer (*wait)()
		}
	}
	return call()
}

func (m *master) mutate(req *metapb.MutateRequest, reply *metapb.MutateReply, call func() error) error {
	if hook := m.mutateHook.Load(); hook != nil {
		(*hook)(req)
	}
	files := 0
	for _, change := range req.Mutations {
		commit := change.GetCommit()
		if len(commit.GetChunks()) == 0 || len(commit.Files) == 0 {
			continue
		}
		files = len(commit.Files)
		if m.commits.Add(1); m.gone.Load() {
			commit.Files[0].Ino = 1 << 30
		}
		if m.staleNext.Load() > 0 {
			m.staleNext.Add(-1)
			for i := range commit.Chunks[0].Servers {
				commit.Chunks[0].Servers[i] = uint64(i + 1) // not those of the map
			}
		}
	}
	err := call()
	if files > 1 && m.loseMany.CompareAndSwap(true, false) {
		m.expire()
		return errOnTheWay
	}
	if m.loseReply.Load() > 0 && !reply.Expired {
		m.loseReply.Add(-1)
		return errOnTheWay
	}
	return err
}

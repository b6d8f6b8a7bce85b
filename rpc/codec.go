package rpc

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"dfs/proto/chunkpb"
	"dfs/proto/metapb"
)

// Codec returns the usual protobuf codec, with one difference: it does not copy file data. On the wire
// both are equal.
//
// The messages with file data are AppendRequest, ReadReply, SnapshotPart and RaftMessage. They are sent
// with their data field last and without a copy of it. They are received with one copy, into a buffer of
// Alloc.
//
// Sending: gRPC may read the data after Send or SendMsg has returned, and that of a unary reply after the
// handler has. So the data must never change, until Send or FreeAfterReply of this package says that gRPC
// does not need it any more.
//
// Receiving: the message owns its data. The last user may recycle it with Free(m.Data).
//
// Its name is "proto", so it works with programs that use the usual codec.
func Codec() encoding.CodecV2 { return codec{} }

type codec struct{}

// outgoing is a message with the function that frees its data.
type outgoing struct {
	message proto.Message
	free    func()
	counted bool        // the message is large, and free waits until it is sent, also if it has no file data
	taken   atomic.Bool // the codec calls free
}

// release calls free if the codec never got the message.
func (o *outgoing) release() {
	if o.taken.CompareAndSwap(false, true) {
		o.free()
	}
}

// Get and Put make outgoing a mem.BufferPool. gRPC calls Put when it has dropped the last reference to
// the data.
func (o *outgoing) Get(n int) *[]byte { b := make([]byte, n); return &b }
func (o *outgoing) Put(*[]byte)       { o.free() }

// Stream is the sending half that client and server streams have in common.
type Stream interface {
	SendMsg(m any) error
}

// Send sends m. It calls free exactly once, when gRPC does not need m's data any more. That may be before
// Send returns, or later on another goroutine, so free must not block.
func Send(s Stream, m proto.Message, free func()) error {
	o := &outgoing{message: m, free: free}
	err := s.SendMsg(o)
	if err != nil {
		o.release()
	}
	return err
}

// replyKey finds the *replyOwner of a unary call in its context.
type replyKey struct{}

type replyOwner struct{ free func() }

// FreeAfterReply makes a unary handler's server call free once, when the reply's data has been sent or
// never will be. It returns false if the server does not use ServerOptions of this package. The caller
// then keeps the data.
func FreeAfterReply(ctx context.Context, free func()) bool {
	o, ok := ctx.Value(replyKey{}).(*replyOwner)
	if !ok {
		return false
	}
	if before := o.free; before != nil {
		o.free = func() { before(); free() }
		return true
	}
	o.free = free
	return true
}

// ownReply provides FreeAfterReply to handlers.
func ownReply(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	o := &replyOwner{}
	reply, err := handler(context.WithValue(ctx, replyKey{}, o), req)
	if o.free == nil {
		return reply, err
	}
	m, ok := reply.(proto.Message)
	if err != nil || !ok {
		o.free()
		return reply, err
	}
	return &outgoing{message: m, free: o.free}, nil
}

// Name returns the usual content type.
func (codec) Name() string { return "proto" }

// Marshal encodes v. gRPC then frees the head, and the data of an outgoing message.
func (codec) Marshal(v any) (mem.BufferSlice, error) {
	out, _ := v.(*outgoing)
	m, ok := v.(proto.Message)
	if out != nil {
		m, ok = out.message, true
		out.taken.Store(true)
	}
	if !ok {
		return nil, fmt.Errorf("rpc: cannot send a %T: not a protobuf message", v)
	}
	head, field, data := split(m)
	if len(data) < zeroCopyMin {
		b, err := marshal(m, 0)
		if err != nil {
			b, err = marshal(readable(m), 0)
		}
		if err == nil && out != nil && out.counted {
			encoded := b.ReadOnlyData()
			return mem.BufferSlice{mem.NewBuffer(&encoded, &outgoing{free: func() { b.Free(); out.free() }})}, nil
		}
		if out != nil {
			out.free()
		}
		if err != nil {
			return nil, err
		}
		return mem.BufferSlice{b}, nil
	}
	h, err := marshalHead(head, field, len(data))
	if err != nil {
		if out != nil {
			out.free()
		}
		return nil, err
	}
	var pool mem.BufferPool // nil: nothing has to be freed
	if out != nil {
		pool = out
	}
	return mem.BufferSlice{h, mem.NewBuffer(&data, pool)}, nil
}

// zeroCopyMin is the size in bytes from which data is cheaper to send as a buffer of its own than to
// copy. It must be above 1 KiB: mem.NewBuffer forgets the pool of smaller buffers, so free would never be
// called.
const zeroCopyMin = 4096

func marshal(m proto.Message, extra int) (mem.Buffer, error) {
	size := proto.Size(m)
	opt := proto.MarshalOptions{UseCachedSize: true}
	if mem.IsBelowBufferPoolingThreshold(size + extra) {
		b, err := opt.MarshalAppend(make([]byte, 0, size+extra), m)
		return mem.SliceBuffer(b), err
	}
	pool := mem.DefaultBufferPool()
	p := pool.Get(size + extra)
	b, err := opt.MarshalAppend((*p)[:0], m)
	if err != nil {
		pool.Put(p)
		return nil, err
	}
	*p = b
	return mem.NewBuffer(p, pool), nil
}

// readable returns a copy of a message that protobuf refuses because a text is not UTF-8. The copy has
// U+FFFD for each wrong byte. Names of hosts, folders and files can have any bytes, and one of them must
// not make a whole list fail. Fields that have to be exact are of type bytes.
func readable(m proto.Message) proto.Message {
	m = proto.Clone(m)
	repair(m.ProtoReflect())
	return m
}

func repair(m protoreflect.Message) {
	text := func(v protoreflect.Value) protoreflect.Value {
		return protoreflect.ValueOfString(strings.ToValidUTF8(v.String(), "\ufffd"))
	}
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		isText, isMessage := f.Kind() == protoreflect.StringKind, f.Message() != nil
		switch {
		case f.IsMap(): // names and values of settings, which are always UTF-8
		case f.IsList():
			for i, list := 0, v.List(); i < list.Len() && (isText || isMessage); i++ {
				if isText {
					list.Set(i, text(list.Get(i)))
				} else {
					repair(list.Get(i).Message())
				}
			}
		case isText:
			m.Set(f, text(v))
		case isMessage:
			repair(v.Message())
		}
		return true
	})
}

// marshalHead encodes head, and then the tag and length of the data field.
func marshalHead(head proto.Message, field protowire.Number, dataLen int) (mem.Buffer, error) {
	b, err := proto.MarshalOptions{}.MarshalAppend(make([]byte, 0, 512), head)
	if err != nil {
		return nil, err
	}
	b = protowire.AppendTag(b, field, protowire.BytesType)
	return mem.SliceBuffer(protowire.AppendVarint(b, uint64(dataLen))), nil
}

// split returns a shallow copy of m without its data field, the number of that field, and the data. It
// copies m because another goroutine may be sending it too. A message without file data returns nil data.
func split(m proto.Message) (head proto.Message, field protowire.Number, data []byte) {
	switch m := m.(type) {
	case *chunkpb.AppendRequest:
		if len(m.Data) < zeroCopyMin {
			return m, 0, nil
		}
		head = &chunkpb.AppendRequest{
			Id: m.Id, Cluster: m.Cluster, Chunk: m.Chunk, Fragment: m.Fragment, Session: m.Session, Epoch: m.Epoch,
			Offset: m.Offset, RecordLen: m.RecordLen, Crcs: m.Crcs, Forward: m.Forward, Intents: m.Intents, Key: m.Key,
		}
		return keepUnknown(head, m), appendDataField, m.Data
	case *chunkpb.ReadReply:
		if len(m.Data) < zeroCopyMin {
			return m, 0, nil
		}
		head = &chunkpb.ReadReply{Errno: m.Errno, Error: m.Error, Off: m.Off, Crcs: m.Crcs, DiskNanos: m.DiskNanos}
		return keepUnknown(head, m), readDataField, m.Data
	case *metapb.SnapshotPart:
		if len(m.Data) < zeroCopyMin {
			return m, 0, nil
		}
		head = &metapb.SnapshotPart{To: m.To, Message: m.Message, File: m.File, Crc: m.Crc, Last: m.Last}
		return keepUnknown(head, m), snapshotDataField, m.Data
	case *metapb.RaftMessage:
		if len(m.Data) < zeroCopyMin {
			return m, 0, nil
		}
		return keepUnknown(&metapb.RaftMessage{To: m.To}, m), raftDataField, m.Data
	}
	return m, 0, nil
}

func keepUnknown(head, m proto.Message) proto.Message {
	if u := m.ProtoReflect().GetUnknown(); len(u) > 0 {
		head.ProtoReflect().SetUnknown(u)
	}
	return head
}

// Numbers of the data fields, as in the .proto files.
const (
	appendDataField   protowire.Number = 15
	readDataField     protowire.Number = 15
	snapshotDataField protowire.Number = 4
	raftDataField     protowire.Number = 2
)

// Unmarshal decodes data into v.
func (codec) Unmarshal(data mem.BufferSlice, v any) error {
	m, ok := v.(proto.Message)
	if !ok {
		return fmt.Errorf("rpc: cannot receive into a %T: not a protobuf message", v)
	}
	if field, dst := dataOf(v); dst != nil {
		return unmarshalData(data, m, field, dst)
	}
	return unmarshalPlain(data, m)
}

// dataOf returns the number and the place of a message's file data; nil if it has none.
func dataOf(v any) (field protowire.Number, data *[]byte) {
	switch m := v.(type) {
	case *chunkpb.AppendRequest:
		return appendDataField, &m.Data
	case *chunkpb.ReadReply:
		return readDataField, &m.Data
	case *metapb.SnapshotPart:
		return snapshotDataField, &m.Data
	case *metapb.RaftMessage:
		return raftDataField, &m.Data
	}
	return 0, nil
}

func unmarshalPlain(data mem.BufferSlice, m proto.Message) error {
	buf := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buf.Free()
	return proto.Unmarshal(buf.ReadOnlyData(), m)
}

// heads recycles the small buffers for the fields before the data. The decoder copies what it keeps.
var heads = sync.Pool{New: func() any { b := make([]byte, 0, 2048); return &b }}

// unmarshalData decodes a message. It copies the field with the given number directly from the received
// buffers to a buffer of Alloc, and sets dst to it. All other fields go through a scratch buffer to the
// usual decoder. If the message has groups or is cut off, the usual decoder gets all of it.
func unmarshalData(data mem.BufferSlice, m proto.Message, field protowire.Number, dst *[]byte) error {
	if data.Len() < zeroCopyMin {
		return unmarshalPlain(data, m)
	}
	scratch := heads.Get().(*[]byte)
	defer func() {
		if cap(*scratch) <= 64<<10 {
			*scratch = (*scratch)[:0]
			heads.Put(scratch)
		}
	}()
	payload, head, ok := parse(data, field, (*scratch)[:0])
	*scratch = head
	if !ok {
		Free(payload)
		return unmarshalPlain(data, m)
	}
	if err := proto.Unmarshal(head, m); err != nil {
		Free(payload)
		return err
	}
	*dst = payload
	return nil
}

// parse goes through the top-level fields of a message. It returns the last value of the data field in a
// buffer of Alloc, and appends all other fields to head as they are.
func parse(data mem.BufferSlice, field protowire.Number, head []byte) (payload, rest []byte, ok bool) {
	c := cursor{bufs: data, left: data.Len()}
	for c.left > 0 {
		mark := len(head)
		tag, ok := c.varint(&head)
		if !ok {
			return payload, head, false
		}
		num, typ := protowire.DecodeTag(tag)
		if num < protowire.MinValidNumber {
			return payload, head, false
		}
		switch typ {
		case protowire.VarintType:
			_, ok = c.varint(&head)
		case protowire.Fixed32Type:
			ok = c.take(4, &head)
		case protowire.Fixed64Type:
			ok = c.take(8, &head)
		case protowire.BytesType:
			var n uint64
			n, ok = c.varint(&head)
			if !ok || n > uint64(c.left) {
				return payload, head, false
			}
			if num == field {
				head = head[:mark]
				Free(payload) // an earlier value: the last one counts
				payload = Alloc(int(n))
				c.read(payload)
				continue
			}
			ok = c.take(int(n), &head)
		default: // groups, and unknown types
			ok = false
		}
		if !ok {
			return payload, head, false
		}
	}
	return payload, head, true
}

// cursor reads a message that is spread over several buffers.
type cursor struct {
	bufs mem.BufferSlice
	off  int // in bufs[0]
	left int // bytes, in all of bufs
}

// read fills p. The caller has checked that enough bytes are left.
func (c *cursor) read(p []byte) {
	for len(p) > 0 {
		b := c.bufs[0].ReadOnlyData()[c.off:]
		n := copy(p, b)
		p, c.off, c.left = p[n:], c.off+n, c.left-n
		if n == len(b) {
			c.bufs, c.off = c.bufs[1:], 0
		}
	}
}

// take appends the next n bytes to head.
func (c *cursor) take(n int, head *[]byte) bool {
	if n > c.left {
		return false
	}
	at := len(*head)
	*head = append(*head, make([]byte, n)...)
	c.read((*head)[at:])
	return true
}

// varint reads a varint and appends its bytes to head.
func (c *cursor) varint(head *[]byte) (uint64, bool) {
	at := len(*head)
	for i := range 10 {
		if !c.take(1, head) {
			return 0, false
		}
		if (*head)[at+i] < 0x80 {
			v, n := protowire.ConsumeVarint((*head)[at:])
			return v, n == i+1
		}
	}
	return 0, false
}

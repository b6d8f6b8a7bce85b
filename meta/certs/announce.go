package certs

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs/auth"
	"dfs/meta"
	"dfs/rpc"
)

// An admin's change may take several entries of Raft's log, and the leader can die after any of them. So the audit log is
// written ahead: an event announces the call before it begins, and the event with its outcome takes that one's place.

// announcedMethods are the calls that are noted when they have succeeded. Streams and a few others note themselves first.
var announcedMethods = strings.Fields(`AddMaster RemoveMaster SetServer SetConfig StartJob ControlJob StartTreeJob Evict Mute
	CreateSnapshot CreateFolderSnapshot FolderSchedule RemoveSnapshot HoldSnapshot Purge FreeSpace FreeHistory LimitHistory SetTrash SetQuota SetRate
	Enable NewToken PrepareArea Revoke Readmit SetSecurity AddAccessKey SetKeyPolicy SetKeyTrust RemoveAccessKey PutBucket RenameClass SetAging SetStorageClass
	AddWebhook RemoveWebhook`)

// withdrawTimeout bounds the removal of an announcement.
const withdrawTimeout = 5 * time.Second

// announcement is the key by which the context of a call has an *atomic.Uint64: the key of its event, until a Note takes that.
type announcement struct{}

// Announcing returns a registrar whose services announce the changes of admins.
func (s *Service) Announcing(r grpc.ServiceRegistrar) grpc.ServiceRegistrar { return announcer{s, r} }

type announcer struct {
	s  *Service
	to grpc.ServiceRegistrar
}

func (a announcer) RegisterService(desc *grpc.ServiceDesc, service any) {
	own := *desc
	own.Methods = slices.Clone(desc.Methods)
	for i, m := range desc.Methods {
		if !slices.Contains(announcedMethods, m.MethodName) {
			continue
		}
		own.Methods[i].Handler = func(service any, ctx context.Context, decode func(any) error, admit grpc.UnaryServerInterceptor) (any, error) {
			return m.Handler(service, ctx, decode, func(ctx context.Context, req any, info *grpc.UnaryServerInfo, call grpc.UnaryHandler) (any, error) {
				return admit(ctx, req, info, func(ctx context.Context, req any) (any, error) { return a.s.announce(ctx, m.MethodName, req, call) })
			})
		}
	}
	a.to.RegisterService(&own, service)
}

// announce carries out a call once the audit log has it.
func (s *Service) announce(ctx context.Context, method string, req any, call grpc.UnaryHandler) (any, error) {
	plan, _ := req.(interface{ GetDryRun() bool })
	if role := rpc.Identity(ctx).Role; !s.keepsLog() || role != auth.Admin && role != auth.Master && role != auth.Stranger || plan != nil && plan.GetDryRun() {
		return call(ctx, req)
	}
	l := s.cfg.Leader()
	if l == nil {
		return nil, s.group.NotReady()
	}
	event := l.event(ctx, rpc.Identity(ctx), l.placeOf(ctx), fmt.Sprintf("began, with no outcome on record: %s%.*s", method, eventRunes, fieldsOf(req.(proto.Message))))
	key, err := l.putEvent(ctx, meta.AuditTable, EventsKept, 0, event)
	if err != nil {
		return nil, err
	}
	var open atomic.Uint64
	open.Store(key)
	reply, err := call(context.WithValue(ctx, announcement{}, &open), req)
	if open.Swap(0) != 0 && !slices.Contains([]codes.Code{codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.Unknown, codes.Internal}, status.Code(err)) {
		ctx, cancel := context.WithTimeout(l.term.Context(), withdrawTimeout) // the call was refused, or had nothing to change
		defer cancel()
		_, failed := l.putEvent(ctx, meta.AuditTable, EventsKept, key, nil)
		l.term.Log("cannot withdraw the announcement of a call", failed)
	}
	return reply, err
}

// fieldsOf describes a request, without its secrets.
func fieldsOf(req proto.Message) (text string) {
	m := req.ProtoReflect()
	for i, fields := 0, m.Descriptor().Fields(); i < fields.Len(); i++ {
		switch f := fields.Get(i); {
		case !m.Has(f), f.IsMap(), f.Name() == "secret", f.Name() == "nonce":
		case f.IsList():
			for k, list := 0, m.Get(f).List(); f.Message() == nil && k < min(list.Len(), 8); k++ {
				text += fmt.Sprintf(" %s=%v", f.Name(), list.Get(k))
			}
		case f.Message() != nil:
			text += fieldsOf(m.Get(f).Message().Interface())
		case f.Enum() != nil && f.Enum().Values().ByNumber(m.Get(f).Enum()) != nil:
			text += fmt.Sprintf(" %s=%s", f.Name(), f.Enum().Values().ByNumber(m.Get(f).Enum()).Name())
		default:
			switch value := m.Get(f).Interface(); value.(type) {
			case string, []byte:
				text += fmt.Sprintf(" %s=%.200q", f.Name(), value)
			default:
				text += fmt.Sprintf(" %s=%v", f.Name(), value)
			}
		}
	}
	return text
}

package rates

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/auth"
	"dfs/internal/cli/text"
	"dfs/meta"
	"dfs/proto/adminpb"
	"dfs/proto/authpb"
	"dfs/proto/metapb"
)

// This file finds what an admin means by a name. A limit for a mistyped name would do nothing, and nobody would notice.

// clientName returns the name under which a session is limited: that of its certificate, or without one that of its machine.
func clientName(v meta.View, certificate uint64, host string) (string, error) {
	e, err := v.Entry(meta.CertificateTable, certificate)
	if err != nil {
		return "", err
	}
	c := &authpb.Certificate{}
	err = proto.Unmarshal(e.Value, c)
	return cmp.Or(string(c.Name), host), err
}

// subject returns the limit that a name means. It has no rates if it is a new one.
func (l *Leader) subject(ctx context.Context, kind adminpb.RateLimit_Kind, name string) (*adminpb.RateLimit, error) {
	var found []*adminpb.RateLimit
	var err error
	switch kind {
	case adminpb.RateLimit_CLIENT:
		found, err = l.clients(ctx, name)
	case adminpb.RateLimit_VOLUME:
		found, err = l.cfg.Volumes(ctx, name)
	case adminpb.RateLimit_KEY:
		found, err = l.accessKeys(ctx, name)
	default:
		err = status.Error(codes.InvalidArgument, "the masters do not know this kind of limit: update them")
	}
	if err != nil {
		return nil, err
	}
	// A limit outlives its certificate or key, so that the next one with that name has it too.
	for _, row := range l.List(0).Rows {
		if row.Limit.Kind == kind && (strings.EqualFold(string(row.Limit.Name), name) || row.Limit.Volume == name) {
			found = append(found, row.Limit)
		}
	}
	exact := func(x *adminpb.RateLimit) bool { return string(x.Name) == name }
	if slices.ContainsFunc(found, exact) {
		found = slices.DeleteFunc(found, func(x *adminpb.RateLimit) bool { return !exact(x) })
	}
	switch {
	case len(found) == 0:
		return nil, l.unknown(ctx, kind, name)
	case slices.ContainsFunc(found, func(x *adminpb.RateLimit) bool { return idOf(x) != idOf(found[0]) }):
		return nil, status.Errorf(codes.InvalidArgument, "%.100q fits several: give the exact name, or the id of a volume (see %s)", name, listedBy[kind])
	}
	return found[0], nil
}

// listedBy has the commands that list the names of each kind.
var listedBy = map[adminpb.RateLimit_Kind]string{
	adminpb.RateLimit_CLIENT: "'dfs auth list'", adminpb.RateLimit_VOLUME: "'dfs volumes list -o wide'", adminpb.RateLimit_KEY: "'dfs s3 key list'",
}

// KindText names a kind of limit for people.
func KindText(kind adminpb.RateLimit_Kind) string { return strings.ToLower(kind.String()) }

// unknown returns the error for a name that means nothing. dfs top names mounts by their machines, so it helps with such a name.
func (l *Leader) unknown(ctx context.Context, kind adminpb.RateLimit_Kind, name string) error {
	if kind == adminpb.RateLimit_CLIENT {
		sessions, _ := l.sessions(ctx) // without them, the message has no hint
		for _, s := range sessions {
			if mount := s.Host + ":" + s.Mountpoint; strings.EqualFold(name, s.Host) || name == mount || name == dfs.SessionID(s.Id).String() {
				return status.Errorf(codes.NotFound, "a limit is for all mounts with one name, and %s has the name %s: use --client %s", mount, s.name, text.ShellQuoted(s.name))
			}
		}
	}
	return status.Errorf(codes.NotFound, "no %s is named %.100q: see %s", KindText(kind), name, listedBy[kind])
}

// namedSession is a session with its clientName.
type namedSession struct {
	*authpb.Session
	name string
}

// sessions lists the sessions that a limit can cover.
func (l *Leader) sessions(ctx context.Context) (list []namedSession, err error) {
	all, err := l.cfg.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	err = l.term.Group().ReadLong(ctx, func(v meta.View) error {
		for _, s := range all {
			name, err := clientName(v, s.Certificate, s.Host)
			if err != nil {
				return err
			}
			if !strings.HasPrefix(s.Mountpoint, meta.JobsMountpoint) {
				list = append(list, namedSession{s, name})
			}
		}
		return nil
	})
	return list, err
}

// clients finds a name among sessions, certificates and tokens. So a tenant can get its limit before its first mount.
func (l *Leader) clients(ctx context.Context, name string) (found []*adminpb.RateLimit, err error) {
	add := func(candidate string) {
		if strings.EqualFold(candidate, name) {
			found = append(found, &adminpb.RateLimit{Kind: adminpb.RateLimit_CLIENT, Name: []byte(candidate)})
		}
	}
	mounts := func(role uint32) bool { return auth.Role(role).IsClient() || auth.Role(role) == auth.Admin }
	sessions, err := l.sessions(ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range sessions {
		add(s.name)
	}
	err = l.term.Group().ReadLong(ctx, func(v meta.View) error {
		certificates, err := entriesOf[authpb.Certificate](v, meta.CertificateTable)
		for _, c := range certificates {
			if c.Revoked == 0 && mounts(c.Role) {
				add(string(c.Name))
			}
		}
		tokens, tokenErr := entriesOf[authpb.Token](v, meta.TokenTable)
		for _, t := range tokens {
			if slices.ContainsFunc(t.Roles, mounts) {
				add(string(t.Name))
			}
		}
		return cmp.Or(err, tokenErr)
	})
	return found, err
}

// accessKeys finds a key by its name or its id.
func (l *Leader) accessKeys(ctx context.Context, name string) (found []*adminpb.RateLimit, err error) {
	err = l.term.Group().ReadLong(ctx, func(v meta.View) error {
		keys, err := entriesOf[metapb.AccessKey](v, meta.AccessKeyTable)
		for _, k := range keys {
			if strings.EqualFold(k.Name, name) || k.Id == name {
				found = append(found, &adminpb.RateLimit{Kind: adminpb.RateLimit_KEY, Name: []byte(k.Name)})
			}
		}
		return err
	})
	return found, err
}

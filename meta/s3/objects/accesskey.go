package objects

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"regexp"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/auth"
	"dfs/internal/base/subtree"
	"dfs/internal/protocol/format"
	"dfs/meta"
	"dfs/meta/leader"
	"dfs/meta/raft/group"
	"dfs/meta/s3/listing"
	"dfs/object"
	"dfs/object/policy"
	"dfs/proto/metapb"
)

// nameForm leaves the length out: a counted repeat of these classes would add milliseconds to the start of each program.
var nameForm = regexp.MustCompile(`^[\pL\pN_][\pL\pN_.@+-]*$`)

var errNoKey = status.Error(codes.NotFound, "there is no such key: see 'dfs s3 key list'")

// secretOf returns the secret of a stored key; empty if another authority has sealed it. The authority may be nil.
func secretOf(k *metapb.AccessKey, a *auth.Authority) string {
	if k.Secret != "" || a == nil {
		return k.Secret
	}
	secret, _ := a.OpenSecret(k.Sealed[a.ID()], k.Id)
	return secret
}

// seal stores a secret for some authorities. For a nil one it stays readable.
func seal(k *metapb.AccessKey, secret string, authorities ...*auth.Authority) (err error) {
	k.Secret, k.Sealed = "", map[string][]byte{}
	for _, a := range authorities {
		if a == nil {
			k.Secret = secret
		} else if k.Sealed[a.ID()], err = a.SealSecret(secret, k.Id); err != nil {
			return err
		}
	}
	return nil
}

func checkKey(k *metapb.AccessKey) error {
	switch err := object.CheckAccessKey(k.Id, k.Secret); {
	case !nameForm.MatchString(k.Name) || utf8.RuneCountInString(k.Name) > 64:
		return status.Error(codes.InvalidArgument, "the name of a key has 1 to 64 letters, digits and _.@+-")
	case err != nil:
		return status.Error(codes.InvalidArgument, err.Error())
	case k.Actor.GetCred() == nil:
		return status.Error(codes.InvalidArgument, "a key needs a user")
	}
	return group.Bound("groups", len(k.Actor.Cred.Groups), groupsMax)
}

// isRevoked reports whether a key was removed. Its entry is still there if an admin has restored older metadata.
func isRevoked(g *group.Group, k *metapb.AccessKey) bool {
	return g.Map().Revoked(object.Serial(k.Id, k.Made))
}

// AddAccessKey adds an access key, and returns it without its secret. The same key again changes nothing.
func (s *Service) AddAccessKey(ctx context.Context, k *metapb.AccessKey) (*metapb.AccessKey, error) {
	l, err := s.serving(ctx)
	if err = cmp.Or(err, checkKey(k)); err != nil {
		return nil, err
	}
	home, _, err := l.folder(ctx, max(dfs.Ino(k.Folder), dfs.RootIno))
	if err != nil {
		return nil, err
	}
	if err := l.checkPolicy(ctx, k.Policy); err != nil {
		return nil, err
	}
	if k.Actor.Folder = 0; l.allows(format.FollowedFolders) {
		k.Actor.Folder = max(k.Folder, uint64(dfs.RootIno))
	}
	k.Actor.Path, k.Folder, k.Made, k.Trust = []byte(home), 0, l.group.Now().Sec, nil
	for isRevoked(l.group, k) { // the id was added and removed in this second
		k.Made++
	}
	err = l.cfg.Certs.WithSealer(ctx, func(a *auth.Authority) error { return l.addKey(ctx, k, a) })
	if errors.Is(err, dfs.EMLINK) {
		err = status.Errorf(codes.FailedPrecondition, "the cluster has %d keys: remove some", registeredMax)
	}
	l.term.Audit(ctx, err, "S3 key %s (%s) for user %d in %q", k.Name, k.Id, k.Actor.Cred.Uid, home)
	k.Secret, k.Sealed = "", nil
	return k, leader.RefusedFor(err)
}

func (l *Leader) addKey(ctx context.Context, k *metapb.AccessKey, a *auth.Authority) error {
	secret, other := k.Secret, &metapb.AccessKey{}
	taken := func() error {
		return status.Errorf(codes.AlreadyExists, "there is a key %s with the id %s: choose another name and id, or run 'dfs s3 key remove %[1]s'", other.Name, other.Id)
	}
	err := l.checkRoom(ctx, meta.AccessKeyTable, func(e meta.Entry) error {
		if err := proto.Unmarshal(e.Value, other); err != nil {
			return err
		}
		if other.Name != k.Name || other.Id == k.Id || isRevoked(l.group, other) {
			return nil
		}
		return taken()
	})
	if err != nil {
		return err
	}
	if err := seal(k, secret, a); err != nil {
		return err
	}
	return l.register(ctx, func(v meta.View) ([]meta.Entry, error) {
		e, err := entryOf(v, meta.AccessKeyTable, k.Id, other)
		if other.Actor != nil { // it may be from a lower level
			other.Actor.Folder = k.Actor.Folder
		}
		switch {
		case err != nil:
			return nil, err
		case e.Revision == 0 || isRevoked(l.group, other):
			if k.NextSnapshot, err = v.NextSnapshot(); err != nil {
				return nil, err
			}
			return revised(e, k)
		case other.Name == k.Name && secretOf(other, a) == secret && haveSameRights(other, k):
			return nil, nil
		}
		return nil, taken()
	})
}

// haveSameRights reports whether two keys allow the same, for the same time.
func haveSameRights(a, b *metapb.AccessKey) bool {
	return proto.Equal(a.Actor, b.Actor) && a.ReadOnly == b.ReadOnly && a.Ends == b.Ends && bytes.Equal(a.Policy, b.Policy)
}

// keyPolicyMax leaves room for the rest of a key's entry.
const keyPolicyMax = 10 << 10

// checkPolicy refuses a bad policy for a key. It raises the level for a good one: older masters would give the key to gateways
// that ignore it.
func (l *Leader) checkPolicy(ctx context.Context, text []byte) error {
	if len(text) == 0 {
		return nil
	}
	if _, err := policy.ParseForKey(text); err != nil {
		return status.Errorf(codes.InvalidArgument, "the policy: %v", err)
	}
	if err := group.Bound("bytes of a policy", len(text), keyPolicyMax); err != nil {
		return err
	}
	return l.group.Failure(l.term.Need(ctx, format.KeyPolicies))
}

// SetKeyPolicy replaces the policy of an access key. Without an id, it only checks that a key could have it.
func (s *Service) SetKeyPolicy(ctx context.Context, req *metapb.AccessKey) (*metapb.AccessKey, error) {
	l, err := s.serving(ctx)
	if err == nil {
		err = l.checkPolicy(ctx, req.Policy)
	}
	if err != nil || req.Id == "" {
		return req, err
	}
	k := &metapb.AccessKey{}
	err = l.register(ctx, func(v meta.View) ([]meta.Entry, error) {
		e, err := entryOf(v, meta.AccessKeyTable, req.Id, k)
		if err != nil || k.Id != req.Id {
			return nil, cmp.Or(err, errNoKey)
		}
		k.Policy = req.Policy
		if err := checkRulesFit(k); err != nil {
			return nil, err
		}
		return revised(e, k)
	})
	l.term.Audit(ctx, err, "S3 key %s (%.128q): a policy of %d bytes", k.Name, req.Id, len(req.Policy))
	return req, leader.RefusedFor(err)
}

// RemoveAccessKey removes an access key, if it is there.
func (s *Service) RemoveAccessKey(ctx context.Context, req *metapb.AccessKey) (*metapb.AccessKey, error) {
	l, err := s.serving(ctx)
	if err != nil {
		return nil, err
	}
	k := &metapb.AccessKey{}
	if err := l.revoke(ctx, req.Id); err != nil {
		return nil, err
	}
	err = l.register(ctx, func(v meta.View) ([]meta.Entry, error) {
		e, err := entryOf(v, meta.AccessKeyTable, req.Id, k)
		if err != nil || k.Id != req.Id || e.Revision == 0 {
			return nil, err
		}
		return revised(e, nil)
	})
	l.term.Audit(ctx, err, "S3 key %s (%.128q): remove", k.Name, req.Id)
	if err == nil {
		err = l.forgetRemoved(ctx)
	}
	return &metapb.AccessKey{Id: req.Id}, err
}

// revoke lists a key in the cluster map as removed. A key that has ended needs no place there.
func (l *Leader) revoke(ctx context.Context, id string) error {
	k := &metapb.AccessKey{}
	err := l.group.Read(ctx, func(v meta.View) error {
		_, err := entryOf(v, meta.AccessKeyTable, id, k)
		return err
	})
	if err != nil || k.Id != id || id == "" {
		return err
	}
	if k.Ends != 0 && k.Ends <= l.group.Now().Sec {
		return nil
	}
	return l.group.Failure(l.group.Carry(ctx, &meta.SetConfig{Name: dfs.RevokedSetting(object.Serial(id, k.Made)), Value: object.RemovedValue(l.group.Now().Sec)}))
}

// forgetRemoved takes the oldest removals out of the cluster map. One stays while its key has an entry, which would count again.
func (l *Leader) forgetRemoved(ctx context.Context) error {
	_, removed := object.Revocations(l.group.Map())
	surplus := removed.Surplus()
	if len(surplus) == 0 {
		return nil
	}
	_, err := l.eachEntry(ctx, meta.AccessKeyTable, func(e meta.Entry) error {
		k := &metapb.AccessKey{}
		err := proto.Unmarshal(e.Value, k)
		delete(removed, object.Serial(k.Id, k.Made))
		return err
	})
	for _, serial := range surplus {
		if _, gone := removed[serial]; gone && err == nil {
			err = l.group.Failure(l.group.Carry(ctx, &meta.SetConfig{Name: dfs.RevokedSetting(serial)}))
		}
	}
	return err
}

// AccessKeys lists access keys without their secrets.
func (s *Service) AccessKeys(ctx context.Context, req *metapb.RegistryPage) (*metapb.AccessKeysReply, error) {
	s.Leader().followFirst(ctx, req)
	out, newest := &metapb.AccessKeysReply{}, s.Group.Map().Security().Newest()
	return out, s.Group.ReadLong(ctx, func(v meta.View) (err error) {
		out.Next, err = eachOnPage(v, meta.AccessKeyTable, req.From, func(e meta.Entry) error {
			k := &metapb.AccessKey{}
			err := proto.Unmarshal(e.Value, k)
			k.Lost, k.Secret, k.Sealed = k.Secret == "" && k.Sealed[newest] == nil, "", nil
			if !isRevoked(s.Group, k) {
				out.Keys = append(out.Keys, k)
			}
			return err
		})
		return err
	})
}

// ExportAccessKeys lists the keys within a folder with their secrets, and those above it without.
func (s *Service) ExportAccessKeys(ctx context.Context, req *metapb.ExportKeysRequest) (*metapb.ExportKeysReply, error) {
	l, err := s.serving(ctx)
	if err != nil {
		return nil, err
	}
	top, _, err := l.folder(ctx, max(dfs.Ino(req.Folder), dfs.RootIno))
	if err != nil {
		return nil, err
	}
	authority, err := l.cfg.Certs.Sealer(ctx)
	if err != nil {
		return nil, err
	}
	out, secrets := &metapb.ExportKeysReply{Path: []byte(top)}, 0
	err = l.group.ReadLong(ctx, func(v meta.View) (err error) {
		out.Next, err = eachOnPage(v, meta.AccessKeyTable, req.From, func(e meta.Entry) error {
			k := &metapb.AccessKey{}
			if err := proto.Unmarshal(e.Value, k); err != nil || isRevoked(l.group, k) {
				return err
			}
			at, err := listing.PathOf(v, dfs.Ino(k.Actor.GetFolder()), string(k.Actor.GetPath()))
			if _, inside := subtree.Below(top, at); inside {
				k.Actor.Path, k.Secret, k.Sealed = []byte(at), secretOf(k, authority), nil
				k.Lost, out.Keys = k.Secret == "", append(out.Keys, k)
				secrets++
			} else if _, above := subtree.Below(at, top); above {
				out.Keys = append(out.Keys, &metapb.AccessKey{Name: k.Name})
			}
			return err
		})
		return err
	})
	if err != nil {
		return nil, leader.RefusedFor(err)
	}
	if secrets > 0 {
		l.term.Audit(ctx, nil, "S3 keys in %.200q: export of %d with their secrets", top, secrets)
	}
	return out, nil
}

// Reseal seals all secrets that the first authority can open for these authorities, and for no other one.
func (l *Leader) Reseal(ctx context.Context, authorities ...*auth.Authority) (err error) {
	for from, first := uint64(0), true; err == nil && (first || from != 0); first = false {
		page := from
		err = l.cfg.Certs.ChangeEntries(ctx, func(v meta.View) (changes []meta.Entry, err error) {
			from, err = eachOnPage(v, meta.AccessKeyTable, page, func(e meta.Entry) error {
				k := &metapb.AccessKey{}
				err := proto.Unmarshal(e.Value, k)
				secret := secretOf(k, authorities[0])
				if err != nil || secret == "" {
					return err
				}
				if err := seal(k, secret, authorities...); err != nil {
					return err
				}
				next, err := revised(e, k)
				changes = append(changes, next...)
				return err
			})
			return changes, err
		})
	}
	return err
}

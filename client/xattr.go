package client

import (
	"context"
	"slices"
	"strings"
	"time"

	"dfs"
	"dfs/client/internal/lease"
	"dfs/client/internal/queue"
	"dfs/internal/protocol/access"
	"dfs/internal/wait"
	"dfs/object"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// GetXattr returns one extended attribute.
func (fs *FS) GetXattr(ctx context.Context, cred dfs.Cred, ino dfs.Ino, name string) ([]byte, error) {
	value, _, err := fs.getXattr(ctx, cred, ino, name)
	return value, err
}

// Bounds of the wait for a lease that covers an attribute. The leader grants none while other
// clients change the inode.
const (
	keptTries = 50
	keptPause = time.Millisecond
)

// GetXattrKept is GetXattr. kept says that the result, also that the attribute is absent, holds
// until the Invalidator hears otherwise. It tries for a while to get a lease for that.
func (fs *FS) GetXattrKept(ctx context.Context, cred dfs.Cred, ino dfs.Ino, name string) (value []byte, kept bool, err error) {
	if ino.IsHidden() { // the kernel forgets ACLs whenever it looks the name up again
		value, err = fs.GetXattr(ctx, cred, ino, name)
		return value, true, err
	}
	for range keptTries {
		if value, kept, err = fs.getXattr(ctx, cred, ino, name); kept || ctx.Err() != nil {
			break
		}
		if _, aerr := fs.GetAttr(ctx, ino); aerr != nil {
			break
		}
		if !fs.leases.Leased(ino) && wait.Pause(ctx, keptPause) != nil {
			break
		}
	}
	return value, kept, err
}

func (fs *FS) getXattr(ctx context.Context, cred dfs.Cred, ino dfs.Ino, name string) (value []byte, kept bool, err error) {
	if err, known := fs.withoutXattr(cred, ino, name); known {
		return nil, true, err
	}
	if ofObject(name) {
		if err := fs.flushIno(ctx, ino); err != nil {
			return nil, false, err
		}
	}
	held := fs.leases.Leased(ino)
	at, reply, err := queue.Query(ctx, fs.changes, lease.Subject{Ino: ino}, metapb.MetaClient.GetXattr, func(session uint64) *metapb.GetXattrRequest {
		return &metapb.GetXattrRequest{
			Session: session, Ino: uint64(ino), Name: []byte(name), Cred: rpc.CredToProto(cred),
		}
	})
	kept = held && fs.leases.Current(ino, at)
	if err != nil {
		return nil, kept, err
	}
	return reply.Value, kept, nil
}

// withoutXattr reports whether the inode is known not to have an extended attribute, and returns
// the error for that. ls(1) asks for some attributes of each file, and the kernel for the ACL of
// each file that it looks at.
func (fs *FS) withoutXattr(cred dfs.Cred, ino dfs.Ino, name string) (err error, known bool) {
	if !cred.Checked {
		return nil, false
	}
	attr, known := fs.cachedAttr(ino)
	if !known {
		if attr, known = fs.old.FolderXattrs(ino); !known {
			return nil, false
		}
	}
	flag := uint32(0)
	switch name {
	case dfs.XattrAccessACL:
		flag = dfs.FlagAccessACL
	case dfs.XattrDefaultACL:
		flag = dfs.FlagDefaultACL
	case dfs.XattrCapability:
		flag = dfs.FlagCapability
	default:
		return dfs.ENODATA, access.PlainXattr(name) && attr.XattrBytes == 0 && (attr.Flags&dfs.FlagObject == 0 || !ofObject(name))
	}
	if attr.Type() == dfs.TypeLink && flag != dfs.FlagCapability {
		return dfs.EOPNOTSUPP, true
	}
	return dfs.ENODATA, attr.Flags&flag == 0
}

// SetXattr sets one extended attribute. flags are those of setxattr(2).
func (fs *FS) SetXattr(ctx context.Context, cred dfs.Cred, ino dfs.Ino, name string, value []byte, flags uint32) error {
	if name == dfs.XattrAccessACL {
		defer fs.closeToRoot(ino)
		if err := fs.orderStores(ctx, ino); err != nil {
			return err
		}
	}
	if name == dfs.XattrAccessACL && flags&^dfs.XattrKillSetgid == 0 && setPlainACL(ctx, fs, cred, ino, value) {
		return nil
	}
	if name == dfs.XattrAccessACL {
		if err := fs.flushReplacing(ctx, ino); err != nil {
			return err
		}
	}
	return fs.xattr(ctx, ino, name, &metapb.Mutation{Cred: rpc.CredToProto(cred), Op: &metapb.Mutation_SetXattr{
		SetXattr: &metapb.SetXattr{Ino: uint64(ino), Name: []byte(name), Value: value, Flags: flags},
	}})
}

// RemoveXattr removes one extended attribute.
func (fs *FS) RemoveXattr(ctx context.Context, cred dfs.Cred, ino dfs.Ino, name string) error {
	if fs.here.RemoveAbsentACL(ctx, cred, ino, name) {
		return nil
	}
	return fs.xattr(ctx, ino, name, &metapb.Mutation{Cred: rpc.CredToProto(cred), Op: &metapb.Mutation_RemoveXattr{
		RemoveXattr: &metapb.RemoveXattr{Ino: uint64(ino), Name: []byte(name)},
	}})
}

func (fs *FS) xattr(ctx context.Context, ino dfs.Ino, name string, m *metapb.Mutation) error {
	if name == dfs.XattrCapability && m.GetSetXattr() != nil || ofObject(name) { // a commit ends a capability too
		if err := fs.flushIno(ctx, ino); err != nil {
			return err
		}
	}
	reply, _, err := fs.changes.Apply(ctx, m, ino)
	if err == nil && reply.Attr != nil {
		fs.noteAttr(rpc.AttrFromProto(reply.Attr))
	}
	return err
}

// ListXattr returns the names of all extended attributes.
func (fs *FS) ListXattr(ctx context.Context, cred dfs.Cred, ino dfs.Ino) ([]string, error) {
	if attr, known := fs.cachedAttr(ino); known && attr.XattrBytes == 0 && attr.Flags&dfs.FlagObject == 0 {
		return nil, nil
	}
	if in := fs.find(ino); in != nil {
		defer in.release()
		if in.hasUncommitted() {
			if names, err := fs.listXattr(ctx, cred, ino); !slices.ContainsFunc(names, ofObject) {
				return names, err
			} else if err := in.flush(ctx); err != nil {
				return nil, err
			}
		}
	}
	return fs.listXattr(ctx, cred, ino)
}

// ofObject reports whether an attribute is one of S3. A commit changes those, so earlier writes must go first.
func ofObject(name string) bool { return strings.HasPrefix(name, object.XattrPrefix) }

func (fs *FS) listXattr(ctx context.Context, cred dfs.Cred, ino dfs.Ino) ([]string, error) {
	_, reply, err := queue.Query(ctx, fs.changes, lease.Subject{Ino: ino}, metapb.MetaClient.ListXattr, func(session uint64) *metapb.ListXattrRequest {
		return &metapb.ListXattrRequest{
			Session: session, Ino: uint64(ino), Cred: rpc.CredToProto(cred),
		}
	})
	if err != nil {
		return nil, err
	}
	names := make([]string, len(reply.Names))
	for i, n := range reply.Names {
		names[i] = string(n)
	}
	return names, nil
}

package client

import (
	"context"
	"errors"

	"dfs"
	"dfs/client/internal/data"
	"dfs/client/internal/predict"
	"dfs/client/internal/session"
	"dfs/internal/protocol/access"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Create makes a regular file and opens it. Without O_EXCL, it opens a file that exists. flags are
// those of open(2), also O_TRUNC. The umask is cred's.
func (fs *FS) Create(ctx context.Context, cred dfs.Cred, parent dfs.Ino, name string, mode, flags uint32) (*File, dfs.Attr, error) {
	fs.awaitOperation(ctx)
	c := &metapb.Create{
		Parent: uint64(parent), Name: []byte(name), Mode: dfs.TypeFile | mode&0o7777,
		Excl: flags&flagExcl != 0, Open: true, Umask: cred.Umask,
	}
	for try := 1; ; try++ {
		if attr, ok := fs.makeHere(ctx, cred, c); ok {
			return fs.created(cred, attr, parent, name, flags, false), attr, nil
		}
		attr, existed, err := fs.create(ctx, cred, c)
		if err != nil {
			return nil, dfs.Attr{}, err
		}
		if err := access.Openable(&attr); err != nil {
			fs.noteUnopened(attr.Ino)
			return nil, dfs.Attr{}, err
		}
		if !existed {
			return fs.created(cred, attr, parent, name, flags, true), attr, nil
		}
		// The client learns only now which file it is. It may not be allowed to open it, or it may
		// have uncommitted bytes of it.
		if err := access.CheckOpen(ctx, &attr); err != nil {
			fs.noteUnopened(attr.Ino)
			return nil, dfs.Attr{}, err
		}
		f, err := fs.Open(ctx, cred, attr.Ino, flags)
		if errors.Is(err, dfs.ESTALE) && try < createTries {
			continue // another client has replaced or removed it meanwhile
		}
		if err != nil {
			return nil, dfs.Attr{}, err
		}
		f.in.setName(parent, name)
		f.in.mu.Lock()
		attr = f.in.overlay()
		f.in.mu.Unlock()
		return f, attr, nil
	}
}

// createTries is how often Create looks a name up, if its file is gone each time.
const createTries = 16

// created opens a file that was just made. registered says that the leader has registered it as
// open.
func (fs *FS) created(cred dfs.Cred, attr dfs.Attr, parent dfs.Ino, name string, flags uint32, registered bool) *File {
	in := fs.use(attr.Ino)
	if name != "" {
		in.setName(parent, name)
	}
	in.mu.Lock()
	in.cacheAttr(&attr)
	if in.attr.Change == attr.Change {
		in.extents.Load(0, data.Forever, nil)
	}
	in.mu.Unlock()
	fs.kernel.SetOwn(&attr)
	f := newFile(in, cred, flags, registered)
	in.noteChanged()
	return f
}

// SetName notes a name of the inode.
func (in *inode) setName(parent dfs.Ino, name string) {
	in.mu.Lock()
	in.parent, in.name = parent, name
	in.mu.Unlock()
}

// make makes an inode and does not open it.
func (fs *FS) make(ctx context.Context, cred dfs.Cred, c *metapb.Create) (dfs.Attr, error) {
	fs.awaitOperation(ctx)
	if attr, ok := fs.makeHere(ctx, cred, c); ok {
		return attr, nil
	}
	attr, _, err := fs.create(ctx, cred, c)
	return attr, err
}

// makeHere makes an inode in memory, if that is possible.
func (fs *FS) makeHere(ctx context.Context, cred dfs.Cred, c *metapb.Create) (attr dfs.Attr, ok bool) {
	fs.inTurn(ctx, cred, dfs.Ino(c.Parent), c.Open, func() bool {
		var ungranted bool
		attr, ok, ungranted = fs.here.Create(ctx, cred, c)
		if !ok && fs.here.May(cred) && fs.leases.TurnLacks(dfs.Ino(c.Parent), string(c.Name)) {
			brief, cancel := context.WithTimeout(ctx, predict.Patience)
			defer cancel()
			// A kernel looks the name up first too. After a few lookups the client lists the folder, and has all names again.
			_, _, _ = fs.lookupReal(brief, cred, dfs.Ino(c.Parent), string(c.Name))
			attr, ok, ungranted = fs.here.Create(ctx, cred, c)
		}
		if ungranted {
			if _, err := fs.grants.AskGrant(ctx, attr.Account(), dfs.Use{Files: 1}); err == nil { // else the leader decides
				attr, ok, _ = fs.here.Create(ctx, cred, c)
			}
		}
		return ok
	})
	return attr, ok
}

// create has the leader make an inode of any type, under a number of this session.
func (fs *FS) create(ctx context.Context, cred dfs.Cred, c *metapb.Create) (attr dfs.Attr, existed bool, err error) {
	var tried uint64 // the number under which the leader may have made it before the session expired
	parent := dfs.Ino(c.Parent)
	reply, alone, err := fs.changes.Request(ctx, []dfs.Ino{parent}, func(ctx context.Context, s *session.Session) (*metapb.Mutation, error) {
		ino, err := fs.link.TakeIno(ctx, s)
		if err != nil {
			return nil, err
		}
		c.Ino = uint64(ino)
		tried = c.Ino
		return &metapb.Mutation{Cred: rpc.CredToProto(cred), Op: &metapb.Mutation_Create{Create: c}}, nil
	})
	if errors.Is(err, session.ErrUnknown) && !c.Tmpfile {
		if a, lerr := fs.Lookup(ctx, cred, dfs.Ino(c.Parent), string(c.Name)); lerr == nil && uint64(a.Ino) == tried {
			return a, c.Open, nil // the leader has made it
		}
	}
	if err != nil {
		return dfs.Attr{}, false, err
	}
	attr = rpc.AttrFromProto(reply.Attr)
	if !c.Tmpfile {
		fs.leases.CacheName(alone, parent, string(c.Name), attr.Ino)
	}
	return attr, reply.Existed, nil
}

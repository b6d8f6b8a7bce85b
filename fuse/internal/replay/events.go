package replay

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"dfs"
	"dfs/client"
	"dfs/fuse/internal/caller"
)

var (
	// errUnknown says that the kernel does not know an inode. A watch would keep it there, so there is nobody to tell.
	errUnknown = errors.New("the kernel does not know the inode")
	// errLive says that the kernel has a name with the inode that it leads to now. A program may be using it, so it gets no lie.
	errLive = errors.New("the name is in use")
	// errElsewhere says that the name of an event no longer leads to its inode.
	errElsewhere = errors.New("the name leads elsewhere")
)

// A call holds the lock of its folder or file while it waits for true attributes. So it gives up after a time, which doubles
// with each attempt.
const (
	patienceFirst = 100 * time.Millisecond
	attemptsMax   = 7
)

// replay raises the inotify events for a change.
func (r *Replayer) replay(ctx context.Context, e *client.Event) error {
	name := entry{e.Folder, e.Name()}
	var err error
	switch {
	case e.Kind == client.Rescan || e.Folder == 0:
		err = r.callByHandle(ctx, e.Ino, attrib)
	case e.Kind == client.Created:
		err = r.appear(ctx, e, name, e.MovedIn)
	case e.Kind == client.Removed:
		err = r.disappear(ctx, e, name)
	case e.Kind == client.Moved:
		err = r.move(ctx, e, entry{e.From.Folder, e.From.Name()}, name)
	case e.Kind == client.Written:
		err = r.touch(ctx, e, name, modify)
	case e.Kind == client.Closed:
		err = r.touch(ctx, e, name, closeWrite)
	case e.Kind == client.Attributes:
		err = r.touch(ctx, e, name, attrib)
	}
	unlinked := e.Replaced
	if e.Kind == client.Removed {
		unlinked = e.Ino
	}
	if err = unlessVoid(err); err != nil || unlinked == 0 || e.Type == dfs.TypeDir {
		return err
	}
	// A watch on the file itself learns that it has lost a link, as on a local file system.
	return unlessVoid(r.callByHandle(ctx, unlinked, attrib))
}

// unlessVoid drops the errors which say that an event concerns nobody, or that a later event takes its place.
func unlessVoid(err error) error {
	if errors.Is(err, errUnknown) || errors.Is(err, errLive) || errors.Is(err, errElsewhere) {
		return nil
	}
	return err
}

// appear replays a new name. whole says that the file has come with its contents, so that no events follow for them.
func (r *Replayer) appear(ctx context.Context, e *client.Event, name entry, whole bool) error {
	err := r.pretend(ctx, e, create, name)
	switch {
	case errors.Is(err, errLive):
		return r.substitute(ctx, e, name, whole)
	case err == nil && whole && e.Type == dfs.TypeFile:
		return r.touch(ctx, e, name, closeWrite)
	}
	return err
}

// substitute tells of a new name that a program here has already looked up.
func (r *Replayer) substitute(ctx context.Context, e *client.Event, name entry, whole bool) error {
	if !whole || e.Type != dfs.TypeFile {
		return r.callByName(ctx, e.Ino, name, attrib)
	}
	if err := r.callByName(ctx, e.Ino, name, modify); err != nil {
		return err
	}
	return r.callByName(ctx, e.Ino, name, closeWrite)
}

func (r *Replayer) disappear(ctx context.Context, e *client.Event, name entry) error {
	return r.pretend(ctx, e, remove, name)
}

// move replays a rename. A call between two folders holds the lock of all renames while it waits for theirs. So it is kept for
// folders that may have watches, whose paths only a true pair corrects. Else the move is a removal and a creation.
func (r *Replayer) move(ctx context.Context, e *client.Event, from, to entry) error {
	carried := false // the kernel has the folder, with all that programs use below it
	if e.Type == dfs.TypeDir {
		var err error
		if carried, err = r.knows(ctx, e.Ino); err != nil {
			return err
		}
	}
	if carried && (caller.MayLeadToMount(from.name) || caller.MayLeadToMount(to.name)) {
		// The kernel drops the mounts below a name that it loses. It keeps them if it finds the folder at the new place first.
		if err := r.holdReal(ctx, e.Ino, to); errors.Is(err, errElsewhere) || errors.Is(err, errUnknown) {
			return r.callByHandle(ctx, from.folder, attrib)
		} else if err != nil {
			return err
		}
	}
	err := errLive
	if from.folder == to.folder || carried {
		err = r.pretend(ctx, e, rename, from, to)
	}
	if errors.Is(err, errLive) || errors.Is(err, errUnknown) {
		if err = unlessVoid(r.disappear(ctx, e, from)); err == nil {
			err = r.appear(ctx, e, to, true)
		}
	}
	if err == nil && carried {
		err = r.holdReal(ctx, e.Ino, to) // gives the programs in that folder a path again
	}
	return err
}

// touch replays a change of an inode. If the kernel knows it, the call must reach that inode, which may have watches of its own.
func (r *Replayer) touch(ctx context.Context, e *client.Event, name entry, c call) error {
	known, err := r.knows(ctx, e.Ino)
	if err != nil {
		return err
	}
	if known {
		if err = r.callByName(ctx, e.Ino, name, c); !errors.Is(err, errElsewhere) && !errors.Is(err, errUnknown) {
			return err
		}
		if c == modify { // the last lines of a log that has been rotated since
			if err := r.callByHandle(ctx, e.Ino, c); !isErrno(err) && unlessVoid(err) != nil {
				return err
			}
		}
	}
	if err = r.pretend(ctx, e, openByName, name); errors.Is(err, errLive) {
		return r.callByName(ctx, e.Ino, name, c) // a program has looked it up just now
	} else if err != nil {
		return err
	}
	return r.run(ctx, &script{order: order{Call: c, IsDir: e.Type == dfs.TypeDir}, ino: e.Ino})
}

// pretend makes a call about one or two names, with lies about them. It fails with errLive if it may not tell them.
func (r *Replayer) pretend(ctx context.Context, e *client.Event, c call, names ...entry) error {
	folder := names[0].folder
	if err := r.openFolder(ctx, folder); err != nil {
		return err
	}
	o := order{Call: c, Name: names[0].name, IsDir: e.Type == dfs.TypeDir, Node: throwaway}
	if c == rename {
		o.NewName, o.Across = names[1].name, names[1].folder != folder
	}
	return r.persist(ctx, folder, func(patience time.Duration) error {
		r.names.watch(names) // first, so that no lookup falls between the check and the lie
		for _, name := range names {
			if r.mayCarryMounts(e, name) {
				return errLive
			} else if err := r.checkFree(ctx, name); err != nil {
				return err
			}
		}
		if o.Across {
			if err := r.open(ctx, openByHandle, names[1].folder); err != nil {
				return err
			}
		}
		r.generation++
		o.Generation = r.generation
		err := r.run(ctx, &script{order: o, lies: names, ino: e.Ino, patience: patience})
		if isErrno(err) { // the kernel may have answered from its cache
			for _, name := range names {
				r.cfg.Mount.Expire(ctx, name.folder, name.name)
			}
		}
		return err
	})
}

// persist repeats a call that fails with an errno. In between it waits for the attributes of an inode, without the kernel's locks.
func (r *Replayer) persist(ctx context.Context, ino dfs.Ino, attempt func(patience time.Duration) error) (err error) {
	for i := range attemptsMax {
		if err = attempt(patienceFirst << i); !isErrno(err) {
			break
		}
		if attr, err := r.cfg.FS.GetAttr(ctx, ino); isGone(err) || err == nil && attr.Nlink == 0 && i > 0 {
			return errElsewhere
		} else if err != nil {
			return err
		}
	}
	return err
}

// isErrno reports whether err is the result of a system call of the child.
func isErrno(err error) bool {
	_, is := err.(unix.Errno) // not a wrapped one, which may be from a socket
	return is
}

func isGone(err error) bool { return errors.Is(err, dfs.ENOENT) || errors.Is(err, dfs.ESTALE) }

// mayCarryMounts reports whether the kernel may have a folder with mounts at a name. Even if another mount has moved that folder
// away, they last until somebody looks up the old name. Only the folder's own end lets them go.
func (r *Replayer) mayCarryMounts(e *client.Event, name entry) bool {
	ino := r.names.inodeAt(name)
	if _, given := r.names.has(name, e.Ino); ino == 0 && !given {
		ino = e.Ino // from an earlier process, if the kernel has it at all
	}
	ends := ino == e.Replaced || ino == e.Ino && e.Kind == client.Removed
	return ino != 0 && !ends && r.cfg.Mount.HasFolder(ino) && caller.MayLeadToMount(name.name)
}

// checkFree fails with errLive if the kernel may have a name with the inode that it leads to.
func (r *Replayer) checkFree(ctx context.Context, name entry) error {
	if !r.cfg.Again && !r.names.mayHave(name) {
		return nil
	}
	attr, err := r.cfg.FS.Lookup(ctx, r.cfg.Cred, name.folder, name.name)
	if isGone(err) {
		return nil
	} else if err != nil {
		return err
	}
	live, given := r.names.has(name, attr.Ino)
	if !given { // an earlier process may have given it, under any name
		live, err = r.knows(ctx, attr.Ino)
	}
	if live {
		return errLive
	}
	return err
}

// mayKnow is knows without a call. It can err only after a takeover.
func (r *Replayer) mayKnow(ino dfs.Ino) bool {
	return ino == r.cfg.Root || r.cfg.Again || r.cfg.Knows(ino)
}

// knows reports whether the kernel knows an inode.
func (r *Replayer) knows(ctx context.Context, ino dfs.Ino) (bool, error) {
	if given := r.cfg.Knows(ino); given || !r.cfg.Again {
		return given, nil
	}
	err := r.open(ctx, openByHandle, ino)
	if errors.Is(err, errUnknown) {
		return false, nil
	}
	return err == nil, err
}

// open has the child open an inode by its handle. That sends no request if the kernel has a name for it.
func (r *Replayer) open(ctx context.Context, c call, ino dfs.Ino) error {
	if !r.mayKnow(ino) {
		return errUnknown
	}
	node, generation := r.cfg.Mount.Handle(ino)
	err := r.run(ctx, &script{order: order{Call: c, Node: node, Generation: generation}})
	if errors.Is(err, unix.ESTALE) || errors.Is(err, unix.ENOENT) {
		return errUnknown
	}
	return err
}

func (r *Replayer) openFolder(ctx context.Context, ino dfs.Ino) (err error) {
	if r.folder != ino {
		r.folder = 0
		if err = r.open(ctx, openFolder, ino); err == nil {
			r.folder = ino
		}
	}
	return err
}

// holdReal has the child open an inode by its name, as any program would.
func (r *Replayer) holdReal(ctx context.Context, ino dfs.Ino, name entry) error {
	if err := r.openFolder(ctx, name.folder); err != nil {
		return err
	}
	// The kernel must not get another inode here, because the name would be in use when that one's event comes.
	attr, err := r.cfg.FS.Lookup(ctx, r.cfg.Cred, name.folder, name.name)
	if isGone(err) || err == nil && attr.Ino != ino {
		return errElsewhere
	} else if err != nil {
		return err
	}
	if r.names.inodeAt(name) == ino && attr.IsDir() { // a lookup would detach its mounts if it has moved just now
		return r.open(ctx, openByHandle, ino)
	}
	node, generation := r.cfg.Mount.Handle(ino)
	err = r.run(ctx, &script{order: order{Call: openByName, Name: name.name, Node: node, Generation: generation}})
	switch {
	case errors.Is(err, unix.EXDEV): // it is a mount point, which the lookup has passed
		return r.open(ctx, openByHandle, ino)
	case errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESTALE):
		return errElsewhere
	}
	return err
}

func (r *Replayer) callByName(ctx context.Context, ino dfs.Ino, name entry, c call) error {
	if r.cfg.FS.OpenFiles().UseOf(ino).Written {
		return r.callByHandle(ctx, ino, c)
	}
	if err := r.holdReal(ctx, ino, name); err != nil {
		return err
	}
	return r.callReal(ctx, ino, c)
}

func (r *Replayer) callByHandle(ctx context.Context, ino dfs.Ino, c call) error {
	if err := r.open(ctx, openByHandle, ino); err != nil {
		return err
	}
	return r.callReal(ctx, ino, c)
}

// callReal makes a call on the real inode that the child has open, or a more harmless one if programs here use the file.
func (r *Replayer) callReal(ctx context.Context, ino dfs.Ino, c call) error {
	return r.persist(ctx, ino, func(patience time.Duration) error {
		if r.cfg.FS.OpenFiles().UseOf(ino).Written {
			c = attrib // new attributes would race with the writer, and the file is not closed
		}
		if c == closeWrite && !r.mayOpenForWriting(ctx, ino) {
			r.gate.open()
			c = modify
		}
		return r.run(ctx, &script{order: order{Call: c}, ino: ino, patience: patience})
	})
}

// mayOpenForWriting reports whether no program runs from a file. Then none starts until the child's next call has ended.
func (r *Replayer) mayOpenForWriting(ctx context.Context, ino dfs.Ino) bool {
	attr, err := r.cfg.FS.GetAttr(ctx, ino)
	isProgram := err != nil || attr.Mode&0o111 != 0
	return r.gate.write(ino) && !(isProgram && r.cfg.FS.OpenFiles().UseOf(ino).Read)
}

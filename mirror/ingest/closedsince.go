package ingest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/internal/access"
	"dfs/mirror/folder"
	"dfs/mirror/tree"
	"dfs/object"
	"dfs/proto/mirrorpb"
)

// A backup has the permissions of its time. If its cluster still has the originals, those say whom they keep out today.

// locatedAtOnce is how many inodes one question to the leader names.
const locatedAtOnce = 1000

// errClosed ends a walk at the first original that has lost a reader.
type errClosed struct{ error }

// closedSince describes an original that keeps somebody out who could read its copy; empty if there is none.
func (b *backup) closedSince(ctx context.Context) (string, error) {
	if !b.ownIDs || b.NewReaders {
		return "", nil
	}
	var missing []*entry
	err := b.walk(ctx, func(e *entry) error {
		if e.Kind == tree.Leave || e.err != nil || e.Kind == tree.Put && e.Type() != dfs.TypeFile {
			return nil
		}
		today, err := b.namesake(ctx, e)
		if err != nil {
			return err
		}
		if !b.inPlace { // else refuseNewReaders has compared the two
			if who, err := b.newReaderOf(ctx, &today, e); who != "" || err != nil {
				return cmp.Or(err, error(errClosed{fmt.Errorf("the original of %q keeps %s out today", e.path(), who)}))
			}
		}
		if today.IsDir() {
			e.old = today
		}
		if !b.isOriginal(e, &today) {
			missing = append(missing, e)
		}
		if len(missing) == locatedAtOnce {
			err, missing = b.checkMoved(ctx, missing), nil
		}
		return err
	})
	if err == nil && len(missing) > 0 {
		err = b.checkMoved(ctx, missing)
	}
	if closed, is := errors.AsType[errClosed](err); is {
		return closed.Error(), nil
	}
	return "", err
}

// namesake returns what has the place of an entry below the original top. Its Ino is 0 if there is nothing.
func (b *backup) namesake(ctx context.Context, e *entry) (none dfs.Attr, _ error) {
	if e.in == nil {
		today, err := b.pathToday(ctx, e.ID)
		return append(today, none)[0], err
	} else if e.in.old.Size == 0 {
		return none, nil
	}
	return folder.Lookup(ctx, b.fs, e.in.old.Ino, e.Name)
}

// newReaderOf names somebody whom a file or folder keeps out, and its entry does not. Empty files have nothing to protect.
func (j *job) newReaderOf(ctx context.Context, today *dfs.Attr, e *entry) (string, error) {
	switch {
	case today.Type() != e.Type(), folder.Unfinished(today):
		return "", nil
	case today.IsDir():
		return folder.NewReader(ctx, j.fs, today, &e.Inode)
	case !today.IsFile() || e.Size == 0:
		return "", nil
	}
	g, err := folder.GateAt(ctx, j.fs, today)
	if who := access.NewFileReader(g, folder.GateOf(&e.Inode)); who != "" || err != nil {
		return who, err
	}
	if i := slices.IndexFunc(e.Xattrs, func(x tree.Xattr) bool { return x.Name == object.GrantsXattr }); i >= 0 {
		now, err := j.fs.GetXattr(ctx, root, today.Ino, object.GrantsXattr)
		if err != nil && !errors.Is(err, dfs.ENODATA) || bytes.Equal(now, e.Xattrs[i].Value) {
			return "", err
		}
		return "the guests of its old S3 ACL", nil
	}
	return "", nil
}

// checkMoved looks for the originals that are not at their places. Most are gone.
func (b *backup) checkMoved(ctx context.Context, list []*entry) error {
	question, reply := &mirrorpb.DeltaRequest{}, &mirrorpb.DeltaReply{}
	for _, e := range list {
		question.Locate = append(question.Locate, e.ID)
	}
	answer, err := b.fs.Ask(ctx, root, b.top.Ino, questionOf(question))
	if err = cmp.Or(err, proto.Unmarshal(answer, reply)); err != nil {
		return fmt.Errorf("cannot tell who may read the originals today, which --allow-new-readers does not ask: %w", err)
	}
	for _, found := range reply.Located {
		e := list[int(found.Index)%len(list)]
		if who, err := b.readerOfMoved(ctx, e, found); who != "" || err != nil {
			return cmp.Or(err, error(errClosed{fmt.Errorf("%q has moved since, and keeps %s out today", e.path(), who)}))
		}
	}
	return nil
}

// readerOfMoved names somebody who would get the copy of an entry, and cannot read its original in another folder.
func (b *backup) readerOfMoved(ctx context.Context, e *entry, found *mirrorpb.DeltaReply_Place) (string, error) {
	today, err := b.pathToday(ctx, found.Folder)
	if len(today) == 0 {
		return "", err
	}
	a, err := b.fs.GetAttr(ctx, dfs.Ino(found.Ino))
	if err != nil {
		return "", err
	} else if who, err := b.newReaderOf(ctx, &a, e); who != "" || err != nil {
		return who, err
	}
	copied := slices.Clone(b.aboveToday)
	for dir := e.in; dir != nil; dir = dir.in {
		g := folder.GateOf(&dir.Inode)
		g.Ino = dfs.Ino(dir.ID)
		copied = slices.Insert(copied, len(b.aboveToday), g)
	}
	original, err := b.gatesOf(ctx, today)
	return access.NewReader(original, copied, folder.GateOf(&e.Inode)), err
}

// gatesOf turns a result of pathToday into gates, from the top down.
func (b *backup) gatesOf(ctx context.Context, folders []dfs.Attr) (gates []access.Gate, err error) {
	gates = make([]access.Gate, len(folders))
	for i := 0; i < len(folders) && err == nil; i++ {
		gates[len(folders)-1-i], err = folder.GateAt(ctx, b.fs, &folders[i])
	}
	return gates, err
}

// lookAtOriginal decides whether the target must be private: for the folders above the original, as they were, and unless
// it is that original, for whatever keeps users from that today.
func (b *backup) lookAtOriginal(ctx context.Context, top *entry) error {
	today, err := b.pathToday(ctx, top.ID)
	if len(today) > 0 {
		b.aboveToday, err = b.gatesOf(ctx, today[1:])
	}
	if err != nil {
		return err
	}
	gates, closedBy := b.above, []uint32(nil)
	if !b.inPlace && (b.Confirmed || !b.targetHasFiles()) {
		gates = slices.Concat(gates, b.aboveToday)
		if why, err := b.closedSince(ctx); err != nil {
			return err
		} else if why != "" {
			b.whyPrivate, closedBy = why, []uint32{0}
		}
	}
	for _, g := range gates {
		if !g.AdmitsAll(access.Exec) {
			closedBy = append(closedBy, g.UID)
		}
	}
	b.lookAbove(ctx, top.UID, closedBy)
	return nil
}

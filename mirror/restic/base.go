package restic

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"dfs/mirror/tree"
)

// baseBytesMax bounds the listings that a base keeps. Thrice the largest one is added, or moves between huge folders would load them for each name.
const baseBytesMax = 32 << 20

// base is the parent of a backup. All its blobs are in the index. A nil base has no names.
type base struct {
	lister         lister
	top            ID
	listings       map[string]*listing // by path
	bytes, largest int
}

// CheckBase fails with tree.ErrBase if the index lacks a part of a snapshot. It is for a round that has nothing to write.
func (r *Repo) CheckBase(ctx context.Context, parent Snapshot) error {
	x, err := r.currentIndex(ctx)
	if err == nil {
		_, err = r.wholeBase(ctx, x, parent.ID)
	}
	return err
}

func (r *Repo) wholeBase(ctx context.Context, x *index, parent ID) (*base, error) {
	var f snapshotFile
	if err := r.load(ctx, snapshotsDir, parent, &f); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: the snapshot %.8s is gone", tree.ErrBase, parent)
	} else if err != nil {
		return nil, err
	}
	// After the loss of a pack and `restic repair index`, each later backup would inherit the gap.
	if _, whole := x.whole.Load(f.Tree); !whole {
		err := newWalker(r, x).walk(ctx, f.Tree, nil, func(dir []string, n *node) error {
			for i := 0; n != nil && i < len(n.Content); i++ {
				if _, ok := x.find(dataBlob, n.Content[i]); !ok {
					return errorAt(dir, string(n.Name), errNotIndexed)
				}
			}
			return nil
		})
		if errors.Is(err, errNotIndexed) {
			return nil, fmt.Errorf("%w: %v", tree.ErrBase, err)
		} else if err != nil {
			return nil, err
		}
		x.whole.Store(f.Tree, true)
	}
	return &base{lister: lister{repo: r, index: x}, top: f.Tree, listings: map[string]*listing{}}, nil
}

func (r *Repo) openBase(ctx context.Context, x *index, parent ID) (*base, error) {
	b, err := r.wholeBase(ctx, x, parent)
	if err != nil {
		return nil, err
	}
	list, err := b.listing(ctx, "")
	// `restic repair snapshots` keeps the tags of a snapshot from which it drops files, but not this.
	if err == nil && list.Top == nil {
		err = fmt.Errorf("%w: restic has written the snapshot %.8s", tree.ErrBase, parent)
	}
	return b, err
}

// node returns the node at a path, which must have the given type.
func (b *base) node(ctx context.Context, at, nodeType string) (*node, error) {
	if b == nil {
		return nil, fmt.Errorf("%w: there is no earlier snapshot", tree.ErrBase)
	}
	if at == "" {
		return &node{Subtree: b.top}, nil
	}
	dir, name := path.Split(at)
	list, err := b.listing(ctx, strings.TrimSuffix(dir, "/"))
	if err != nil {
		return nil, err
	}
	n, err := list.find(name)
	if err == nil && (n == nil || n.Type != nodeType) {
		err = fmt.Errorf("%w: the last snapshot has no %s %q", tree.ErrBase, nodeType, at)
	}
	return n, err
}

func (b *base) listing(ctx context.Context, at string) (*listing, error) {
	if list := b.listings[at]; list != nil {
		return list, nil
	}
	n, err := b.node(ctx, at, typeDir)
	if err != nil {
		return nil, err
	}
	list, err := b.lister.load(ctx, n.Subtree)
	if err != nil {
		return nil, err
	}
	b.bytes, b.largest = b.bytes+list.bytes, max(b.largest, list.bytes)
	if b.bytes > baseBytesMax+3*b.largest {
		clear(b.listings)
		b.bytes = list.bytes
	}
	b.listings[at] = list
	return list, nil
}

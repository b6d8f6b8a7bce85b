package restic

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"sort"

	"dfs/mirror/tree"
)

// listing is a tree blob: the nodes of a folder, sorted by name. They stay encoded, since a round passes most of them on unseen.
type listing struct {
	Nodes []json.RawMessage `json:"nodes"`
	Top   *top              `json:"dfs"`

	names []nodeName // of the nodes that a search has met
	bytes int
}

// top is in the listing of a snapshot's top. restic has no node for that folder.
type top struct {
	Node     node     `json:"node"`
	Settings []byte   `json:"settings,omitempty"` // compressed, because base64 would hide its repetitions
	Tags     []string `json:"tags,omitempty"`     // of the snapshot, where `restic tag --set` would drop them
}

// search returns where a name is, or belongs.
func (l *listing) search(name string) (at int, found bool, err error) {
	if l.names == nil {
		l.names = make([]nodeName, len(l.Nodes))
	}
	at = sort.Search(len(l.Nodes), func(i int) bool {
		if l.names[i] == "" && err == nil {
			var n *node
			if n, err = decodeNode(l.Nodes[i]); err == nil {
				l.names[i] = n.Name
			}
		}
		return string(l.names[i]) >= name
	})
	return at, err == nil && at < len(l.Nodes) && string(l.names[at]) == name, err
}

// find returns nil for a missing name.
func (l *listing) find(name string) (*node, error) {
	at, found, err := l.search(name)
	if !found {
		return nil, err
	}
	return decodeNode(l.Nodes[at])
}

// patched encodes the listing with some nodes changed. A nil removes its name.
func (l *listing) patched(changes map[string]json.RawMessage, t *top) ([]byte, error) {
	var nodes []json.RawMessage
	next, size := 0, l.bytes
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		at, found, err := l.search(name)
		if err != nil {
			return nil, err
		}
		if at < next {
			return nil, errUnsorted
		}
		nodes, next = append(nodes, l.Nodes[next:at]...), at
		if found {
			next++
		}
		if raw := changes[name]; raw != nil {
			nodes, size = append(nodes, raw), size+len(raw)+1
		}
	}
	out := append(make([]byte, 0, size+16), `{"nodes":[`...)
	for i, raw := range append(nodes, l.Nodes[next:]...) {
		if i > 0 {
			out = append(out, ',')
		}
		out = append(out, raw...)
	}
	out = append(out, ']')
	if t != nil {
		raw, err := json.Marshal(t)
		if err != nil {
			return nil, err
		}
		out = append(append(out, `,"dfs":`...), raw...)
	}
	if out = append(out, "}\n"...); len(out) > blobBytesMax {
		return nil, errHugeFolder
	}
	return out, nil
}

var (
	errUnsorted   = fmt.Errorf("%w: the names of a folder are not sorted", ErrDamaged)
	errHugeFolder = fmt.Errorf("the listing of the folder takes more than %d MiB in restic's format: move some files into subfolders", blobBytesMax>>20)
)

// A walk reads packs of listings in windows, since the listings of a subtree lie side by side.
const (
	windowBytes = 256 << 10
	windowsMax  = 64
)

type window struct {
	pack uint32
	off  int64
}

// lister loads listings, for one goroutine.
type lister struct {
	repo    *Repo
	index   *index
	windows map[window][]byte // if nil, it reads only what it is asked for
}

func newWalker(r *Repo, x *index) *lister { return &lister{r, x, map[window][]byte{}} }

func (l *lister) load(ctx context.Context, id ID) (*listing, error) {
	b, ok := l.index.find(treeBlob, id)
	if !ok {
		return nil, fmt.Errorf("%s: %w: %w", l.repo.store, ErrDamaged, errNotIndexed)
	}
	p := l.index.pack(b.pack)
	sealed, err := l.read(ctx, p, b)
	if err != nil {
		return nil, err
	}
	plain, err := l.repo.openBlob(p.id, b, sealed)
	if err != nil {
		return nil, err
	}
	list := &listing{bytes: len(plain)}
	if err := json.Unmarshal(plain, list); err != nil {
		return nil, l.repo.damaged("tree "+id.String(), err)
	}
	return list, nil
}

func (l *lister) read(ctx context.Context, p pack, b blob) ([]byte, error) {
	w := window{b.pack, int64(b.off - b.off%windowBytes)}
	if l.windows == nil || b.end() > w.off+windowBytes {
		return l.repo.readPack(ctx, p.id, int64(b.off), b.end())
	}
	if l.windows[w] == nil {
		data, err := l.repo.readPack(ctx, p.id, w.off, min(w.off+windowBytes, p.end))
		if err != nil {
			return nil, err
		}
		if len(l.windows) == windowsMax {
			clear(l.windows)
		}
		l.windows[w] = data
	}
	return l.windows[w][b.off%windowBytes:], nil
}

// walk visits all nodes below a listing, depth first, and nil at the end of each listing. dir has the names that lead to it.
func (l *lister) walk(ctx context.Context, id ID, dir []string, visit func(dir []string, n *node) error) error {
	if len(dir) >= tree.DepthMax {
		return fmt.Errorf("folders nest more than %d deep", tree.DepthMax)
	}
	list, err := l.load(ctx, id)
	if err != nil {
		return errorAt(dir, "", err)
	}
	var last nodeName
	for _, raw := range list.Nodes {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		n, err := decodeNode(raw)
		if err == nil && n.Name <= last {
			err = errUnsorted
		}
		if err != nil {
			return errorAt(dir, "", err)
		}
		last = n.Name
		if err = visit(dir, n); err == nil && n.Type == typeDir {
			err = l.walk(ctx, n.Subtree, append(dir, string(n.Name)), visit)
		}
		if err != nil {
			return err
		}
	}
	return visit(dir, nil)
}

func errorAt(dir []string, name string, err error) error {
	return fmt.Errorf("%q: %w", path.Join(".", path.Join(dir...), name), err)
}

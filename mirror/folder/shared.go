package folder

import (
	"context"
	"os"
	"sort"

	"dfs/client"
	"dfs/client/fetch"
	"dfs/mirror/tree"
)

// This file takes the Shared ranges of a record from the base. After any failure their bytes come from the source.

// sharedMin is the shortest range that is worth a request to the leader.
const sharedMin = 256 << 10

// openReplaced opens the file of the base that has those ranges; nil if that would not help.
func (p *patch) openReplaced(ctx context.Context) *client.File {
	w := p.w
	if len(p.r.Shared) == 0 || p.r.Size < sharedMin || !w.based || w.Shares != 0 || p.dry {
		return nil
	}
	a, _, err := w.findBase(ctx, w.dir, p.r)
	if err != nil {
		return nil
	}
	f, _ := w.fs.Open(ctx, root, a.Ino, uint32(os.O_RDONLY))
	return f
}

// shareReplaced clones what it can from an offset on, and returns that.
func (p *patch) shareReplaced(ctx context.Context, from int64) (taken []tree.Range) {
	for _, r := range p.r.Shared {
		if r.Off = max(r.Off, from); p.former == nil || r.End-r.Off < sharedMin {
			continue
		} else if r.End = shareRange(ctx, p.former, p.f, r.Off, r.End); r.End == r.Off {
			break
		}
		taken, p.size, p.changed = append(taken, r), max(p.size, r.End), true
	}
	return taken
}

// readTheirs reads the record's content. Bytes of another policy cannot be cloned, but need not cross the link either.
func (p *patch) readTheirs(ctx context.Context, b []byte, off int64) error {
	shared := p.r.Shared
	i := sort.Search(len(shared), func(i int) bool { return shared[i].End >= off+int64(len(b)) })
	if p.former != nil && i < len(shared) && shared[i].Off <= off {
		if n, err := p.former.Read(fetch.Hasty(ctx), b, off); err == nil && n == len(b) {
			return nil
		}
	}
	return p.r.Content.ReadAt(ctx, b, off)
}

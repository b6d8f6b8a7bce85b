package mirrors

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"path"
	"slices"

	"dfs"
	"dfs/internal/base/subtree"
	"dfs/internal/protocol/access"
	"dfs/meta"
	"dfs/meta/certs"
	"dfs/meta/history"
	"dfs/meta/history/delta"
	"dfs/meta/history/exposure"
	"dfs/meta/history/exposure/ways"
	"dfs/meta/query"
	"dfs/meta/row"
	"dfs/proto/mirrorpb"
)

// A replication carries the permissions within its tree. This file tells it what else decides who can read a file.

const gatesBytesMax = 64 << 10

// addGates says whom a folder, and those above it, keep out.
func addGates(v meta.View, folder dfs.Ino, c *mirrorpb.Copy, out *mirrorpb.HoldReply) error {
	top, err := v.Latest(folder)
	if top.Inode == nil || err != nil {
		return err
	}
	above, err := top.Ancestors(dfs.RootIno, v.Latest)
	gate := func(f meta.Version) access.Gate {
		acl, failure := f.Rows.ACLBytes(f.Inode, dfs.XattrAccessACL)
		err = cmp.Or(err, failure)
		return access.Gate{Attr: f.Attr, ACL: acl}
	}
	closed := func(f meta.Version) bool { return !gate(f).AdmitsAll(access.Exec) }
	out.Closed, out.ClosedAbove = closed(top), slices.ContainsFunc(above, closed)
	rootOnly := func(a dfs.Attr) bool { return a.Mode&0o011 == 0 && a.UID == 0 }
	out.Private = rootOnly(top.Attr)
	if out.GatesAbove = ""; out.Private && out.Created != nil { // the replication gets the mode of that snapshot
		then, failure := v.At(out.Created.Number).InodeRow(folder)
		out.Private, err = then != nil && rootOnly(then.Attr), cmp.Or(err, meta.FailureOf(failure))
	}
	if out.ClosedAbove && c.Kind == mirrorpb.Copy_BACKUP {
		var gates []access.Gate
		for _, f := range above {
			gates = append(gates, gate(f))
		}
		if text := access.FormatGates(gates); len(text) <= gatesBytesMax {
			out.GatesAbove = text
		}
	} else if out.ClosedAbove { // a mirror may not read these folders, and only needs to notice a change
		sum := sha256.New()
		for _, f := range above {
			if closed(f) {
				fmt.Fprintln(sum, f.Mode&0o111, f.UID, f.GID, gate(f).ACL)
			}
		}
		out.GatesAbove = fmt.Sprintf("%x", sum.Sum(nil))
	}
	if err != nil || c.Kind != mirrorpb.Copy_MIRROR {
		return err
	}
	return addWitness(v, folder, c.State.GetRejoining(), out)
}

// addWitness says who would read a mirror's files if only the folders above the source protect them. A mirror may not see those,
// and gets new files with each round. So this asks for any file, below a folder that admits nobody.
func addWitness(v meta.View, folder dfs.Ino, rejoins bool, out *mirrorpb.HoldReply) error {
	at, list, err := waysTo(v, folder, "")
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(list, func(w exposure.Way) bool {
		return w.Kind == exposure.Guests && !(rejoins && subtree.Contains(at, w.Path)) // a rejoin ends the folder's own buckets
	}); i >= 0 {
		out.Published, out.Witness = true, (&exposure.Witness{Way: list[i]}).Who()
		return nil
	}
	now, err := query.GatesTo(v, folder)
	if err != nil {
		return err
	}
	open := access.Gate{Attr: dfs.Attr{Mode: dfs.TypeDir | 0o755}}
	now[len(now)-1] = open
	search := exposure.AudienceOf(slices.DeleteFunc(list, isGuests)).Search(exposure.Transfer{
		Then: exposure.Place{Folders: []access.Gate{exposure.Unknown, open}}, Now: exposure.Place{Path: at, Folders: now}, UsersOnly: true,
	})
	w := search.Gained("", access.Gate{Attr: dfs.Attr{Mode: dfs.TypeFile | 0o644}})
	if out.PrivateAbove = w == nil; w != nil {
		out.Witness = w.Who()
	}
	return nil
}

func isGuests(w exposure.Way) bool { return w.Kind == exposure.Guests }

// waysTo returns the path of a target, which is missing below a folder, and its ways.
func waysTo(v meta.View, folder dfs.Ino, missing string) (at string, _ []exposure.Way, err error) {
	if at, err = v.Within(0).Path(folder); err != nil {
		return "", nil, err
	}
	at = path.Join(at, missing)
	list, err := ways.Of(v, at, ways.Moment{})
	return at, list, err
}

// isBypassed answers dfs-mirror 0.4.0 whether a way to a target begins below a closed folder.
func isBypassed(v meta.View, closed, folder dfs.Ino, missing string) (bool, error) {
	gate, err := v.Within(0).Path(closed)
	if err != nil {
		return false, err
	}
	_, list, err := waysTo(v, folder, missing)
	return slices.ContainsFunc(list, func(w exposure.Way) bool { return w.Path != gate && subtree.Contains(gate, w.Path) }), err
}

// isPublished answers dfs-mirror 0.4.0 whether a folder overlaps a bucket with guests.
func isPublished(v meta.View, folder dfs.Ino) (bool, error) {
	_, list, err := waysTo(v, folder, "")
	return slices.ContainsFunc(list, isGuests), err
}

// refuseIf answers a question of root about a folder: EBUSY is yes.
func (l *Leader) refuseIf(ctx context.Context, cred dfs.Cred, folder dfs.Ino, test func(meta.View, dfs.Ino) (bool, error)) error {
	if !access.IsRoot(&cred) {
		return dfs.EPERM
	}
	return l.group.ReadLong(ctx, func(v meta.View) error {
		is, err := test(v, folder)
		if is {
			return dfs.EBUSY
		}
		return err
	})
}

// grants is for a replication that matches folders by their names. It could fill one tenant's folder with the files of another.
func (l *Leader) grants(ctx context.Context, req *mirrorpb.GrantsRequest) (out *mirrorpb.GrantsReply, _ error) {
	since := ways.MomentOf(l.group.Map(), req.SinceNanos, req.SinceSnapshot)
	err := l.group.ReadLong(ctx, func(v meta.View) error {
		out = &mirrorpb.GrantsReply{}
		paths := delta.Paths(v, dfs.Ino(req.Top), ctx.Err)
		top, topErr := delta.Paths(v, dfs.RootIno, ctx.Err)(dfs.Ino(req.Top))
		add := func(folder dfs.Ino, isSubvolume bool) error {
			p, err := paths(folder)
			counts := len(p) > 1
			if counts && isSubvolume {
				if is, _, err := v.Subvolume(folder); err != nil {
					return err
				} else if is {
					out.Subvolume = []byte(p)
				}
				counts, err = certs.NeedBoundary(v, folder)
			}
			if counts {
				out.Folders, out.Example = append(out.Folders, uint64(folder)), []byte(p)
			}
			return err
		}
		if topErr != nil {
			return topErr
		}
		err := v.Rows.Scan(row.Key0(row.KindSubvolume), row.Key0(row.KindSubvolume+1), func(k, _ []byte) (bool, error) {
			return true, add(dfs.Ino(row.Number(k, 0)), true)
		})
		if err != nil {
			return err
		}
		err = ways.EachS3Root(v, func(r ways.S3Root) error {
			at, err := v.Walk(dfs.RootIno, r.Path)
			if err != nil || !at.IsDir() || at.Ino.IsHidden() {
				if below, inside := subtree.Below(top, r.Path); inside && (since.Snapshot == nil || r.Made.After(since.Snapshot)) {
					out.Example = []byte(path.Join("/", below))
					out.Vacant = append(out.Vacant, out.Example)
				}
				return meta.FailureOf(err)
			}
			return add(at.Ino, false)
		})
		if err != nil {
			return err
		}
		return addNewer(v, top, dfs.Ino(req.Top), since, out)
	})
	if err != nil {
		return nil, err
	}
	slices.Sort(out.Folders)
	out.Folders = slices.Compact(out.Folders)
	return out, nil
}

// addNewer tells dfs-mirror 0.4.0 which folders have been shared since a moment. A new key for a folder's owner is nobody new.
func addNewer(v meta.View, at string, top dfs.Ino, since ways.Moment, out *mirrorpb.GrantsReply) error {
	if since.Snapshot == nil {
		return nil
	}
	list, err := ways.Of(v, at, since)
	for _, w := range list {
		folder, missing := v.GetAttr(w.Folder)
		ownersKey := w.Kind == exposure.Key && w.User.UID == folder.UID
		if !w.Newer || missing != nil || ownersKey {
			continue
		}
		if !subtree.Contains(at, w.Path) {
			w.Folder = top
		}
		out.Newer = append(out.Newer, uint64(w.Folder))
	}
	slices.Sort(out.Newer)
	return err
}

// refuseReaders fails if a promotion to an earlier round has a witness.
func (l *Leader) refuseReaders(ctx context.Context, c *mirrorpb.Copy, req *mirrorpb.ControlRequest) error {
	goesBack := req.Snapshot != 0 && req.Snapshot != c.State.Snapshot && req.Snapshot != c.PromoteTo
	if !goesBack || req.Force {
		return nil
	}
	return l.group.ReadLong(ctx, func(v meta.View) error {
		place, err := v.TargetOf(dfs.Ino(c.Folder), "")
		if err != nil {
			return err
		}
		w, err := history.Witness(ctx, v, req.Snapshot, place, nil)
		if w != nil {
			return refusef("%s", w.Refusal())
		}
		return err
	})
}

package server

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/internal/base/subtree"
	"dfs/meta"
	"dfs/meta/history"
	"dfs/meta/leader"
	"dfs/meta/query"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

// Bounds of the paths that one watch remembers. A renamed folder shows its old path until then.
const (
	pathsMax = 64 << 10
	pathsFor = time.Minute
)

// Bounds of the search for files that their clients have no name for. It reads all names.
const (
	searchInodesMax = 10 << 20 // of the file system
	searchPause     = 10       // times as long as the last search took
)

// watchReplyBytes bounds a reply, whose paths can be much longer than the names of its report.
const watchReplyBytes = 1 << 20

// Watch sends the reports of clients to an admin, with paths in place of inode numbers.
func (s *Server) Watch(req *adminpb.WatchRequest, out adminpb.Admin_WatchServer) error {
	ctx := out.Context()
	l, err := s.serving(ctx)
	if err != nil {
		return err
	}
	n := namer{below: "/"}
	if err := s.group.ReadLong(ctx, func(v meta.View) error {
		place, err := history.PlaceOf(v, req.Target)
		if err == nil && place.Top == "" {
			err = dfs.ENOENT
		}
		n.below = path.Join(place.Top, place.Below)
		return err
	}); err != nil {
		return leader.RefusedFor(err)
	}
	w, err := l.watchers.add(req)
	if err != nil {
		return err
	}
	defer l.watchers.remove(w)
	for reply := (&adminpb.WatchReply{}); ; {
		if err := out.Send(reply); err != nil {
			return err
		}
		select {
		case report := <-w.reports:
			w.bytes.Add(-int64(proto.Size(report)))
			if err := s.node.Frozen(func(v meta.View) (err error) { reply, err = n.reply(v, report, req.Operations); return err }); err != nil {
				return s.failure(err)
			}
			nameClaim(l, reply.Session)
			reply.LeftOut += w.leftOut.Swap(0)
		case <-l.ctx.Done():
			return s.notReady()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// namer finds the paths for one watch.
type namer struct {
	below   string
	folders map[dfs.Ino]string // "": it is no folder, or has no name
	files   map[dfs.Ino]string // that were searched for
	since   time.Time
	paused  time.Time // no search before
}

// learn finds the paths of the folders among some places.
func (n *namer) learn(v meta.View, places []*metapb.Place) error {
	if len(n.folders)+len(n.files) > pathsMax || time.Since(n.since) > pathsFor {
		n.folders, n.files, n.since = map[dfs.Ino]string{0: ""}, map[dfs.Ino]string{}, time.Now()
	}
	var folders []dfs.Ino
	seen := map[dfs.Ino]bool{}
	for _, p := range places {
		for _, ino := range []dfs.Ino{dfs.Ino(p.GetIno()), dfs.Ino(p.GetFolder())} {
			if _, known := n.folders[ino]; known || seen[ino] {
				continue
			}
			seen[ino] = true
			attr, err := v.GetAttr(ino)
			switch _, failure := verdict(err); {
			case failure != nil:
				return failure
			case err != nil: // its client may still have to send it
			case attr.IsDir() && !ino.IsHidden():
				folders = append(folders, ino)
			default:
				n.folders[ino] = ""
			}
		}
	}
	paths, err := query.FolderPaths(v, folders)
	if err != nil {
		return err
	}
	maps.Copy(n.folders, paths)
	return n.search(v, places)
}

// search finds the paths of files that a client has opened long ago, for instance under another leader.
func (n *namer) search(v meta.View, places []*metapb.Place) error {
	began, wanted := time.Now(), map[dfs.Ino]bool{}
	for _, p := range places {
		ino := dfs.Ino(p.GetIno())
		asFolder, exists := n.folders[ino]
		if _, searched := n.files[ino]; ino != 0 && p.Folder == 0 && exists && asFolder == "" && !searched {
			wanted[ino] = true
		}
	}
	if len(wanted) == 0 || began.Before(n.paused) {
		return nil
	}
	if c, err := v.Counters(); err != nil || c.Inodes > searchInodesMax {
		return err
	}
	paths, err := query.Paths(v, wanted)
	for ino := range wanted {
		n.files[ino] = paths[ino]
	}
	n.paused = time.Now().Add(searchPause * time.Since(began))
	return err
}

// pathOf returns the path of a place, and the folder that it counts for. What has no path is named by its inode.
func (n *namer) pathOf(p *metapb.Place) (whole, folder string) {
	if own := n.folders[dfs.Ino(p.GetIno())]; own != "" {
		return own, own
	}
	if found := n.files[dfs.Ino(p.GetIno())]; found != "" && p.Folder == 0 {
		return found, path.Dir(found)
	}
	if p.GetFolder() != 0 {
		folder = cmp.Or(n.folders[dfs.Ino(p.Folder)], fmt.Sprint("inode ", p.Folder))
	}
	switch name := p.GetName(); {
	case folder != "" && len(name) > 0:
		return strings.TrimSuffix(folder, "/") + "/" + string(name[:min(len(name), dfs.NameMax)]), folder
	case p.GetIno() != 0:
		return fmt.Sprint("inode ", p.Ino), folder
	}
	return "", folder
}

func (n *namer) reply(v meta.View, report *metapb.Activity, operations bool) (*adminpb.WatchReply, error) {
	session, _, err := v.Session(dfs.SessionID(report.Session))
	if err != nil {
		return nil, err
	}
	out := &adminpb.WatchReply{Session: &adminpb.Session{Id: report.Session, Host: session.Host, Mountpoint: session.Mountpoint}}
	if operations {
		return out, n.addOperations(v, report, out)
	}
	return out, n.addRows(v, report, out)
}

func (n *namer) addRows(v meta.View, report *metapb.Activity, out *adminpb.WatchReply) error {
	var places []*metapb.Place
	for _, row := range report.Rows {
		places = append(places, row.Place)
	}
	err := n.learn(v, places)
	for _, row := range report.Rows {
		if whole, folder := n.pathOf(row.Place); subtree.Contains(n.below, cmp.Or(whole, folder)) {
			out.Rows = append(out.Rows, &adminpb.WatchReply_Row{Path: tail(whole), Folder: tail(folder), Uid: row.Uid, AccessKey: row.AccessKey, Work: workForAdmin(row.Work)})
		}
	}
	return err
}

func (n *namer) addOperations(v meta.View, report *metapb.Activity, out *adminpb.WatchReply) error {
	var places []*metapb.Place
	for _, op := range report.Operations {
		places = append(places, op.Place)
	}
	err := n.learn(v, places)
	out.LeftOut = report.LeftOut
	bytes := 0
	for _, op := range report.Operations {
		whole, _ := n.pathOf(op.Place)
		if !subtree.Contains(n.below, whole) {
			continue
		}
		if bytes += len(whole) + len(op.Name); bytes > watchReplyBytes {
			out.LeftOut++
			continue
		}
		out.Operations = append(out.Operations, &adminpb.WatchReply_Operation{
			Name: op.Name, Path: tail(whole), Uid: op.Uid, Pid: op.Pid, BeganNanos: op.BeganNanos, Nanos: op.Nanos,
			LeaderNanos: op.LeaderNanos, ChunkNanos: op.ChunkNanos, KernelNanos: op.KernelNanos, DiskNanos: op.DiskNanos, LimitedNanos: op.LimitedNanos,
			Bytes: op.Bytes, Errno: op.Errno, AccessKey: op.AccessKey,
		})
	}
	return err
}

// tail returns the end of a path, so that the rows of a report fit into a reply.
func tail(path string) []byte {
	const most = watchReplyBytes / sessionRows / 2
	if len(path) > most {
		path = "..." + path[len(path)-most:]
	}
	return []byte(path)
}

package server

import (
	"context"
	"errors"
	"maps"
	"slices"

	"dfs"
	"dfs/meta"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Bounds of missed names.
const (
	missedMax      = 4096      // of one session in one folder. With more, the client starts without names
	missedAllMax   = 256 << 10 // of all sessions and folders; each record counts as one more
	missedFilesMax = 4         // so few files come with their attributes and extents
)

// missedNames notes which names of a folder change after a session has returned its lease. With its next lease the
// client learns those, and keeps all other names that it had cached. leaseTable.mu guards it.
type missedNames struct {
	folders map[dfs.Ino]map[dfs.SessionID]*missedRecord
	size    int // records and their names
}

// missedRecord is what one session has missed of one folder.
type missedRecord struct {
	serial uint64 // of the returned lease
	names  map[string]struct{}
}

// begin starts a record when a session returns a lease.
func (m *missedNames) begin(folder dfs.Ino, session dfs.SessionID, serial uint64) {
	m.drop(folder, session)
	if m.folders == nil || m.size >= missedAllMax { // most records of a full table are of long ago
		*m = missedNames{folders: map[dfs.Ino]map[dfs.SessionID]*missedRecord{}}
	}
	if m.folders[folder] == nil {
		m.folders[folder] = map[dfs.SessionID]*missedRecord{}
	}
	m.folders[folder][session] = &missedRecord{serial: serial, names: map[string]struct{}{}}
	m.size++
}

func (m *missedNames) drop(folder dfs.Ino, session dfs.SessionID) {
	if r := m.folders[folder][session]; r != nil {
		m.size -= 1 + len(r.names)
		if delete(m.folders[folder], session); len(m.folders[folder]) == 0 {
			delete(m.folders, folder)
		}
	}
}

// note adds a name to the records of its folder. A record that cannot take it ends.
func (m *missedNames) note(n entryName) {
	for session, r := range m.folders[n.parent] {
		switch _, has := r.names[n.name]; {
		case has || len(n.name) > dfs.NameMax:
		case len(r.names) == missedMax || m.size >= missedAllMax:
			m.drop(n.parent, session)
		default:
			r.names[n.name] = struct{}{}
			m.size++
		}
	}
}

// noteChanged notes the names that commands may have changed. It comes before any session can get a lease on their folders.
func (t *leaseTable) noteChanged(commands []meta.Command) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.missed.size == 0 {
		return
	}
	names, _, _ := footprint(commands)
	for _, n := range names {
		t.missed.note(n)
	}
}

// missedSince lists the names that a session has missed since it returned the lease with that serial.
func (t *leaseTable) missedSince(folder dfs.Ino, session dfs.SessionID, serial uint64) (names []string, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.missed.folders[folder][session]
	if r == nil || r.serial != serial {
		return nil, false
	}
	return slices.Collect(maps.Keys(r.names)), true
}

// addMissed adds to a reply with a lease on a folder what the session has missed there.
func (l *leadership) addMissed(ctx context.Context, req *metapb.GetAttrRequest, out *metapb.GetAttrReply) error {
	session, folder := dfs.SessionID(req.Session), dfs.Ino(req.Ino)
	names, known := l.leases.missedSince(folder, session, req.NamesOf)
	if !known || !leasedInodes(out.Leases)[folder] {
		return nil
	}
	missed := &metapb.MissedNames{}
	var inos []dfs.Ino
	cred := l.s.credOf(req.Session, &metapb.Cred{Checked: true})
	err := l.s.read(ctx, func(v meta.View) error {
		missed.Names, inos = nil, nil
		for _, name := range names {
			attr, err := v.Lookup(cred, folder, name)
			if err != nil && !errors.Is(err, dfs.ENOENT) {
				return err
			}
			missed.Names = append(missed.Names, &metapb.MissedNames_Name{Name: []byte(name), Ino: uint64(attr.Ino)})
			if attr.IsFile() {
				inos = append(inos, attr.Ino)
			}
		}
		return nil
	})
	if err != nil {
		_, failure := verdict(err) // after a verdict the client looks each name up
		return failure
	}
	out.Missed = missed
	if len(inos) == 0 || len(inos) > missedFilesMax {
		return nil
	}
	// A file that one mount hands to another is read next.
	leases := l.leases.grantSpeculative(session, !req.Turn, inos...)
	out.Leases = append(out.Leases, leases...)
	missed.Files, err = l.s.leasedFiles(ctx, leases)
	return err
}

// leasedFiles reads the attributes of files under leases, and the extents of the small ones.
func (s *Server) leasedFiles(ctx context.Context, leases []*metapb.Lease) (files []*metapb.NearFile, err error) {
	err = s.read(ctx, func(v meta.View) error {
		files = nil
		for _, lease := range leases {
			attr, err := v.GetAttr(dfs.Ino(lease.Ino))
			var extents []dfs.Extent
			if err == nil {
				extents, err = allExtents(v, &attr)
			}
			if _, failure := verdict(err); failure != nil {
				return failure
			}
			if err == nil {
				files = append(files, &metapb.NearFile{Attr: rpc.AttrToProto(&attr), Extents: rpc.ExtentsToProto(extents)})
			}
		}
		return nil
	})
	return files, err
}

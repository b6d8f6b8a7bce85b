package activity

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"dfs"
	"dfs/proto/metapb"
)

// Reporter makes the reports of one watch. It is for one goroutine.
type Reporter struct {
	Recorder *Recorder
	// Find fills in the places of some inodes, as far as the client knows them.
	Find func(places map[dfs.Ino]Place)

	known map[dfs.Ino]Place // a busy file keeps its name when the client has lost the lease on its folder
}

// Next returns what has happened since the last report; nil: nothing. ahead is how far the leader's clock is ahead.
func (p *Reporter) Next(ahead time.Duration) *metapb.Activity {
	r := p.Recorder
	r.mu.Lock()
	rows, learned, report := r.rows, r.places, &metapb.Activity{Operations: r.traced, LeftOut: r.leftOut}
	r.rows, r.places, r.traced, r.leftOut = nil, nil, nil, 0
	r.mu.Unlock()
	if len(rows) == 0 && len(report.Operations) == 0 {
		return nil
	}
	places := map[dfs.Ino]Place{}
	need := func(ino dfs.Ino) { places[ino] = cmp.Or(learned[ino], p.known[ino]) }
	for k := range rows {
		need(k.ino)
	}
	for _, op := range report.Operations {
		need(dfs.Ino(op.Place.Ino))
	}
	delete(places, 0)
	p.Find(places)
	if len(p.known) >= 4*keysMax || p.known == nil {
		p.known = map[dfs.Ino]Place{}
	}
	maps.Copy(p.known, places)
	placeOf := func(ino, folder dfs.Ino) *metapb.Place {
		return &metapb.Place{Ino: uint64(ino), Folder: uint64(cmp.Or(folder, places[ino].Folder)), Name: []byte(places[ino].Name)}
	}
	for _, op := range report.Operations {
		if op.BeganNanos += int64(ahead); op.Place.Ino != 0 {
			op.Place = placeOf(dfs.Ino(op.Place.Ino), 0)
		}
	}
	for k, w := range shorten(rows, places, max(int(r.rowsMax.Load()), 4)) {
		report.Rows = append(report.Rows, &metapb.Activity_Row{Place: placeOf(k.ino, k.folder), Uid: userOf(k.uid), AccessKey: k.accessKey, Work: w})
	}
	return report
}

// shorten keeps the files that took the most time, and adds the rest up by their folders. So a tree of small files still
// shows where it is.
func shorten(rows map[key]*metapb.Work, places map[dfs.Ino]Place, most int) map[key]*metapb.Work {
	if len(rows) <= most {
		return rows
	}
	weight := func(k key) uint64 {
		return rows[k].Nanos + rows[k].Recalls*uint64(time.Millisecond) + rows[k].Fetched + rows[k].FromDisk
	}
	short := map[key]*metapb.Work{}
	for i, k := range slices.SortedFunc(maps.Keys(rows), func(a, b key) int { return cmp.Compare(weight(b), weight(a)) }) {
		to := k
		if i >= most/4 {
			to = key{folder: places[k.ino].Folder, uid: k.uid, accessKey: k.accessKey}
		}
		count(short, to, rows[k], most/2)
	}
	return short
}

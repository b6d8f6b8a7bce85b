package query

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"path"
	"slices"

	"dfs"
	"dfs/internal/protocol/format"
	"dfs/meta"
	"dfs/meta/row"
	"dfs/meta/versions"
	"dfs/object"
)

// Plan is what a restore from a snapshot needs, and what it cannot do.
type Plan struct {
	Growth map[meta.QuotaID]dfs.Use // what it adds to quotas in the end
	Notes  []string                 // for the admin
	Stay   map[string]bool          // the folders above what the snapshot leaves out, by their paths below the target
	Missed uint64                   // names for which the restore will fail
	Purged int                      // files of the snapshot that a purge has taken
	Only   string                   // a file that the restore would remove for its old name, which is purged
	Guide  Guide                    // leads to all that the restore has to look at; nil: it must meet each name
}

// notesMax is how many notes a plan has about single names.
const notesMax = 20

// planner finds a Plan.
type planner struct {
	then, now  meta.View
	guide      Guide
	top        string
	rules      dfs.Rules
	growth     meta.Growth
	notes      []string
	unnamed    int // further notes
	freed      int // folders whose trash rules no row has any more
	policies   int // folders with another policy
	raised     int // the parity of the folder above the target, if that has another policy than then
	weaker     int // files whose data has lost redundancy
	old, gone  map[dfs.Ino]*links
	kept       map[dfs.Ino]uint32 // how many names stay of a file with several
	stay       map[string]bool
	missed     uint64
	level      uint32
	purged     map[dfs.Ino]bool   // the files that old names have lost
	removed    map[dfs.Ino]string // the files of today that go
	boundaries map[string]dfs.Ino // by path: the old folders that come back as subvolumes
}

// links counts the names of a file that a restore brings back or takes away.
type links struct {
	path      string
	seen, of  uint32
	replaced  bool
	subvolume dfs.Ino // of the first name, after the restore
}

func count(m map[dfs.Ino]*links, a *dfs.Attr, path string) *links {
	l := m[a.Ino]
	if l == nil {
		if l = (&links{path: path, of: a.Nlink}); a.IsDir() || a.Nlink == 1 {
			l.of = 1
		} else {
			m[a.Ino] = l
		}
	}
	l.seen++
	return l
}

// PlanRestore plans to make a target as it was in a snapshot. The scout only saves work, and may be nil. It ends when stop fails.
func PlanRestore(v meta.View, snapshot uint64, at meta.Target, scout Scout, stop func() error) (Plan, error) {
	v = v.Cached()
	p := &planner{then: v.At(snapshot).Cached(), now: v, top: path.Join(at.Top, at.Below), growth: meta.Growth{}, old: map[dfs.Ino]*links{}, gone: map[dfs.Ino]*links{}, stay: map[string]bool{}, boundaries: map[string]dfs.Ino{}}
	p.purged, p.removed, p.kept = map[dfs.Ino]bool{}, map[dfs.Ino]string{}, map[dfs.Ino]uint32{}
	cl, err := v.ClusterRow()
	if p.level = cl.Level; err != nil {
		return Plan{}, err
	}
	top, err := p.find(snapshot, at)
	if err == nil {
		p.rules, err = v.Rules()
	}
	if err == nil {
		err = p.noteAside()
	}
	if err == nil {
		p.guide, err = scout.guide(p.then, &top, stop)
	}
	if err == nil {
		err = p.guide.compare(p.then, v, top, func(d Difference, same bool) error { return cmp.Or(p.add(d, same), stop()) })
	}
	if errors.Is(err, errUnguided) {
		return PlanRestore(v, snapshot, at, nil, stop)
	}
	for _, ino := range slices.Sorted(maps.Keys(p.gone)) {
		if l := p.gone[ino]; l.replaced && l.seen+p.kept[ino] < l.of {
			p.note("%s has hard links outside of the restored path: those keep today's version", l.path)
		}
	}
	for _, ino := range slices.Sorted(maps.Keys(p.old)) {
		same, sameErr := StillThere(v, p.then, ino)
		if l, today := p.old[ino], p.gone[ino]; l.replaced && l.seen < l.of && !same && (today == nil || !today.replaced || today.seen == today.of) {
			p.note("%s had hard links outside of the restored path: those do not come back", l.path)
		}
		err = cmp.Or(err, sameErr)
	}
	for text, n := range map[string]int{
		"names with further notes of these kinds: %d":                                                           p.unnamed,
		"folders that come back without a trash rule of their own, if they had one: %d; see 'dfs trash set'":    p.freed,
		"folders that keep today's policy, and had another one: %d; see 'dfs policy set'":                       p.policies,
		"files that come back with less redundancy, because the policy has changed: %d; run 'dfs policy apply'": p.weaker,
	} {
		if n > 0 {
			p.notes = append(p.notes, fmt.Sprintf(text, n))
		}
	}
	slices.Sort(p.notes)
	maps.DeleteFunc(p.growth, func(_ meta.QuotaID, u dfs.Use) bool { return u.Bytes <= 0 && u.Files <= 0 })
	for id, u := range p.growth {
		p.growth[id] = dfs.Use{Bytes: max(u.Bytes, 0), Files: max(u.Files, 0)}
	}
	plan := Plan{Growth: p.growth, Notes: p.notes, Stay: p.stay, Missed: p.missed, Purged: len(p.purged), Guide: p.guide}
	if err == nil && len(p.purged) > 0 {
		plan.Only, err = p.onlyCopy()
	}
	return plan, err
}

// noteAside notes an S3 object that the restore does not cover, although it has the target's name.
func (p *planner) noteAside() error {
	aside, err := changedAside(p.now, p.then.SnapshotNumber, p.top)
	if aside != "" {
		p.missed++
		p.note("the S3 object of this name is or was the file %s, which is not restored: to get it back, restore that path or %s", aside, path.Dir(aside))
	}
	return err
}

// changedAside returns the file of the S3 object that stands beside a path, as "a" does beside "a/b", if it is not as in a snapshot.
func changedAside(v meta.View, snapshot uint64, top string) (string, error) {
	folder, name := path.Split(top)
	aside := path.Join(folder, object.Escaped(name))
	if part, ok := object.PartOf(name, dfs.TypeFile, ""); ok && object.Name(part) != name { // a newer plain file hides this one
		aside = path.Join(folder, object.Name(part))
	}
	old, _ := v.Then(snapshot, meta.Target{Folder: dfs.RootIno, Top: "/", Below: aside[1:]}) // mostly both are missing
	now, _ := v.Walk(dfs.RootIno, aside)
	if same, err := Unchanged(v.At(snapshot), v, &old, &now); same || !old.IsFile() && !now.IsFile() {
		return "", err
	}
	return aside, nil
}

// onlyCopy finds Plan.Only. A restored file counts as its original.
func (p *planner) onlyCopy() (name string, err error) {
	origin := func(ino dfs.Ino) dfs.Ino {
		t, failure := p.now.Trail(ino)
		err = cmp.Or(err, failure)
		return cmp.Or(t.Origin, ino)
	}
	purged := map[dfs.Ino]bool{}
	for ino := range p.purged {
		purged[origin(ino)] = true
	}
	for ino, removed := range p.removed {
		if purged[origin(ino)] {
			name = max(name, removed)
		}
	}
	return name, err
}

// noteSurprises notes what an admin may not expect of a name that the restore covers.
func (p *planner) noteSurprises(d Difference, same bool, name string) error {
	if d.New != nil && d.New.Area == d.New.Ino && d.Path != "" {
		if s, err := p.now.Schedule(d.New.Area); err != nil {
			return err
		} else if s.Own {
			p.note("%s has its own schedule, but this snapshot is named or older than that, so the restore covers it too", name)
		}
	}
	if same || d.Old == nil || d.Old.Alloc == 0 {
		return nil
	}
	layout, err := WeakestLayout(p.then, d.Old.Ino)
	if layout != 0 && layout.Parity() < max(d.Old.Layout.Parity(), p.raised) {
		p.weaker++
	}
	return err
}

// WeakestLayout returns the layout of a file's least redundant bytes; 0 if it has none. A conversion moves only those bytes
// of a snapshot that the file still has.
func WeakestLayout(v meta.View, ino dfs.Ino) (dfs.Layout, error) {
	return weakestOf(v, ino, 0, math.MaxInt)
}

// LeastSafe returns the policy of an inode, or the layout of one of its first extents if that has less redundancy.
func LeastSafe(v meta.View, a *dfs.Attr, extents int) (dfs.Layout, error) {
	if !a.IsFile() || a.Alloc == 0 {
		return a.Layout, nil
	}
	least, err := weakestOf(v, a.Ino, a.Layout, extents)
	return least, meta.FailureOf(err)
}

func weakestOf(v meta.View, ino dfs.Ino, weakest dfs.Layout, extents int) (dfs.Layout, error) {
	err := v.EachExtentOf(ino, func(e dfs.Extent) error {
		if l := e.Chunk.Layout(); weakest == 0 || l.Parity() < weakest.Parity() {
			weakest = l
		}
		if extents--; extents == 0 {
			return dfs.EEXIST // ends the scan
		}
		return nil
	})
	if extents == 0 {
		err = nil
	}
	return weakest, err
}

func (p *planner) note(format string, args ...any) {
	if len(p.notes) == notesMax {
		p.unnamed++
		return
	}
	p.notes = append(p.notes, fmt.Sprintf(format, args...))
}

// find returns both sides of a target, and adds the missing folders above it.
func (p *planner) find(snapshot uint64, at meta.Target) (d Difference, err error) {
	folder, err := p.now.GetAttr(at.Folder)
	if err != nil {
		return d, err
	}
	d.New, d.subvolume = &folder, folder.Area
	way, err := p.now.Way(snapshot, at)
	if err != nil {
		return d, err
	}
	for up := at.Top; len(up) > 1; {
		up = path.Dir(up)
		old, _ := p.now.Then(snapshot, meta.Target{Folder: dfs.RootIno, Top: "/", Below: up[1:]}) // the snapshot may lack it
		now, err := p.now.Walk(dfs.RootIno, up)
		if err != nil {
			return d, err
		}
		if err := p.noteAbove(&old, &now, up); err != nil {
			return d, err
		}
	}
	for i, names := 0, at.Names(); ; i++ {
		old := way[i].Attr
		d.Old = &old
		if was, _ := p.then.Path(at.Folder); i == 0 && was != "" && was != at.Top { // without it, the restore says less
			if old.Ino == at.Folder {
				p.note("the snapshot has nothing at %s, so it stands for that folder's old path %s", at.Top, was)
			} else {
				p.note("today's folder %s was %s in the snapshot: the restore takes what was at %[1]s", at.Top, was)
			}
		}
		if i == len(names) {
			return d, nil
		}
		if way[i].Above != 0 {
			p.note("%s is above the restored path, and comes back with the mode %04o: check who may enter it", path.Join(at.Top, at.Prefix(i).Below), old.Mode&meta.ModePerm)
		}
		if d.New != nil && d.New.IsDir() {
			if p.raised = 0; old.Layout != d.New.Layout {
				p.raised = d.New.Layout.Parity()
			}
			d.subvolume, err = d.New.Area, p.noteAbove(&old, d.New, at.Prefix(i).Path())
		} else if err = p.growth.Move(p.now, row.Charge{}, chargeIn(&old, d.subvolume)); err != nil {
			return d, err
		} else {
			err = p.lostBy(&old, path.Join(at.Top, path.Join(names[:i]...)))
		}
		next, nextErr := entry(p.now, d.New, names[i])
		if d.New = next; err != nil || nextErr != nil {
			return d, cmp.Or(err, nextErr)
		}
	}
}

func chargeIn(a *dfs.Attr, subvolume dfs.Ino) row.Charge {
	return row.Charge{Account: dfs.Account{Area: subvolume, UID: a.UID, GID: a.GID}, Use: dfs.Use{Bytes: int64(a.Alloc), Files: 1}}
}

// add plans one name.
func (p *planner) add(d Difference, same bool) error {
	name := path.Join(p.top, d.Path)
	if d.missed(p.now, p.then.SnapshotNumber) {
		p.missed++
	}
	if d.purged {
		p.note("%s stays as it is: its old version was purged", name)
		return nil
	}
	if d.LeftOut {
		if d.New == nil {
			p.note("%s does not come back: the snapshot leaves it out", name)
		} else {
			p.note("%s stays as it is: the snapshot leaves it out", name)
			for above := path.Dir(d.Path); above != "."; above = path.Dir(above) {
				p.stay[above] = true
			}
		}
		return nil
	}
	if err := cmp.Or(p.checkGuide(d), p.noteSurprises(d, same, name)); err != nil {
		return err
	}
	if d.Old != nil && d.Old.IsDir() && p.guide == nil { // a snapshot with purged names gets no guide
		err := eachAbsent(p.then, d.Old.Ino, func(e row.Dentry, purged bool) error {
			now, err := entry(p.now, d.New, e.Name)
			if purged && now == nil {
				p.note("%s does not come back: it was purged", path.Join(name, e.Name))
			}
			if purged && (now == nil || now.Ino != e.Ino) {
				p.purged[e.Ino] = true
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	if d.folders() {
		if d.Old.Mode&^d.New.Mode&0o055 != 0 {
			p.note("%s gets the wider mode %04o back, which also opens it in later snapshots", name, d.Old.Mode&0o7777)
		} else if err := p.noteReopened(d.Old, d.New, same, name); err != nil {
			return err
		}
		if d.Old.Layout != d.New.Layout && p.level < format.RestoredRules {
			p.policies++
		} else if d.Old.Layout != d.New.Layout {
			p.note("%s gets the policy %v back, and converted data stays as it is: see 'dfs policy apply'", name, d.Old.Layout)
		}
		if err := p.lacks(d.Old, d.New, name); err != nil {
			return err
		}
		return p.growth.Move(p.now, chargeIn(d.New, d.New.Area), chargeIn(d.Old, d.New.Area))
	}
	var from, to row.Charge
	if d.Old != nil {
		l := count(p.old, d.Old, name)
		if subvolume := p.subvolumeAfter(name, d.subvolume); l.seen == 1 {
			l.subvolume = subvolume
		} else if subvolume != l.subvolume && (l.replaced || !same) {
			p.missed++
			p.note("%s and %s were one file, and come back as two: a boundary lies between them now", l.path, name)
		}
		if l.replaced = l.replaced || !same; !same && l.seen == 1 {
			to = chargeIn(d.Old, d.subvolume)
		}
		if err := p.lostBy(d.Old, name); err != nil {
			return err
		}
	}
	if same && d.New.Nlink > 1 {
		p.kept[d.New.Ino]++
	}
	if d.New != nil && !same {
		if err := p.removes(d.New, name); err != nil {
			return err
		}
		l := count(p.gone, d.New, name)
		if l.replaced = l.replaced || d.Old != nil; l.seen == l.of {
			from, p.removed[d.New.Ino] = chargeIn(d.New, d.New.Area), name
		}
	}
	if p.rules&dfs.RuleQuotas == 0 {
		return nil
	}
	if from != (row.Charge{}) && d.New.IsFile() {
		if stays, err := p.staysAsVersion(d.New.Ino); err != nil {
			return err
		} else if stays {
			from = row.Charge{}
		}
	}
	return p.growth.Move(p.now, from, to)
}

// checkGuide fails if the guide may pass over other names of a file whose name differs. It leads to all names of a changed file.
// But if a folder is renamed, its files do not change, and what becomes of their names there depends on their hard links.
func (p *planner) checkGuide(d Difference) error {
	if p.guide == nil || d.Old != nil && d.New != nil && d.Old.Ino == d.New.Ino {
		return nil
	}
	for _, s := range []struct {
		file  *dfs.Attr
		other meta.View
	}{{d.Old, p.now}, {d.New, p.then}} {
		if s.file == nil || s.file.IsDir() || s.file.Nlink == 1 {
			continue
		}
		if twin, err := s.other.InodeRow(s.file.Ino); err != nil || twin != nil && twin.Change == s.file.Change {
			return cmp.Or(err, errUnguided)
		}
	}
	return nil
}

// staysAsVersion reports whether a file that loses its name goes on counting for quotas.
func (p *planner) staysAsVersion(ino dfs.Ino) (bool, error) {
	in, err := p.now.ExistingInode(ino)
	if err != nil || !in.S3.Versioned {
		return false, err
	}
	n, err := versions.KeysKeeping(p.now.Rows, in)
	return n > 0, err
}

// subvolumeAfter returns what stands for the subvolume of a name after the restore. today is that of the nearest folder that exists.
func (p *planner) subvolumeAfter(name string, today dfs.Ino) dfs.Ino {
	for ; len(p.boundaries) > 0 && len(name) > 1; name = path.Dir(name) {
		if subvolume, is := p.boundaries[name]; is {
			return subvolume
		}
	}
	return today
}

// noteReopened notes a folder whose later restriction the restore undoes, even if it has been moved or removed since.
// now is the folder at its path, or nil.
func (p *planner) noteReopened(old, now *dfs.Attr, same bool, name string) error {
	if now != nil && same {
		if now.Ino == old.Ino {
			return nil
		}
		if in, err := p.now.ExistingInode(now.Ino); err != nil || in.Descent.Source == old.Ino { // it is restored already
			return err
		}
	}
	closed, err := restrictedSince(p.now, p.then, old.Ino)
	if closed {
		p.note("%s was restricted or given away after the snapshot, and gets its old permissions back (mode %04o): check who may enter it", name, old.Mode&meta.ModePerm)
	}
	return err
}

// noteAbove notes a folder above the target that is another one today. A restriction of the old one does not protect what comes back into another.
func (p *planner) noteAbove(old, now *dfs.Attr, name string) (err error) {
	closed := false
	if old.IsDir() && old.Ino != now.Ino {
		closed, err = restrictedSince(p.now, p.then, old.Ino)
	}
	if closed {
		p.note("%s was restricted or given away after the snapshot, and is another folder today (mode %04o): check who may enter it", name, now.Mode&meta.ModePerm)
	}
	return err
}

// lostBy notes what a folder lacks that comes back as a new inode.
func (p *planner) lostBy(old *dfs.Attr, name string) error {
	if !old.IsDir() {
		return nil
	}
	if err := p.noteReopened(old, nil, false, name); err != nil {
		return err
	}
	if p.level >= format.RestoredRules {
		r, err := p.now.RulesOf(old.Ino)
		if r.NeedBoundary() {
			p.boundaries[name] = old.Ino
		}
		if err != nil || old.Area != old.Ino {
			return err
		} else if r != (meta.FolderRules{}) {
			p.note("%s comes back as a new folder with its last rules: certificates that were limited to it do not reach it", name)
			return nil
		}
	}
	if old.Area == old.Ino {
		p.note("%s comes back without its quota and its own schedule, if it had any, and certificates that were limited to it do not reach it: see 'dfs quota set'", name)
	}
	if p.rules&dfs.RuleTrash == 0 {
		return nil
	}
	in, err := p.now.InodeRow(old.Ino)
	if in == nil {
		p.freed++
		return err
	}
	rule, err := p.now.Rows.Get(row.Key1(row.KindTrashRule, uint64(old.Ino)))
	if rule != nil {
		p.note("%s comes back without its trash rule: see 'dfs trash set'", name)
	}
	return err
}

// removes notes what goes with a folder of today. It may be a renamed one, which has got that after the snapshot.
func (p *planner) removes(now *dfs.Attr, name string) error {
	if !now.IsDir() {
		return nil
	}
	if now.Area == now.Ino {
		p.note("%s is removed with its quota or schedule, and certificates that are limited to it reach nothing any more", name)
	}
	rule, err := p.now.Rows.Get(row.Key1(row.KindTrashRule, uint64(now.Ino)))
	if rule != nil {
		p.note("%s is removed with its trash rule", name)
	}
	return err
}

// lacks notes what another folder had at a path. The restore fills today's folder.
func (p *planner) lacks(old, now *dfs.Attr, name string) error {
	if old.Ino == now.Ino {
		return nil
	}
	if old.Area == old.Ino && now.Area != now.Ino {
		p.note("%s is another folder today, without the quota of then, and certificates that were limited to it do not reach it: see 'dfs quota set'", name)
	}
	had, err := p.now.Rows.Get(row.Key1(row.KindTrashRule, uint64(old.Ino)))
	if had == nil {
		return err
	}
	has, err := p.now.Rows.Get(row.Key1(row.KindTrashRule, uint64(now.Ino)))
	if has == nil {
		p.note("%s is another folder today, without the trash rule of then: see 'dfs trash set'", name)
	}
	return err
}

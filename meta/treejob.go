package meta

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"dfs"
)

// This file begins and ends the jobs that clone or remove a tree. Meanwhile the tree has no name: the job holds its top.
// See docs/internals/trees.md.

// Kinds of tree jobs.
const (
	JobClone  JobKind = 2
	JobRemove JobKind = 3
)

// TreeJobLevel is the level that tree jobs need.
const TreeJobLevel = 9

// Bounds of tree jobs.
const (
	UserJobsMax  = 8   // that have not ended, of one user but root
	usersJobsMax = 128 // of all these users together
	TreeJobsMax  = 256 // with those of root
	userJobsKept = 32  // that have ended, of one user
	treeJobsKept = 512 // of all users
	groupsMax    = 1 << 16
)

// TreeJob is a clone or a removal.
type TreeJob struct {
	ID      uint64
	Kind    JobKind
	State   JobState
	Stop    JobState // JobFailed or JobCancelled: it is cleaning up, and then ends in that state
	Nonce   uint64
	Cred    dfs.Cred
	Within  dfs.Ino // the area of the mount that started it
	Folder  dfs.Ino
	Name    string // in Folder: of the clone, or of what is removed
	Path    string // of that name, for people
	Started dfs.Time
	Ended   dfs.Time
	Top     dfs.Ino // of the tree without a name; 0: there is none
	Done    dfs.Use // inodes and bytes that are cloned, or names that are removed
	Error   string

	Source   dfs.Ino // hidden if the user has named a snapshot
	From     dfs.Ino // the area of a source of today, when the job started
	Snapshot uint64  // that has the source; 0: the leader has yet to create it
	Total    dfs.Use // the clone's inodes have the numbers from Top on
	Area     dfs.Ino // of the tree
	Foreign  bool    // its records may have bytes that mounts of its area must not read
	Copied   bool    // it has all its rows
	Volume   uint64  // the key of the volume that the clone becomes; 0: none

	group  uint32 // of the files whose group the user cannot give
	next   uint64 // no row of kindCloning is before this inode
	linked uint64 // no row of kindCloneLink is before this inode
}

// Inodes returns the numbers that a clone has taken.
func (j *TreeJob) Inodes() Range {
	if j.Kind != JobClone || j.Top == 0 {
		return Range{}
	}
	return Range{uint64(j.Top), uint64(j.Top) + uint64(j.Total.Files)}
}

// Rights returns the credentials by which the job removes names.
func (j *TreeJob) Rights() dfs.Cred {
	if j.Kind == JobClone {
		return dfs.Cred{}
	}
	return j.Cred
}

// Flags of the row of a tree job.
const (
	treeForeign = 1 << iota
	treeCopied
	treeVolume
)

func (j *TreeJob) encode(b []byte) []byte {
	var flags byte
	if j.Foreign {
		flags |= treeForeign
	}
	if j.Copied {
		flags |= treeCopied
	}
	if j.Volume != 0 {
		flags |= treeVolume
	}
	b = append(b, rowVersion, byte(j.Kind), byte(j.State), byte(j.Stop), flags)
	for _, n := range [...]uint64{
		j.Nonce, uint64(j.Within), uint64(j.Folder), uint64(j.Top), uint64(j.Source), uint64(j.From), j.Snapshot, uint64(j.Area), j.next, j.linked,
		uint64(j.Done.Bytes), uint64(j.Done.Files), uint64(j.Total.Bytes), uint64(j.Total.Files),
		uint64(j.group), uint64(j.Cred.UID), uint64(j.Cred.GID), uint64(len(j.Cred.Groups)),
	} {
		b = binary.AppendUvarint(b, n)
	}
	for _, gid := range j.Cred.Groups {
		b = binary.AppendUvarint(b, uint64(gid))
	}
	b = appendTime(appendTime(b, j.Started), j.Ended)
	if b = appendString(appendString(appendString(b, j.Name), j.Path), j.Error); j.Volume != 0 {
		b = binary.AppendUvarint(b, j.Volume)
	}
	return b
}

func decodeTreeJob(k, b []byte) (*TreeJob, error) {
	if len(k) != 9 {
		return nil, fmt.Errorf("meta: key %x has the wrong length", k)
	}
	d := decode("tree job", b)
	ino := func() dfs.Ino { return dfs.Ino(d.Uvarint()) }
	use := func() dfs.Use { return dfs.Use{Bytes: int64(d.Uvarint()), Files: int64(d.Uvarint())} }
	j := &TreeJob{ID: number(k, 0), Kind: JobKind(d.Byte()), State: JobState(d.Byte()), Stop: JobState(d.Byte())}
	flags := d.Byte()
	if flags&^(treeForeign|treeCopied|treeVolume) != 0 {
		d.Fail(fmt.Errorf("unknown flags %#x", flags))
	}
	j.Foreign, j.Copied = flags&treeForeign != 0, flags&treeCopied != 0
	j.Nonce, j.Within, j.Folder, j.Top, j.Source, j.From = d.Uvarint(), ino(), ino(), ino(), ino(), ino()
	j.Snapshot, j.Area = d.Uvarint(), ino()
	j.next, j.linked, j.Done, j.Total = d.Uvarint(), d.Uvarint(), use(), use()
	j.group, j.Cred.UID, j.Cred.GID = d.Uvarint32(), d.Uvarint32(), d.Uvarint32()
	for range d.Count(1) {
		j.Cred.Groups = append(j.Cred.Groups, d.Uvarint32())
	}
	j.Started, j.Ended = d.Time(), d.Time()
	j.Name, j.Path, j.Error = d.String(dfs.NameMax), d.String(dfs.PathMax), d.String(errorMax)
	if flags&treeVolume != 0 {
		j.Volume = d.Uvarint()
	}
	return j, d.Done()
}

// TreeJobs lists the tree jobs that have not ended, and the last ones that have, in the order of their start.
func (v View) TreeJobs() (list []*TreeJob, err error) {
	err = v.r.Scan(key0(kindTreeJob), key0(kindTreeJob+1), func(k, b []byte) (bool, error) {
		j, err := decodeTreeJob(k, b)
		if err == nil {
			list = append(list, j)
		}
		return true, err
	})
	return list, err
}

// TreeJob finds a tree job. It fails with ENOENT.
func (v View) TreeJob(id uint64) (*TreeJob, error) {
	k := key1(kindTreeJob, id)
	b, err := v.r.Get(k)
	if err != nil || b == nil {
		return nil, orVerdict(err, dfs.ENOENT)
	}
	return decodeTreeJob(k, b)
}

// treeJob reads a job for a command of the leader. It fails with EAGAIN if the job has ended.
func (tx *tx) treeJob(id uint64) (*TreeJob, error) {
	if err := tx.needOwn(); err != nil {
		return nil, err
	}
	j, err := tx.v.TreeJob(id)
	if err == nil && j.State.Ended() {
		err = dfs.EAGAIN
	}
	return j, err
}

func (tx *tx) putTreeJob(j *TreeJob) error { return tx.t.Set(key1(kindTreeJob, j.ID), j.encode(nil)) }

// StartTreeJob starts a job with the rights of the command. A removal takes the name away at once. Reply.Token is the job,
// and the same nonce gets the same job again. It fails with EBUSY if there are too many jobs.
type StartTreeJob struct {
	Kind   JobKind
	Nonce  uint64
	Source dfs.Ino // what to clone, or the inode that the name to remove must have; 0: any
	Folder dfs.Ino
	Name   string
	Within dfs.Ino
	Path   string
}

// Check refuses what can be seen without a walk through the tree. It returns the inode to clone or to remove.
func (o *StartTreeJob) Check(v View, cred dfs.Cred) (dfs.Ino, error) {
	v = v.Within(o.Within)
	switch {
	case o.Kind != JobClone && o.Kind != JobRemove, isDot(o.Name), len(o.Path) > dfs.PathMax, len(cred.Groups) > groupsMax, cred.Checked:
		return 0, dfs.EINVAL
	case o.Folder.IsHidden(), o.Name == dfs.SnapshotsLongName, o.Name == dfs.TrashLongName:
		return 0, dfs.EROFS
	}
	dir, err := v.lookup(&cred, o.Folder, ".")
	if err != nil {
		return 0, err
	}
	in, err := v.lookup(&cred, o.Folder, o.Name)
	if o.Kind == JobClone {
		if err != dfs.ENOENT || dir.Nlink == 0 || o.Name == "" {
			return 0, orVerdict(err, dfs.EEXIST)
		}
		return o.Source, cmp.Or(v.may(dir, &cred, mayWrite|mayExec), v.checkSource(o.Source, &cred))
	}
	if err != nil || o.Source != 0 && o.Source != in.Ino {
		return 0, orVerdict(err, dfs.ESTALE)
	}
	if err = v.mayRemove(&cred, dir, in); err == nil && in.IsDir() && in.Size > 0 {
		err = v.may(in, &cred, mayRead|mayWrite|mayExec)
	}
	return in.Ino, err
}

func (o *StartTreeJob) apply(tx *tx) (Reply, error) { return o.start(tx, 0) }

func (o *StartTreeJob) start(tx *tx, volume uint64) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	all, err := tx.v.TreeJobs()
	if err != nil || o.Nonce == 0 {
		return Reply{}, orVerdict(err, dfs.EINVAL)
	}
	cred := tx.c.Cred
	j := &TreeJob{ID: 1, Kind: o.Kind, State: JobRuns, Nonce: o.Nonce, Cred: cred, Within: o.Within, Folder: o.Folder, Name: o.Name, Path: o.Path, Started: tx.c.Time, Volume: volume}
	for _, x := range all {
		if x.Nonce == o.Nonce && x.Cred.UID == cred.UID {
			return Reply{Token: x.ID}, nil
		}
		j.ID = x.ID + 1
	}
	if _, err := o.Check(tx.v, cred); err != nil || tooManyJobs(all, &cred) {
		return Reply{}, orVerdict(err, dfs.EBUSY)
	}
	if o.Kind == JobRemove {
		err = tx.detach(j)
	} else {
		err = j.noteSource(tx.v, o.Source)
	}
	if err != nil {
		return Reply{}, err
	}
	return Reply{Token: j.ID}, cmp.Or(tx.forgetJobs(all), tx.putTreeJob(j))
}

func (j *TreeJob) noteSource(v View, source dfs.Ino) error {
	rows, in, err := v.behind(source)
	if j.Source, j.Snapshot = source, rows.snapshot; err == nil && !source.IsHidden() {
		j.From = in.Area
	}
	return err
}

func tooManyJobs(all []*TreeJob, cred *dfs.Cred) bool {
	live, users, own := 0, 0, 0
	for _, j := range all {
		if j.State.Ended() {
			continue
		}
		if live++; !root(&j.Cred) {
			users++
		}
		if j.Cred.UID == cred.UID {
			own++
		}
	}
	return live >= TreeJobsMax || !root(cred) && (own >= UserJobsMax || users >= usersJobsMax)
}

// forgetJobs deletes the jobs that ended first. One user cannot push out the results of the rest.
func (tx *tx) forgetJobs(all []*TreeJob) (err error) {
	all = slices.DeleteFunc(all, func(j *TreeJob) bool { return !j.State.Ended() })
	slices.SortStableFunc(all, func(a, b *TreeJob) int { return a.Ended.Compare(b.Ended) })
	kept, byUser := 0, map[uint32]int{}
	for _, j := range slices.Backward(all) {
		most := userJobsKept
		if root(&j.Cred) {
			most = TreeJobsMax
		}
		if byUser[j.Cred.UID]++; byUser[j.Cred.UID] <= most && kept < treeJobsKept {
			kept++
		} else {
			err = cmp.Or(err, tx.t.Delete(key1(kindTreeJob, j.ID)))
		}
	}
	return err
}

// StopTreeJob has a job clean up, and then end in a state. It does nothing for a job that is stopped already.
type StopTreeJob struct {
	Job   uint64
	State JobState // JobFailed or JobCancelled
	Error string
}

func (o *StopTreeJob) apply(tx *tx) (Reply, error) {
	j, err := tx.treeJob(o.Job)
	if err != nil || j.Stop != 0 {
		return Reply{}, err
	}
	if o.State != JobFailed && o.State != JobCancelled || len(o.Error) > errorMax {
		return Reply{}, dfs.EINVAL
	}
	j.Stop, j.Error = o.State, o.Error
	return Reply{}, tx.putTreeJob(j)
}

// EndTreeJob ends a job. A whole clone gets its name. Of any other tree an empty top is freed, and else the rest gets the
// name in the command. It fails with EEXIST if that name is taken, and with EXDEV if the folder is in another area.
type EndTreeJob struct {
	Job    uint64
	Top    dfs.Ino // as in the job
	Folder dfs.Ino
	Name   string
	// Shelter gives the name to a new folder that only root can enter, and puts the rest in there. The folder that has
	// kept users away from it is gone.
	Shelter bool
	Error   string // why there is a rest
}

func (o *EndTreeJob) apply(tx *tx) (Reply, error) {
	j, err := tx.treeJob(o.Job)
	if err != nil {
		return Reply{}, err
	}
	whole := j.Kind == JobClone && j.Stop == 0
	if left, err := tx.v.hasCloneRows(j); err != nil || left || o.Top != j.Top || whole && !j.Copied || len(o.Error) > errorMax {
		return Reply{}, orVerdict(err, dfs.EAGAIN)
	}
	j.State = cmp.Or(j.Stop, JobDone)
	if j.Top != 0 {
		if err := o.place(tx, j, whole); err != nil {
			return Reply{}, err
		}
	}
	return Reply{}, cmp.Or(tx.endVolumeJob(j), tx.putTreeJob(j.ended(tx.c.Time)))
}

// ended drops what only a running job needs.
func (j *TreeJob) ended(now dfs.Time) *TreeJob {
	j.Top, j.Stop, j.Ended, j.Cred.Groups = 0, 0, now, nil
	return j
}

// place names or frees the top of a job.
func (o *EndTreeJob) place(tx *tx, j *TreeJob, whole bool) error {
	top, err := tx.stale(j.Top)
	if err != nil {
		return err
	}
	if tx.c.Cred = j.Cred; !whole && (!top.IsDir() || top.Size == 0) {
		dir, err := tx.dir(o.Folder)
		if j.Kind == JobRemove {
			j.State, j.Error = JobDone, ""
			j.Done.Files++
		}
		if err != nil {
			return err
		}
		return tx.dropForGood(j, top, dir, j.Name)
	}
	if !whole {
		if o.Error == "" { // the leader wanted to name a clone that has just been cancelled
			return dfs.EAGAIN
		}
		tx.c.Cred = dfs.Cred{}
		j.State, j.Error = cmp.Or(j.Stop, JobFailed), o.Error
	}
	dir, b, err := tx.freeName(o.Folder, o.Name, top.IsDir())
	if err != nil {
		return err
	}
	if area, err := tx.v.outer(top); err != nil || area != dir.Area && !o.Shelter {
		return orVerdict(err, dfs.EXDEV)
	}
	name := o.Name
	if o.Shelter {
		if dir, b, err = tx.shelter(dir, b, name, j.Name); err != nil {
			return err
		}
		name = j.Name
	}
	if top.IsDir() {
		top.parent = dir.Ino
	}
	tx.change(top)
	tx.changeDir(dir, 1, isDir(top))
	return tx.addName(b, name, top)
}

// shelter makes a folder for root alone, and returns the place of a name in it.
func (tx *tx) shelter(dir *inode, b *bucket, name, inner string) (*inode, *bucket, error) {
	ino, err := tx.nextIno()
	if err != nil {
		return nil, nil, err
	}
	in := tx.newInode(ino, dfs.TypeDir|0o700)
	in.Layout, in.Area = dir.Layout, dir.Area
	tx.created(in)
	if err := tx.giveName(in, dir, b, name); err != nil {
		return nil, nil, err
	}
	b, err = tx.v.bucket(ino, inner)
	return in, b, err
}

// Home returns the folder in which the tree of a job can get a name. That is the job's folder, unless it is gone or in
// another area by now. Then it is the top of the tree's area, or the root.
func (v View) Home(j *TreeJob) (dfs.Ino, error) {
	top, err := v.inode(j.Top)
	if err != nil || top == nil {
		return j.Folder, err
	}
	area, err := v.outer(top)
	if err != nil {
		return 0, err
	}
	for _, ino := range [...]dfs.Ino{j.Folder, area} {
		dir, err := v.inode(ino)
		if err != nil || dir != nil && dir.Nlink > 0 && dir.Area == area {
			return ino, err
		}
	}
	return dfs.RootIno, nil
}

// heldTops counts the hold of a job as the name of its top. The job's folder may be gone, so the top counts as below the root.
func (c *checker) heldTops() {
	jobs, _ := c.v.TreeJobs() // readTreeJobs reports the error
	for _, j := range jobs {
		if c.below[j.Top] = j.Top != 0; j.Top == 0 || !c.has(j.Top) {
			continue
		}
		if f := c.inodes.get(j.Top); f == nil {
			c.ino(j.Top, "is the top of job %d, and has no row", j.ID)
		} else {
			f.names, f.reached = f.names+1, true
		}
	}
}

// readTreeJobs checks that only running clones have rows of their own.
func (c *checker) readTreeJobs() {
	inodes := map[uint64]Range{}
	c.each(kindTreeJob, 1, func(k, b []byte) error {
		j, err := decodeTreeJob(k, b)
		if err == nil {
			inodes[j.ID] = j.Inodes()
		}
		return err
	})
	owned := func(k []byte, ino uint64, err error) error {
		if err == nil && !inodes[number(k, 0)].Contains(ino) {
			c.other("key %x is of no running clone", k)
		}
		return err
	}
	c.each(kindCloning, 2, func(k, b []byte) error {
		_, err := decodeCloning(b)
		return owned(k, number(k, 1), err)
	})
	c.each(kindCloneLink, 2, func(k, b []byte) error {
		ino, err := decodeNumber("clone link", b)
		return owned(k, ino, err)
	})
}

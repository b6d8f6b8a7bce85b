package meta

import (
	"slices"

	"dfs"
	"dfs/internal/protocol/access"
	"dfs/internal/protocol/format"
	"dfs/meta/row"
	"dfs/object"
)

// Traits is what the leader must know of a command before it proposes it. A command without them does not compile.
type Traits struct {
	Level  uint32 // the format level that it needs, for itself or for one of its fields
	Bytes  int    // of its lists and texts in the log, roughly. If it counted too few, an entry might not fit in a message
	Grows  bool   // the leader finds room in quotas for it. Mounts do that for commits, and for what they change in memory
	Bulky  bool   // it only adds rows, so masters with full disks refuse it. Create and Commit depend on the state
	Guards bool   // it may change permissions
	Ages   bool   // its date decides when the trash frees a file
	Quiet  bool   // a client sends it, and it changes nothing that a snapshot would have
}

// TraitsOf returns the traits of a command.
func TraitsOf(op Op) Traits { return op.traits(nil) }

// LevelOf returns Traits.Level.
func LevelOf(op Op) uint32 { return op.traits(nil).Level }

// Level returns the format level that a command needs.
func (c *Command) Level() uint32 {
	return max(LevelOf(c.Op), levelIf(len(c.Premises) > 0, format.Premises))
}

// Name is a name in a folder.
type Name struct {
	Parent dfs.Ino
	Name   string
}

// Footprint is what commands change that a client may have cached. A nil one notes nothing, so TraitsOf allocates nothing.
type Footprint struct {
	Names   []Name
	Victims []Name // those of Names whose inodes change too
	Inodes  []dfs.Ino
	Written []dfs.Ino // those of Inodes whose bytes or size may change
}

// Add adds the footprint of a command.
func (f *Footprint) Add(op Op) { op.traits(f) }

func (f *Footprint) inode(ino dfs.Ino, written bool) {
	if f == nil {
		return
	}
	if f.Inodes = append(f.Inodes, ino); written {
		f.Written = append(f.Written, ino)
	}
}

// name notes a name with its folder, and further inodes whose bytes stay.
func (f *Footprint) name(folder dfs.Ino, name string, inos ...dfs.Ino) {
	if f != nil {
		f.Names, f.Inodes = append(f.Names, Name{folder, name}), append(append(f.Inodes, folder), inos...)
	}
}

func (f *Footprint) victim(folder dfs.Ino, name string) {
	if f.name(folder, name); f != nil {
		f.Victims = append(f.Victims, Name{folder, name})
	}
}

func (f *Footprint) spot(s *Spot) {
	if f != nil {
		for _, name := range s.Names() {
			f.victim(s.Folder, name)
		}
	}
}

// levelIf returns the level that a field needs if it is used.
func levelIf(used bool, level uint32) uint32 {
	if used {
		return level
	}
	return 1
}

// loggedExtent is the size of an extent of S3 in the log.
const loggedExtent = 48

// Names and attributes.

func (o *Create) traits(f *Footprint) Traits {
	f.name(o.Parent, o.Name)
	return Traits{Level: format.Initial, Bytes: len(o.Name) + len(o.Target), Grows: true}
}

func (o *Link) traits(f *Footprint) Traits {
	f.name(o.Parent, o.Name, o.Ino)
	return Traits{Level: format.Initial, Bytes: len(o.Name), Bulky: true}
}

func (o *Unlink) traits(f *Footprint) Traits {
	f.victim(o.Parent, o.Name)
	return Traits{Level: levelIf(o.Parent.IsHidden(), format.HiddenSources), Bytes: len(o.Name), Ages: true}
}

func (o *Rmdir) traits(f *Footprint) Traits { return (*Unlink)(o).traits(f) }

func (o *Rename) traits(f *Footprint) Traits {
	f.victim(o.Parent, o.Name)
	f.victim(o.NewParent, o.NewName)
	return Traits{Level: levelIf(o.Parent.IsHidden(), format.HiddenSources), Bytes: len(o.Name) + len(o.NewName), Grows: o.Parent.InTrash(), Ages: true}
}

func (o *SetAttr) traits(f *Footprint) Traits {
	f.inode(o.Ino, o.Size != nil)
	owner := o.UID != nil || o.GID != nil
	return Traits{Level: format.Initial, Grows: owner, Guards: owner || o.Mode != nil}
}

func (o *SetXattr) traits(f *Footprint) Traits {
	f.inode(o.Ino, o.Name == access.ProtectionsXattr) // mounts must write back their mappings while they may
	return Traits{Level: format.Initial, Bytes: len(o.Name) + len(o.Value), Bulky: true, Guards: o.Name == dfs.XattrAccessACL}
}

func (o *RemoveXattr) traits(f *Footprint) Traits {
	f.inode(o.Ino, false)
	return Traits{Level: format.Initial, Bytes: len(o.Name), Guards: o.Name == dfs.XattrAccessACL}
}

func (o *SetPolicy) traits(f *Footprint) Traits {
	f.inode(o.Ino, false)
	return Traits{Level: levelIf(o.KeepTimes, format.PolicyKeepTimes)}
}

func (o *Access) traits(*Footprint) Traits {
	return Traits{Level: format.Initial, Bytes: 24 * len(o.Inodes), Quiet: true}
}

func (o *Closed) traits(*Footprint) Traits {
	return Traits{Level: format.Feed, Bytes: 24 * len(o.Files), Quiet: true}
}

// Bytes of files.

func (o *Commit) traits(f *Footprint) Traits {
	t := Traits{Level: format.Initial, Bytes: 256 * len(o.Chunks), Quiet: true}
	for i := range o.Files {
		c := &o.Files[i]
		if t.Bytes += 64 + 40*(len(c.Extents)+len(c.Was)); c.Move { // a move changes nothing that a program sees
			t.Level = format.MovedExtents
			continue
		}
		f.inode(c.Ino, true)
		t.Quiet = false
	}
	return t
}

func (o *Replay) traits(*Footprint) Traits {
	return Traits{Level: levelIf(o.Few, format.ReplayFromFew), Bytes: o.Commit.traits(nil).Bytes}
}

func (o *Fallocate) traits(f *Footprint) Traits {
	f.inode(o.Ino, true)
	return Traits{Level: format.Initial}
}

func (o *CopyRange) traits(f *Footprint) Traits {
	f.inode(o.From, false)
	f.inode(o.To, true)
	return Traits{Level: levelIf(o.From.IsHidden(), format.HiddenSources), Grows: true, Bulky: true}
}

func (o *Repoint) traits(*Footprint) Traits {
	series := slices.ContainsFunc(o.Rows, func(r Repointed) bool { return row.IsSeries(r.Extent) })
	return Traits{Level: max(format.RepointedExtents, levelIf(series, format.ExtentSeries))}
}

// Sessions and locks.

func (o *OpenSession) traits(*Footprint) Traits {
	return Traits{Level: max(levelIf(o.Subvolume != 0, format.LimitedSessions), levelIf(o.Subvolume.IsHidden(), format.Volumes))}
}

func (o *PutLocks) traits(*Footprint) Traits {
	return Traits{Level: format.Initial, Bytes: 80 * len(o.Locks), Quiet: true}
}

func (*SetLock) traits(*Footprint) Traits      { return Traits{Level: format.Initial, Quiet: true} }
func (*GrantIDs) traits(*Footprint) Traits     { return Traits{Level: format.Initial, Quiet: true} }
func (*CloseSession) traits(*Footprint) Traits { return Traits{Level: format.Initial} }
func (*Reap) traits(*Footprint) Traits         { return Traits{Level: format.Initial} }
func (*VoidLeases) traits(*Footprint) Traits   { return Traits{Level: format.VoidedLeases} }
func (*Refuse) traits(*Footprint) Traits       { return Traits{Level: format.LoggedRefusals} }
func (*SetPhase) traits(*Footprint) Traits     { return Traits{Level: format.IdleSessions} }

// The cluster.

func (o *PutMap) traits(*Footprint) Traits {
	level := levelIf(slices.ContainsFunc(o.Acting, func(h Home) bool { return h.Seen != 0 }), format.CheckedHomes)
	for i := range o.Servers {
		level = max(level, row.ServerLevel(&o.Servers[i]))
	}
	return Traits{Level: level, Bytes: 128*len(o.Servers) + 64*len(o.Acting)}
}

func (o *PutEntries) traits(*Footprint) Traits {
	t := Traits{Level: format.Entries}
	for i := range o.Entries {
		t.Bytes += 32 + len(o.Entries[i].Value)
	}
	return t
}

func (o *SetPresent) traits(*Footprint) Traits {
	return Traits{Level: format.Initial, Bytes: 9 * (len(o.Have) + len(o.Lack))}
}

func (o *DropChunks) traits(*Footprint) Traits {
	return Traits{Level: format.Initial, Bytes: 9 * len(o.Chunks)}
}
func (o *SetLevel) traits(*Footprint) Traits   { return Traits{Level: max(format.StoredLevel, o.Level)} }
func (*Bootstrap) traits(*Footprint) Traits    { return Traits{Level: format.Initial} }
func (*PutMaster) traits(*Footprint) Traits    { return Traits{Level: format.Initial} }
func (*RemoveMaster) traits(*Footprint) Traits { return Traits{Level: format.Initial} }
func (*SetConfig) traits(*Footprint) Traits    { return Traits{Level: format.Settings} }
func (*SplitGroups) traits(*Footprint) Traits  { return Traits{Level: format.GroupSplits} }

// Subvolumes, quotas, snapshots and trash.

func (o *PutSubvolume) traits(*Footprint) Traits {
	t := Traits{Level: format.Subvolumes}
	for i := range o.Entries {
		t.Bytes += 24 + len(o.Entries[i].Name)
	}
	return t
}

func (o *PutQuota) traits(*Footprint) Traits {
	return Traits{Level: max(format.Quotas, levelIf(o.Soft != (dfs.Use{}) || o.Grace != 0 || o.ID.IsDefault(), format.SoftQuotas))}
}

func (o *PutSnapshot) traits(*Footprint) Traits {
	return Traits{Level: max(format.Snapshots, levelIf(o.Subvolume != 0, format.SubvolumeHistory), levelIf(o.Unflushed, format.UnflushedSnapshots))}
}

func (o *Recover) traits(f *Footprint) Traits {
	if f.inode(max(o.Folder, o.Into), true); o.Into == 0 {
		f.name(o.Folder, o.Name)
	}
	return Traits{Level: max(format.Snapshots, levelIf(o.Above != 0, format.SubvolumeHistory)), Bytes: len(o.Name), Grows: true, Guards: o.Into != 0}
}

func (o *Untrash) traits(f *Footprint) Traits {
	f.name(o.Folder, o.Name, o.Ino)
	return Traits{Level: format.Trash, Bytes: len(o.Name), Grows: true}
}

func (o *FreeTrash) traits(*Footprint) Traits {
	return Traits{Level: format.Trash, Bytes: 9 * len(o.Inodes)}
}
func (*RemoveSnapshot) traits(*Footprint) Traits  { return Traits{Level: format.Snapshots} }
func (*Sweep) traits(*Footprint) Traits           { return Traits{Level: format.Snapshots} }
func (*Purge) traits(*Footprint) Traits           { return Traits{Level: format.Purges} }
func (*PutTrashRule) traits(*Footprint) Traits    { return Traits{Level: format.Trash} }
func (*CountQuota) traits(*Footprint) Traits      { return Traits{Level: format.Quotas} }
func (*ReleaseTrashed) traits(*Footprint) Traits  { return Traits{Level: format.HeldTrash} }
func (*PutSchedule) traits(*Footprint) Traits     { return Traits{Level: format.SubvolumeHistory} }
func (*TrimSnapshot) traits(*Footprint) Traits    { return Traits{Level: format.TrimmedSnapshots} }
func (*PutHistoryLimit) traits(*Footprint) Traits { return Traits{Level: format.HistoryLimits} }
func (*HoldSnapshot) traits(*Footprint) Traits    { return Traits{Level: format.SnapshotHolds} }
func (*EndSubvolume) traits(*Footprint) Traits    { return Traits{Level: format.EndedSubvolumes} }

func (o *AddBacklinks) traits(*Footprint) Traits {
	return Traits{Level: format.Backlinks, Bytes: (&Prune{Entries: o.Entries}).traits(nil).Bytes}
}

// Jobs and volumes.

func (o *PutJob) traits(*Footprint) Traits {
	return Traits{Level: format.ConversionJobs, Bytes: len(o.Job.Path) + len(o.Job.Error) + 20*len(o.Job.Places)}
}

func (o *StartTreeJob) traits(f *Footprint) Traits {
	if o.Kind == JobRemove {
		f.victim(o.Folder, o.Name)
	}
	return Traits{Level: format.TreeJobs, Bytes: len(o.Name) + len(o.Path)}
}

func (o *Prune) traits(f *Footprint) Traits {
	t := Traits{Level: format.TreeJobs}
	for _, e := range o.Entries {
		f.name(e.Folder, e.Name, e.Ino)
		t.Bytes += 24 + len(e.Name)
	}
	return t
}

func (o *StopTreeJob) traits(*Footprint) Traits {
	return Traits{Level: format.TreeJobs, Bytes: len(o.Error)}
}

func (o *EndTreeJob) traits(f *Footprint) Traits {
	if o.Top != 0 {
		f.name(o.Folder, o.Name, o.Top)
	}
	return Traits{Level: format.TreeJobs, Bytes: len(o.Name) + len(o.Error)}
}

func (o *MakeVolume) traits(f *Footprint) Traits {
	f.name(o.Volume.Folder, o.Volume.Name)
	return Traits{Level: format.Volumes}
}

func (o *RemoveVolume) traits(f *Footprint) Traits {
	if o.Folder != 0 {
		f.victim(o.Folder, o.Name)
	}
	return Traits{Level: format.Volumes}
}

func (*BeginClone) traits(*Footprint) Traits    { return Traits{Level: format.TreeJobs} }
func (*ContinueClone) traits(*Footprint) Traits { return Traits{Level: format.TreeJobs} }
func (*ForgetVolume) traits(*Footprint) Traits  { return Traits{Level: format.Volumes} }

// S3. A mount may have a speculative lease on a draft.

func (o *Fill) traits(f *Footprint) Traits {
	f.inode(o.Ino, true)
	return Traits{Level: format.Objects, Bytes: loggedExtent * len(o.Extents)}
}

func (o *Splice) traits(f *Footprint) Traits {
	f.inode(o.Range.To, true)
	return Traits{Level: format.Objects}
}

func (o *Publish) traits(f *Footprint) Traits {
	if f.spot(&o.Spot); o.Drafted {
		f.inode(o.Ino, true)
	}
	n := 96 + len(o.Rights.ACL) + len(o.Key) + len(o.If.Match) + len(o.If.NoneMatch) + len(o.Digest.ETag) + len(o.Digest.Checksum) + loggedExtent*len(o.Extents)
	for _, x := range o.Xattrs {
		n += 12 + len(x.Name) + len(x.Value)
	}
	level := max(format.Objects, levelIf(o.Lock != object.Lock{}, format.ObjectVersions), levelIf(len(o.Parts) > 0, format.PublishedParts))
	return Traits{Level: level, Bytes: n + (&Prune{Entries: o.Parts}).traits(f).Bytes}
}

func (o *DeleteObject) traits(f *Footprint) Traits {
	n := 64 + len(o.Key) + len(o.If.Match) + len(o.If.NoneMatch)
	for _, e := range o.Above {
		f.victim(e.Folder, e.Name)
		n += 32 + len(e.Name)
	}
	if f.spot(&o.Spot); o.Next != 0 {
		f.inode(o.Next, true)
	}
	return Traits{Level: max(format.Objects, levelIf(o.If.Ino != 0, format.InodeConditions), levelIf(o.Pick.Version != 0, format.ObjectVersions)), Bytes: n}
}

func (o *Amend) traits(f *Footprint) Traits {
	f.spot(&o.Spot)
	return Traits{Level: format.ObjectVersions, Bytes: 64 + len(o.Key)}
}

func (o *PutVersioning) traits(f *Footprint) Traits {
	f.inode(o.Bucket, false)
	return Traits{Level: format.ObjectVersions, Bytes: 9*len(o.Shown) + (&Prune{Entries: o.Entries}).traits(f).Bytes}
}

func (*Draft) traits(*Footprint) Traits { return Traits{Level: format.Objects} }
func (*Order) traits(*Footprint) Traits { return Traits{Level: format.Objects} }

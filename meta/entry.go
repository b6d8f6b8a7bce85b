package meta

import (
	"encoding/binary"

	"dfs"
	"dfs/meta/row"
)

// Tables of entries.
const (
	CertificateTable = 1
	TokenTable       = 2
	AuditTable       = 3
	RefusalTable     = 4
	OwnerTable       = 5 // by session: the id of its certificate, 8 bytes; of a node, then the key of its admission
	UserJobTable     = 6 // events of the jobs that users of mounts start and cancel
	AccessKeyTable   = 7 // of S3, by the hash of the id
	BucketTable      = 8 // by the hash of the name

	VolumeTable         = 9  // by Volume.Key. The state writes it itself
	RemovedVolumeTable  = 10 // by Volume.Top: a marker, until ForgetVolume
	VolumeSnapshotTable = 11 // by the hash of folder and name
	AdmissionTable      = 12 // by the hash of folder, volume and node
	DriverTable         = 13 // by folder: the name of the driver that owns it

	FormerRulesTable = 20 // by freed folder. The state writes it itself
	RestoreTable     = 21 // by the hash of the request: the restores that have not ended
	CrossedTable     = 22 // by subvolume: a marker, while an older hard link crosses its boundary. 0: the level of the search for them
	TrailTable       = 23 // by inode. The state writes it itself
	MoveTable        = 24 // by the hash of folder and name: what mv is about to copy there. The state writes it itself
	ProtectedTable   = 25 // by inode: a marker, while IsProtected. The state writes it itself
	SpanTable        = 26 // by folder, wrapped: removals that restores from the trash have begun to undo

	CutTable   = 30 // by file: the truncation or hole that is between its steps
	AgingTable = 31 // by folder: see package aging

	NewNamesTable       = 40 // by row.SpanMark: its revision is a snapshot. The state writes it itself
	ReplicationTable    = 41 // by id: backups and mirrors
	MirrorSettingsTable = 42 // by the id of a mirror, plus a count: the parts of its source's settings
	ForeignTable        = 43 // by subvolume: a marker, while it is a mirror
	PurgedTable         = 44 // by subvolume: its revision is the first snapshot after a purge. The state writes it itself
	RestoringTable      = 45 // by folder: it may be the target of an unfinished restore from a backup

	WebhookTable      = 50 // by a small number
	SubscriptionTable = 51 // by that number and the hash of a bucket's name

	RateTable = 55 // by the hash of kind and name: rate limits
)

// Bounds of entries.
const (
	EntryBytesMax = 16 << 10
	entriesMax    = 256 // of one command
)

// PutEntries changes all entries, or none. It fails with EAGAIN if one is not at the revision before.
type PutEntries struct{ Entries []Entry }

func (o *PutEntries) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	if len(o.Entries) > entriesMax {
		return Reply{}, dfs.EINVAL
	}
	for i := range o.Entries {
		e := &o.Entries[i]
		if e.Revision == 0 || len(e.Value) > EntryBytesMax {
			return Reply{}, dfs.EINVAL
		}
		now, err := tx.v.Entry(e.Table, e.Key)
		if err != nil {
			return Reply{}, err
		}
		if now.Revision+1 != e.Revision {
			return Reply{}, dfs.EAGAIN
		}
	}
	for i := range o.Entries {
		if err := tx.putEntry(&o.Entries[i]); err != nil {
			return Reply{}, err
		}
	}
	return Reply{}, nil
}

func (tx *tx) putEntry(e *Entry) error {
	k := row.Key2(row.KindEntry, uint64(e.Table), e.Key)
	if len(e.Value) == 0 {
		return tx.t.Delete(k)
	}
	return tx.t.Set(k, append(binary.AppendUvarint([]byte{row.Version}, e.Revision), e.Value...))
}

// Entry returns an entry. Its revision is 0 if there is none.
func (v View) Entry(table uint32, key uint64) (Entry, error) {
	k := row.Key2(row.KindEntry, uint64(table), key)
	b, err := v.Rows.Get(k)
	if err != nil || b == nil {
		return Entry{Table: table, Key: key}, err
	}
	return row.DecodeEntry(k, b)
}

// LastEntry returns the greatest key of a table, or 0.
func (v View) LastEntry(table uint32) (key uint64, err error) {
	k, _, err := v.Rows.Last(row.Key1(row.KindEntry, uint64(table)), row.After(row.KindEntry, uint64(table)))
	if err != nil || k == nil {
		return 0, err
	}
	return row.Number(k, 1), nil
}

// Entries lists a table in the order of its keys, from one key on.
func (v View) Entries(table uint32, from uint64, limit int) (list []Entry, err error) {
	err = v.EachEntry(table, from, func(e Entry) (bool, error) {
		list = append(list, e)
		return len(list) < limit, nil
	})
	return list, err
}

// EachEntry calls fn for the entries of a table from one key on, until it returns false.
func (v View) EachEntry(table uint32, from uint64, fn func(Entry) (bool, error)) error {
	return v.Rows.Scan(row.Key2(row.KindEntry, uint64(table), from), row.After(row.KindEntry, uint64(table)), func(k, b []byte) (bool, error) {
		e, err := row.DecodeEntry(k, b)
		if err != nil {
			return false, err
		}
		return fn(e)
	})
}

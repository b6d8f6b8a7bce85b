package meta

import (
	"fmt"
	"time"

	"dfs"
	"dfs/meta/row"
)

// Restored prepares rows from a backup for a new cluster life. All sessions have ended, and their locks are free.
// Numbers continue far above any that were given out since. No chunk that chunk servers have is deleted before
// keep. The list of masters is empty: the master with the rows is the first one. program is the version that
// restores.
func Restored(t Table, at, keep dfs.Time, program string) error {
	sessions, err := NewView(t).Sessions()
	if err != nil {
		return err
	}
	var ops []Op
	for _, s := range sessions {
		ops = append(ops, &CloseSession{Session: s.ID})
	}
	return Renewed(t, at, keep, program, ops)
}

// CatchUp lets all numbers jump until they have done so as often as those of the cluster. A restore or a recovery since the
// backup has given out the numbers that Restored would choose. It returns the number of jumps.
func CatchUp(t Table, restores uint32) (jumps uint64, err error) {
	cl, err := NewView(t).ClusterRow()
	had := uint64(cl.Epoch) / dfs.RestoreJump
	if err != nil || uint64(restores) <= had {
		return 0, err
	}
	if uint64(restores)+2 >= inodesEnd/dfs.RestoreJump {
		return 0, fmt.Errorf("no numbers are left after %d restores", restores)
	}
	jumps = uint64(restores) - had
	return jumps, jump(t, jumps*dfs.RestoreJump)
}

// Renewed is Restored, but the sessions stay. It applies ops first.
func Renewed(t Table, at, keep dfs.Time, program string, ops []Op) error {
	v := NewView(t)
	masters, err := v.Masters()
	if err != nil {
		return err
	}
	for _, m := range masters {
		ops = append(ops, &RemoveMaster{ID: m.ID})
	}
	ops = append(ops,
		&SetLevel{Level: BaseLevel, Program: program},
		&SetConfig{Name: dfs.RestoredSetting, Value: fmt.Sprint(at.Time().UnixNano())},
		&SetConfig{Name: "keep-unknown-until", Value: time.Unix(keep.Sec, 0).UTC().Format(time.RFC3339)})
	for _, op := range ops {
		rep, err := Apply(t, Command{Time: at, Op: op})
		if err == nil && rep.Errno != dfs.OK {
			err = rep.Errno
		}
		if err != nil {
			return err
		}
	}
	return jump(t, dfs.RestoreJump)
}

// jump adds to all numbers.
func jump(t Table, by uint64) error {
	v := NewView(t)
	if f, err := v.features(); err != nil {
		return err
	} else if f.Rules != 0 {
		f.LastSnapshot += by
		if err := t.Set(row.Key0(row.KindFeatures), f.Encode(nil)); err != nil {
			return err
		}
	}
	c, err := v.CountersRow()
	if err != nil {
		return err
	}
	c.NextIno += by
	c.NextChunk += by
	c.NextSession += by
	cl, err := v.ClusterRow()
	if err != nil {
		return err
	}
	cl.Epoch += dfs.Epoch(by)
	token := uint64(0)
	b, err := t.Get(row.Key0(row.KindToken))
	if err != nil {
		return err
	}
	if b != nil {
		if token, err = row.DecodeNumber("token", b); err != nil {
			return err
		}
	}
	for _, stored := range []struct {
		kind  byte
		value []byte
	}{{row.KindCounters, c.Encode(nil)}, {row.KindCluster, cl.Encode(nil)}, {row.KindToken, row.EncodeNumber(nil, token+by)}} {
		if err := t.Set(row.Key0(stored.kind), stored.value); err != nil {
			return err
		}
	}
	settings, err := v.Config()
	if err != nil {
		return err
	}
	return t.Set(row.SettingKey(keptBelowSetting), row.AppendString([]byte{row.Version}, fmt.Sprint(c.NextChunk, " ", settings["keep-unknown-until"])))
}

// keptBelowSetting has the first chunk number after the last restore, and the keep-unknown-until that the restore has set.
const keptBelowSetting = "keep-unknown-below"

// KeptBelow returns the sequence number below which keep-unknown-until keeps chunks. Restored metadata knows all about the
// chunks that were written after the restore, so these are freed as usual. A date that an admin has set keeps all chunks.
func KeptBelow(m *dfs.ClusterMap) (seq uint64) {
	var until string
	if _, err := fmt.Sscan(m.Settings[keptBelowSetting], &seq, &until); err != nil || until != m.Settings["keep-unknown-until"] {
		return 1 << dfs.ChunkSeqBits
	}
	return seq
}

// UncheckedSetting is set while too few chunk servers have confirmed that the metadata is the newest. It says where the log
// ended then: the leader's changes make it longer, so later leaders must still compare the servers' marks with that end.
const UncheckedSetting = "unchecked-since"

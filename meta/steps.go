package meta

import (
	"cmp"
	"math"

	"dfs"
	"dfs/meta/row"
	"dfs/meta/versions"
)

// All changes wait while the masters apply one command. So the leader divides a command that would replace many extents,
// before it proposes it. The steps are ordinary commands, so this works at each level.

// StepMax is about how many extents one command replaces at most.
const StepMax = 256

// stepExtents is how many extents a step of a truncation or a hole removes. The garbage collector can triple the time of a
// step, and the longest of thousands must stay below 10 ms.
const stepExtents = StepMax / 4

// Steps returns commands of the masters that remove the extents of a truncation or a hole. Then last takes the place of
// c.Op, and finds none left. There are no steps if c removes few extents, or if the state would not carry it out.
//
// The steps go from the end to the front. So a file that is being truncated is always a prefix of what it was. And no
// step searches through the rows that the steps before it have deleted.
func (v View) Steps(c *Command) (steps []Command, last Op, err error) {
	t, err := v.admitted(c)
	if t == nil || err != nil {
		return nil, nil, err
	}
	return v.Within(t.Area).stepsOf(c, t.Restrict.Squash(c.Cred))
}

// RemainingSteps is Steps for a command of the masters that some steps have carried out in part. It is its own step if few
// extents are left.
func (v View) RemainingSteps(c *Command) ([]Command, error) {
	steps, _, err := v.stepsOf(c, c.Cred)
	if len(steps) == 0 {
		steps = []Command{*c}
	}
	return steps, err
}

func (v View) stepsOf(c *Command, cred dfs.Cred) (steps []Command, last Op, err error) {
	var ops []Op
	switch op := c.Op.(type) {
	case *SetAttr:
		ops, err = op.steps(v, &cred)
		last = op
	case *Fallocate:
		ops, err = op.steps(v)
		last = &Fallocate{Ino: op.Ino, Mode: op.Mode, Off: op.Off, Len: 1}
	}
	if IsVerdict(err) {
		return nil, nil, nil
	}
	for _, op := range ops {
		steps = append(steps, Command{Time: c.Time, Cred: cred, Op: op})
	}
	return steps, last, err
}

// admitted returns the tally of a command's session. It is nil if the state would refuse each change under that sequence, or
// has answered it.
func (v View) admitted(c *Command) (*row.Tally, error) {
	t, err := v.tally(c.Session)
	if t == nil || err != nil {
		return nil, err
	}
	if acked := max(t.Acked, c.Acked); c.Seq == 0 || c.Seq < acked || c.Seq-acked >= PendingMax || t.Restrict&dfs.ReadOnly != 0 {
		return nil, nil
	}
	if reply, err := v.Rows.Get(row.Key2(row.KindReply, uint64(c.Session), c.Seq)); reply != nil || err != nil {
		return nil, err
	}
	return t, nil
}

func (o *SetAttr) steps(v View, cred *dfs.Cred) (steps []Op, err error) {
	in, err := v.ExistingInode(o.Ino)
	if err != nil || o.Size == nil {
		return nil, err
	}
	if err := o.check(v, in, cred); err != nil {
		return nil, err
	}
	starts, err := v.stepStarts(in, *o.Size, in.Size, StepMax, 1)
	if len(starts) == 0 {
		return nil, err
	}
	level, _, err := v.Level()
	kept, keyErr := versions.Of(v.Rows, in)
	if err = cmp.Or(err, keyErr); err != nil || len(kept) > 0 && *o.Size == 0 { // its version must be whole
		return nil, err
	}
	if sheds, err := v.sheds(in, *o.Size, level); sheds || err != nil {
		return nil, err
	}
	starts, err = v.stepStarts(in, *o.Size, in.Size, stepExtents, math.MaxInt)
	for i := range starts {
		steps = append(steps, &SetAttr{Ino: o.Ino, Size: &starts[len(starts)-1-i], Handle: true, KillSuid: o.KillSuid})
	}
	return append(steps, &SetAttr{Ino: o.Ino, Size: o.Size, Handle: true, KillSuid: o.KillSuid}), err
}

func (o *Fallocate) steps(v View) (steps []Op, err error) {
	in, err := v.ExistingInode(o.Ino)
	if err != nil {
		return nil, err
	}
	if holes, err := o.check(in); !holes || err != nil {
		return nil, err
	}
	end := o.Off + o.Len
	starts, err := v.stepStarts(in, o.Off, end, stepExtents, math.MaxInt)
	if len(starts) < StepMax/stepExtents {
		return nil, err
	}
	for i := len(starts); i >= 0; i-- {
		off := o.Off
		if i > 0 {
			off = starts[i-1]
		}
		steps, end = append(steps, &Fallocate{Ino: o.Ino, Mode: o.Mode, Off: off, Len: end - off}), off
	}
	return steps, err
}

// stepStarts returns the offset that follows each run of so many extents in [off, end), unless no extent is left there. It
// returns up to most offsets.
func (v View) stepStarts(in *row.Inode, off, end uint64, run, most int) (starts []uint64, err error) {
	if end = min(end, in.Size); in.Alloc == 0 || off >= end {
		return nil, nil
	}
	n := 0
	err = v.Rows.Scan(row.Key2(row.KindExtent, in.BodyOf(), off), row.Key2(row.KindExtent, in.BodyOf(), end), func(k, _ []byte) (bool, error) {
		if n++; n > run {
			starts, n = append(starts, row.Number(k, 1)), 1
		}
		return len(starts) < most, nil
	})
	return starts, err
}

// Shorten makes a CopyRange copy at most half of StepMax extents over as many. The caller of copy_file_range(2) continues a short copy.
func (v View) Shorten(o *CopyRange) error {
	source, from, to, n, err := o.ends(v, v.ExistingInode)
	if err != nil {
		if IsVerdict(err) {
			return nil
		}
		return err
	}
	list, more, err := source.ExtentsIn(from, o.FromOff, o.FromOff+n, StepMax/2)
	if err != nil {
		return err
	}
	if more {
		n = list[len(list)-1].End() - o.FromOff
		o.Len = n
	}
	if list, more, err = v.ExtentsIn(to, o.ToOff, o.ToOff+n, StepMax/2); more {
		o.Len = list[len(list)-1].End() - o.ToOff
	}
	return err
}

// StaleCommit returns a Commit that changes nothing, and gets Reply.StaleMap: no session has the chunk number 0.
func StaleCommit() *Commit {
	return &Commit{Chunks: []ChunkCommit{{Chunk: dfs.MakeChunkID(dfs.DefaultLayout, 0), Servers: make([]dfs.NodeID, dfs.DefaultLayout.Width())}}}
}

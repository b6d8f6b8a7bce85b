package meta

import (
	"encoding/binary"
	"errors"
	"fmt"

	"dfs"
)

// markerRow is the value of rows whose key has all the information.
var markerRow = []byte{rowVersion}

// hostMax bounds the strings that describe sessions, servers and masters.
const hostMax = dfs.PathMax

// inode is the row of an inode.
type inode struct {
	dfs.Attr
	parent dfs.Ino // of a folder: the inode of ".."; of the root: the root
	body   dfs.Ino // its extents are kept under this number; 0: under its own
	target string  // of a symlink
	writer writer  // the session whose intents continue the file as it is

	lastIn  uint64  // of an inode without a name: no later snapshot contains it
	trashed dfs.Ino // the folder whose trash has it; 0: none
	expired bool    // the trash has given it up. It counts for no quota, because other files may have its room by now
	held    bool    // it is in the trash, and counts for quotas because a program may have it open
	hides   bool    // a folder that closes a removed one below it; see markHiding
	descent descent // of a folder that a restore has made
	s3      objectMarks

	dirty   bool
	inPlace bool   // the change is nothing that a snapshot has to keep
	edited  bool   // the command has ended its digest
	charged charge // what quotas have counted of it
}

// writer is a session, with the last piece that it has put into a file; see dfs.Intent.
type writer struct {
	session dfs.SessionID
	seq     uint64
}

const (
	inodeMtime = 1 << iota // mtime differs from ctime
	inodeAtime             // atime differs from ctime
	inodeBtime             // btime differs from ctime
	inodeRdev              // the other fields: not zero
	inodeFlags
	inodeParent
	inodeBody
	inodeXattrs
	inodeTarget
	inodeWriter
	inodeArea
	inodeLastIn
	inodeTrashed
	inodeExpired
	inodeWritten // a file has changed since its bytes did
	inodeHeld
	inodeHides
	inodeDescent
	inodeObject
	inodeEnd
)

func (in *inode) encode(b []byte) []byte {
	var has uint64
	set := func(bit uint64, yes bool) {
		if yes {
			has |= bit
		}
	}
	set(inodeMtime, in.Mtime != in.Ctime)
	set(inodeAtime, in.Atime != in.Ctime)
	set(inodeBtime, in.Btime != in.Ctime)
	set(inodeRdev, in.Rdev != 0)
	set(inodeFlags, in.Flags&^markFlags != 0)
	set(inodeParent, in.parent != 0)
	set(inodeBody, in.body != 0)
	set(inodeXattrs, in.XattrBytes != 0)
	set(inodeTarget, in.target != "")
	set(inodeWriter, in.writer != (writer{}))
	set(inodeArea, in.Area != 0)
	set(inodeLastIn, in.lastIn != 0)
	set(inodeTrashed, in.trashed != 0)
	set(inodeExpired, in.expired)
	set(inodeHeld, in.held)
	set(inodeHides, in.hides)
	set(inodeDescent, in.descent != descent{})
	set(inodeObject, in.s3 != objectMarks{})
	set(inodeWritten, in.Written != 0 && in.Written != in.Change)

	b = append(b, rowVersion)
	for _, v := range [...]uint64{has, uint64(in.Mode), uint64(in.Nlink), uint64(in.UID), uint64(in.GID),
		uint64(in.Layout), in.Size, in.Alloc, in.Change} {
		b = binary.AppendUvarint(b, v)
	}
	b = appendTime(b, in.Ctime)
	if has&inodeMtime != 0 {
		b = appendTime(b, in.Mtime)
	}
	if has&inodeAtime != 0 {
		b = appendTime(b, in.Atime)
	}
	if has&inodeBtime != 0 {
		b = appendTime(b, in.Btime)
	}
	if has&inodeRdev != 0 {
		b = binary.AppendUvarint(b, uint64(in.Rdev))
	}
	if has&inodeFlags != 0 {
		b = binary.AppendUvarint(b, uint64(in.Flags&^markFlags))
	}
	if has&inodeParent != 0 {
		b = binary.AppendUvarint(b, uint64(in.parent))
	}
	if has&inodeBody != 0 {
		b = binary.AppendUvarint(b, uint64(in.body))
	}
	if has&inodeXattrs != 0 {
		b = binary.AppendUvarint(b, uint64(in.XattrBytes))
	}
	if has&inodeTarget != 0 {
		b = appendString(b, in.target)
	}
	if has&inodeWriter != 0 {
		b = binary.AppendUvarint(b, uint64(in.writer.session))
		b = binary.AppendUvarint(b, in.writer.seq)
	}
	if has&inodeArea != 0 {
		b = binary.AppendUvarint(b, uint64(in.Area))
	}
	if has&inodeLastIn != 0 {
		b = binary.AppendUvarint(b, in.lastIn)
	}
	if has&inodeTrashed != 0 {
		b = binary.AppendUvarint(b, uint64(in.trashed))
	}
	if has&inodeWritten != 0 {
		b = binary.AppendUvarint(b, in.Change-in.Written)
	}
	if has&inodeDescent != 0 {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(in.descent.source)), uint64(in.descent.first))
	}
	if has&inodeObject != 0 {
		b = in.s3.encode(b)
	}
	return b
}

func decodeInode(ino dfs.Ino, b []byte) (*inode, error) {
	d := decodeKept("inode", b)
	in := &inode{}
	has := d.Uvarint()
	if has >= inodeEnd {
		d.Fail(fmt.Errorf("unknown parts %#x", has))
	}
	in.Ino = ino
	in.Mode = d.Uvarint32()
	in.Nlink = d.Uvarint32()
	in.UID = d.Uvarint32()
	in.GID = d.Uvarint32()
	in.Layout = decodeLayout(&d)
	in.Size = d.Uvarint()
	in.Alloc = d.Uvarint()
	in.Change = d.Uvarint()
	in.Ctime = d.Time()
	in.Mtime, in.Atime, in.Btime = in.Ctime, in.Ctime, in.Ctime
	if has&inodeMtime != 0 {
		in.Mtime = d.Time()
	}
	if has&inodeAtime != 0 {
		in.Atime = d.Time()
	}
	if has&inodeBtime != 0 {
		in.Btime = d.Time()
	}
	if has&inodeRdev != 0 {
		in.Rdev = d.Uvarint32()
	}
	if has&inodeFlags != 0 {
		in.Flags = d.Uvarint32()
	}
	if has&inodeParent != 0 {
		in.parent = dfs.Ino(d.Uvarint())
	}
	if has&inodeBody != 0 {
		in.body = dfs.Ino(d.Uvarint())
	}
	if has&inodeXattrs != 0 {
		in.XattrBytes = d.Uvarint32()
	}
	if has&inodeTarget != 0 {
		in.target = d.String(dfs.PathMax)
	}
	if has&inodeWriter != 0 {
		in.writer = writer{dfs.SessionID(d.Uvarint()), d.Uvarint()}
	}
	if has&inodeArea != 0 {
		in.Area = dfs.Ino(d.Uvarint())
	}
	if has&inodeLastIn != 0 {
		in.lastIn = d.Uvarint()
	}
	if has&inodeTrashed != 0 {
		in.trashed = dfs.Ino(d.Uvarint())
	}
	in.expired, in.held, in.hides = has&inodeExpired != 0, has&inodeHeld != 0, has&inodeHides != 0
	if in.IsFile() {
		in.Written = in.Change
	}
	if has&inodeWritten != 0 {
		since := d.Uvarint()
		if since == 0 || since >= in.Written {
			d.Fail(fmt.Errorf("%d changes since the last write", since))
		}
		in.Written -= since
	}
	if has&inodeDescent != 0 {
		in.descent = descent{dfs.Ino(d.Uvarint()), dfs.Ino(d.Uvarint())}
	}
	if has&inodeObject != 0 {
		in.s3.read(&d)
		in.Flags |= in.s3.flags()
	}
	return in, d.Done()
}

func decodeLayout(d *decoder) dfs.Layout {
	v := d.Uvarint()
	if v > 1<<16-1 {
		d.Fail(fmt.Errorf("layout %#x", v))
	}
	return dfs.Layout(v)
}

// dentry is one entry of a folder.
type dentry struct {
	name string
	ino  dfs.Ino
	mode uint32 // type bits
	slot uint8
}

func encodeDentries(b []byte, list []dentry) []byte {
	b = append(b, rowVersion)
	for i := range list {
		e := &list[i]
		b = append(b, e.slot, byte(e.mode>>12))
		b = binary.AppendUvarint(b, uint64(e.ino))
		b = appendString(b, e.name)
	}
	return b
}

func decodeDentries(b []byte) ([]dentry, error) {
	d := decodeKept("dentry", b)
	list := make([]dentry, 0, 1)
	for first := true; first || len(d.Left) > 0; first = false {
		e := dentry{slot: d.Byte(), mode: uint32(d.Byte()) << 12}
		e.ino = dfs.Ino(d.Uvarint())
		e.name = d.String(dfs.NameMax)
		switch {
		case d.Err != nil:
		case e.mode&^dfs.TypeMask != 0 || e.ino == 0 || e.name == "":
			d.Fail(errors.New("impossible entry"))
		case len(list) > 0 && list[len(list)-1].slot >= e.slot:
			d.Fail(errors.New("slots are not in order"))
		}
		if d.Err != nil {
			break
		}
		list = append(list, e)
	}
	return list, d.Done()
}

func encodeExtent(b []byte, e dfs.Extent) []byte {
	b = append(b, rowVersion)
	b = binary.AppendUvarint(b, uint64(e.Len))
	b = binary.BigEndian.AppendUint64(b, uint64(e.Chunk))
	b = binary.AppendUvarint(b, uint64(e.Record))
	b = binary.AppendUvarint(b, uint64(e.RecordLen))
	return binary.AppendUvarint(b, uint64(e.Start))
}

func decodeExtent(off uint64, b []byte) (dfs.Extent, error) {
	d := decodeKept("extent", b)
	e := dfs.Extent{
		Off: off, Len: d.Uvarint32(), Chunk: dfs.ChunkID(d.Fixed64()),
		Record: d.Uvarint32(), RecordLen: d.Uvarint32(), Start: d.Uvarint32(),
	}
	if d.Err == nil && (e.Len == 0 || e.End() < e.Off || uint64(e.Start)+uint64(e.Len) > uint64(e.RecordLen) && !IsSeries(e)) {
		d.Fail(errors.New("impossible extent"))
	}
	return e, d.Done()
}

// chunk is the row of a chunk.
type chunk struct {
	owner     dfs.SessionID
	present   uint32    // bit i: position i had the fragment, at epoch
	epoch     dfs.Epoch // of the map when present was determined
	committed uint32
	live      uint64
	sealed    bool
	shared    bool // several extents may name the same bytes

	liveBefore uint64 // live, when the row was read

	dirty     bool
	isNew     bool   // it has no row yet
	droppable bool   // has its row of kindDroppable
	unsealed  bool   // has its row of kindUnsealed
	before    uint32 // committed, when the row was read
}

func (c *chunk) encode(b []byte) []byte {
	var flags byte
	if c.sealed {
		flags = 1
	}
	if c.shared {
		flags |= 2
	}
	b = append(b, rowVersion, flags)
	b = binary.AppendUvarint(b, uint64(c.owner))
	b = binary.AppendUvarint(b, uint64(c.present))
	b = binary.AppendUvarint(b, uint64(c.epoch))
	b = binary.AppendUvarint(b, uint64(c.committed))
	return binary.AppendUvarint(b, c.live)
}

func decodeChunk(b []byte) (*chunk, error) {
	d := decode("chunk", b)
	flags := d.Byte()
	if flags > 3 {
		d.Fail(fmt.Errorf("unknown flags %#x", flags))
	}
	c := &chunk{
		sealed: flags&1 != 0, shared: flags&2 != 0, owner: dfs.SessionID(d.Uvarint()), present: d.Uvarint32(),
		epoch: dfs.Epoch(d.Uvarint()), committed: d.Uvarint32(), live: d.Uvarint(),
	}
	c.before, c.liveBefore = c.committed, c.live
	c.droppable = c.sealed && c.live == 0
	c.unsealed = !c.sealed
	return c, d.Done()
}

// encodeSession makes the row of a session, with what never changes.
func encodeSession(b []byte, s *Session) []byte {
	b = append(b, rowVersion)
	b = binary.AppendUvarint(b, s.Nonce)
	b = appendString(b, s.Host)
	b = appendString(b, s.Mountpoint)
	b = appendString(b, s.Version)
	return appendTime(b, s.Opened)
}

func decodeSession(id dfs.SessionID, b []byte) (*Session, error) {
	d := decode("session", b)
	s := &Session{
		ID: id, Nonce: d.Uvarint(), Host: d.String(hostMax), Mountpoint: d.String(hostMax), Version: d.String(hostMax), Opened: d.Time(),
	}
	return s, d.Done()
}

// counts is what commands add to the counters.
type counts struct {
	files, orphans, records, bytes int64 // inodes, inodes without a name, chunk records, bytes in extents
	old                            int64 // bytes in old extents outside all areas. Rows have it at their end
}

func (c *counts) add(d counts) {
	c.files += d.files
	c.orphans += d.orphans
	c.records += d.records
	c.bytes += d.bytes
	c.old += d.old
}

func (c *counts) append(b []byte) []byte {
	b = binary.AppendVarint(b, c.files)
	b = binary.AppendVarint(b, c.orphans)
	b = binary.AppendVarint(b, c.records)
	return binary.AppendVarint(b, c.bytes)
}

func (c *counts) read(d *decoder) {
	*c = counts{files: d.Varint(), orphans: d.Varint(), records: d.Varint(), bytes: d.Varint()}
}

// tally is what the commands of a session change, and all that they need to know of it. Each session has a row of
// its own, so that not every command writes the global counters.
type tally struct {
	acked uint64 // the session has got every answer below this sequence
	last  uint64 // highest sequence that was carried out
	counts
	inodes []Range // granted inode numbers, the latest last
	chunks []Range // granted chunk sequence numbers without a record

	restrict dfs.Restrictions
	intents  bool   // only its chunks may know of some synced bytes
	void     uint64 // see Session.Void
	phase    Phase
	area     dfs.Ino
}

// Bits of a tally's flags.
const (
	tallyIntents = 1 << iota
	tallyVoid    // a term follows
	tallyArea    // an inode follows
	tallyOld     // counts.old follows
	tallyPhase   // a phase follows
)

func (t *tally) encode(b []byte) []byte {
	b = append(b, rowVersion)
	b = binary.AppendUvarint(b, t.acked)
	b = binary.AppendUvarint(b, t.last)
	b = t.counts.append(b)
	b = appendRanges(b, t.inodes)
	b = appendRanges(b, t.chunks)
	var flags byte
	if t.intents {
		flags |= tallyIntents
	}
	if t.void != 0 {
		flags |= tallyVoid
	}
	if t.area != 0 {
		flags |= tallyArea
	}
	if t.old != 0 {
		flags |= tallyOld
	}
	if t.phase != 0 {
		flags |= tallyPhase
	}
	if t.restrict != 0 || flags != 0 {
		b = binary.AppendUvarint(b, uint64(t.restrict))
	}
	if flags != 0 {
		b = append(b, flags)
	}
	if t.void != 0 {
		b = binary.AppendUvarint(b, t.void)
	}
	if t.area != 0 {
		b = binary.AppendUvarint(b, uint64(t.area))
	}
	if t.old != 0 {
		b = binary.AppendVarint(b, t.old)
	}
	if t.phase != 0 {
		b = binary.AppendUvarint(b, uint64(t.phase))
	}
	return b
}

func decodeTally(b []byte) (*tally, error) {
	d := decode("tally", b)
	t := &tally{acked: d.Uvarint(), last: d.Uvarint()}
	t.counts.read(&d)
	t.inodes = readRanges(&d)
	t.chunks = readRanges(&d)
	if len(d.Left) > 0 {
		t.restrict = dfs.Restrictions(d.Uvarint32())
	}
	if len(d.Left) > 0 {
		flags := d.Byte()
		if flags == 0 || flags&^(tallyIntents|tallyVoid|tallyArea|tallyOld|tallyPhase) != 0 {
			d.Fail(errors.New("unknown flag"))
		}
		t.intents = flags&tallyIntents != 0
		if flags&tallyVoid != 0 {
			t.void = d.Uvarint()
		}
		if flags&tallyArea != 0 {
			t.area = dfs.Ino(d.Uvarint())
		}
		if flags&tallyOld != 0 {
			t.old = d.Varint()
		}
		if flags&tallyPhase != 0 {
			t.phase = Phase(d.Uvarint())
		}
	}
	return t, d.Done()
}

// counters is the one row of kindCounters.
type counters struct {
	nextIno, nextChunk, nextSession, sessions uint64
	counts
}

func (c *counters) encode(b []byte) []byte {
	b = append(b, rowVersion)
	for _, v := range [...]uint64{c.nextIno, c.nextChunk, c.nextSession, c.sessions} {
		b = binary.AppendUvarint(b, v)
	}
	if b = c.counts.append(b); c.old != 0 {
		b = binary.AppendVarint(b, c.old)
	}
	return b
}

func decodeCounters(b []byte) (counters, error) {
	d := decode("counters", b)
	c := counters{nextIno: d.Uvarint(), nextChunk: d.Uvarint(), nextSession: d.Uvarint(), sessions: d.Uvarint()}
	if c.counts.read(&d); len(d.Left) > 0 {
		if c.old = d.Varint(); c.old == 0 {
			d.Fail(errors.New("a zero at the end"))
		}
	}
	return c, d.Done()
}

// cluster is the one row of kindCluster.
type cluster struct {
	id      dfs.ClusterID
	buckets uint32
	epoch   dfs.Epoch
	level   uint32 // level of the state, see Level
	program string // version that raised it
}

// levelVersion is the version of the cluster's row since level 2. Every later version begins with the level and the
// program too.
const levelVersion = 2

func (c *cluster) encode(b []byte) []byte {
	if c.level > 1 {
		b = append(b, levelVersion)
		b = binary.AppendUvarint(b, uint64(c.level))
		b = appendString(b, c.program)
	} else {
		b = append(b, rowVersion)
	}
	b = binary.BigEndian.AppendUint64(b, uint64(c.id))
	b = binary.AppendUvarint(b, uint64(c.buckets))
	return binary.AppendUvarint(b, uint64(c.epoch))
}

// clusterLevel reads the beginning of the cluster's row, and returns the rest.
func clusterLevel(b []byte) (level uint32, program string, rest decoder) {
	if len(b) == 0 || b[0] != levelVersion {
		return 1, "", decode("cluster", b)
	}
	d := decoder{Left: b[1:], What: "cluster"}
	if level, program = d.Uvarint32(), d.String(hostMax); d.Err == nil && level < 2 {
		d.Fail(fmt.Errorf("level %d", level))
	}
	return level, program, d
}

func decodeCluster(b []byte) (cluster, error) {
	var c cluster
	var d decoder
	c.level, c.program, d = clusterLevel(b)
	if d.Err == nil && c.level > Level {
		return cluster{}, &NewerError{Level: c.level, Program: c.program, Knows: Level}
	}
	c.id, c.buckets, c.epoch = dfs.ClusterID(d.Fixed64()), d.Uvarint32(), dfs.Epoch(d.Uvarint())
	if d.Err == nil && (c.buckets == 0 || c.buckets > bucketsMax) {
		d.Fail(fmt.Errorf("%d buckets", c.buckets))
	}
	return c, d.Done()
}

func encodeServer(b []byte, s *dfs.Server) []byte {
	b = append(b, rowVersion)
	for _, v := range [...]string{s.Name, s.Addr, s.Host, s.Zone} {
		b = appendString(b, v)
	}
	b = binary.AppendUvarint(b, uint64(s.Weight))
	b = append(b, byte(s.State))
	if serverLevel(s) == 1 {
		return b
	}
	var flags byte
	if s.Leaving {
		flags |= serverLeaving
	}
	if s.Weighted {
		flags |= serverWeighted
	}
	if s.Told != 0 {
		flags |= serverSize
	}
	b = binary.AppendVarint(append(b, flags), s.Until)
	if s.Told != 0 {
		b = binary.AppendUvarint(b, uint64(s.Told))
	}
	return b
}

// Flags of the row of a server.
const (
	serverLeaving = 1 << iota
	serverWeighted
	serverSize // the size that it reported follows
)

// serverLevel returns the level that a server's row needs.
func serverLevel(s *dfs.Server) uint32 {
	switch {
	case s.Told != 0:
		return 4
	case s.Leaving || s.Weighted || s.Until != 0:
		return 2
	}
	return 1
}

func decodeServer(id dfs.NodeID, b []byte) (dfs.Server, error) {
	d := decode("server", b)
	s := dfs.Server{
		ID: id, Name: d.String(hostMax), Addr: d.String(hostMax), Host: d.String(hostMax), Zone: d.String(hostMax),
		Weight: d.Uvarint32(), State: dfs.ServerState(d.Byte()),
	}
	if len(d.Left) > 0 {
		flags := d.Byte()
		if flags&^(serverLeaving|serverWeighted|serverSize) != 0 {
			d.Fail(fmt.Errorf("unknown flags %#x", flags))
		}
		s.Leaving, s.Weighted, s.Until = flags&serverLeaving != 0, flags&serverWeighted != 0, d.Varint()
		if flags&serverSize != 0 {
			s.Told = d.Uvarint32()
		}
	}
	return s, d.Done()
}

// position is one server of a placement group's home.
type position struct {
	server dfs.NodeID
	since  dfs.Epoch // fragments found before this epoch are on another server
}

func encodeHome(b []byte, home []position) []byte {
	b = append(b, rowVersion)
	b = binary.AppendUvarint(b, uint64(len(home)))
	for _, p := range home {
		b = binary.BigEndian.AppendUint64(b, uint64(p.server))
		b = binary.AppendUvarint(b, uint64(p.since))
	}
	return b
}

func decodeHome(b []byte) ([]position, error) {
	d := decode("home", b)
	n := d.Count(9)
	home := make([]position, 0, n)
	for range n {
		home = append(home, position{server: dfs.NodeID(d.Fixed64()), since: dfs.Epoch(d.Uvarint())})
	}
	return home, d.Done()
}

func encodeNumber(b []byte, v uint64) []byte {
	return binary.AppendUvarint(append(b, rowVersion), v)
}

func decodeNumber(what string, b []byte) (uint64, error) {
	d := decode(what, b)
	v := d.Uvarint()
	return v, d.Done()
}

func encodeMaster(b []byte, m Master) []byte {
	return appendString(appendString(append(b, rowVersion), m.Name), m.Addr)
}

func decodeMaster(id dfs.NodeID, b []byte) (Master, error) {
	d := decode("master", b)
	m := Master{ID: id, Name: d.String(hostMax), Addr: d.String(hostMax)}
	return m, d.Done()
}

const (
	replyExisted = 1 << iota
	replyStaleMap
	replyMore
	replyAttr
	replyIDs   // Session, Inodes, Chunks
	replyLists // Orphaned, Skipped, Reaped, Dropped
	replyEpoch
	replyToken
	replyCopied
	replyEnd
)

func encodeReply(b []byte, r *Reply) []byte {
	var has uint64
	set := func(bit uint64, yes bool) {
		if yes {
			has |= bit
		}
	}
	set(replyExisted, r.Existed)
	set(replyStaleMap, r.StaleMap)
	set(replyMore, r.More)
	set(replyAttr, r.Attr != nil)
	set(replyIDs, r.Session != 0 || r.Inodes != Range{} || r.Chunks != Range{})
	set(replyLists, len(r.Orphaned)+len(r.Skipped)+len(r.Reaped)+len(r.Dropped) != 0)
	set(replyEpoch, r.Epoch != 0)
	set(replyToken, r.Token != 0)
	set(replyCopied, r.Copied != 0)

	b = append(b, rowVersion)
	b = binary.AppendUvarint(b, has)
	b = binary.AppendUvarint(b, uint64(r.Errno))
	if has&replyIDs != 0 {
		b = binary.AppendUvarint(b, uint64(r.Session))
		b = appendRanges(b, []Range{r.Inodes, r.Chunks})
	}
	if has&replyLists != 0 {
		for _, list := range [...][]dfs.Ino{r.Orphaned, r.Skipped, r.Reaped} {
			b = binary.AppendUvarint(b, uint64(len(list)))
			for _, ino := range list {
				b = binary.AppendUvarint(b, uint64(ino))
			}
		}
		b = binary.AppendUvarint(b, uint64(len(r.Dropped)))
		for _, id := range r.Dropped {
			b = binary.BigEndian.AppendUint64(b, uint64(id))
		}
	}
	if has&replyEpoch != 0 {
		b = binary.AppendUvarint(b, uint64(r.Epoch))
	}
	if has&replyToken != 0 {
		b = binary.AppendUvarint(b, r.Token)
	}
	if has&replyCopied != 0 {
		b = binary.AppendUvarint(b, r.Copied)
	}
	if has&replyAttr != 0 {
		b = binary.AppendUvarint(b, uint64(r.Attr.Ino))
		in := inode{Attr: *r.Attr}
		b = in.encode(b)
	}
	return b
}

func decodeReply(b []byte) (Reply, error) {
	d := decode("reply", b)
	var r Reply
	has := d.Uvarint()
	if has >= replyEnd {
		d.Fail(fmt.Errorf("unknown parts %#x", has))
	}
	r.Existed = has&replyExisted != 0
	r.StaleMap = has&replyStaleMap != 0
	r.More = has&replyMore != 0
	r.Errno = dfs.Errno(d.Uvarint32())
	if has&replyIDs != 0 {
		r.Session = dfs.SessionID(d.Uvarint())
		if list := readRanges(&d); len(list) == 2 {
			r.Inodes, r.Chunks = list[0], list[1]
		} else {
			d.Fail(errors.New("impossible ranges"))
		}
	}
	if has&replyLists != 0 {
		for _, list := range [...]*[]dfs.Ino{&r.Orphaned, &r.Skipped, &r.Reaped} {
			for range d.Count(1) {
				*list = append(*list, dfs.Ino(d.Uvarint()))
			}
		}
		for range d.Count(8) {
			r.Dropped = append(r.Dropped, dfs.ChunkID(d.Fixed64()))
		}
	}
	if has&replyEpoch != 0 {
		r.Epoch = dfs.Epoch(d.Uvarint())
	}
	if has&replyToken != 0 {
		r.Token = d.Uvarint()
	}
	if has&replyCopied != 0 {
		r.Copied = d.Uvarint()
	}
	if has&replyAttr != 0 && d.Err == nil {
		ino := dfs.Ino(d.Uvarint())
		if d.Err == nil {
			in, err := decodeInode(ino, d.Left)
			if err != nil {
				return r, err
			}
			r.Attr = &in.Attr
			d.Left = nil
		}
	}
	return r, d.Done()
}

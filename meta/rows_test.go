package meta_test

import (
	"bytes"
	"encoding/binary"
	"reflect"
	"strings"
	"testing"

	"dfs"
	. "dfs/meta"
	"dfs/meta/row"
)

// decoders are all rows: each decodes, and encodes again what it got.
var decoders = map[string]func(b []byte) ([]byte, error){
	"inode": func(b []byte) ([]byte, error) {
		in, err := row.DecodeInode(5, b)
		if err != nil {
			return nil, err
		}
		return in.Encode(nil), nil
	},
	"dentry": func(b []byte) ([]byte, error) {
		list, err := row.DecodeDentries(b)
		return row.EncodeDentries(nil, list), err
	},
	"extent": func(b []byte) ([]byte, error) {
		e, err := row.DecodeExtent(100, b)
		return row.EncodeExtent(nil, e), err
	},
	"chunk": func(b []byte) ([]byte, error) {
		c, err := row.DecodeChunk(b)
		if err != nil {
			return nil, err
		}
		return c.Encode(nil), nil
	},
	"session": func(b []byte) ([]byte, error) {
		s, err := row.DecodeSession(3, b)
		if err != nil {
			return nil, err
		}
		return row.EncodeSession(nil, s), nil
	},
	"tally": func(b []byte) ([]byte, error) {
		v, err := row.DecodeTally(b)
		if err != nil {
			return nil, err
		}
		return v.Encode(nil), nil
	},
	"counters": func(b []byte) ([]byte, error) {
		v, err := row.DecodeCounters(b)
		return v.Encode(nil), err
	},
	"cluster": func(b []byte) ([]byte, error) {
		v, err := row.DecodeCluster(b)
		return v.Encode(nil), err
	},
	"server": func(b []byte) ([]byte, error) {
		v, err := row.DecodeServer(3, b)
		return row.EncodeServer(nil, &v), err
	},
	"home": func(b []byte) ([]byte, error) {
		v, err := row.DecodeHome(b)
		return row.EncodeHome(nil, v), err
	},
	"number": func(b []byte) ([]byte, error) {
		v, err := row.DecodeNumber("nonce", b)
		return row.EncodeNumber(nil, v), err
	},
	"job": func(b []byte) ([]byte, error) {
		j, err := row.DecodeJob(3, b)
		return j.Encode(nil), err
	},
	"entry": func(b []byte) ([]byte, error) {
		e, err := row.DecodeEntry(row.Key2(row.KindEntry, 1, 2), b)
		return append(binary.AppendUvarint([]byte{row.Version}, e.Revision), e.Value...), err
	},
	"master": func(b []byte) ([]byte, error) {
		v, err := row.DecodeMaster(3, b)
		return row.EncodeMaster(nil, v), err
	},
	"xattr": func(b []byte) ([]byte, error) {
		v, err := row.DecodeXattr(b)
		return append([]byte{row.Version}, v...), err
	},
	"locks": func(b []byte) ([]byte, error) {
		ls, err := row.DecodeLocks(b)
		return row.EncodeLocks(nil, ls), err
	},
	"reply": func(b []byte) ([]byte, error) {
		r, err := row.DecodeReply(b)
		return row.EncodeReply(nil, &r), err
	},
}

func samples() map[string][][]byte {
	t := dfs.Time{Sec: -5, Nsec: 999_999_999}
	full := row.Inode{
		Attr: dfs.Attr{Ino: 5, Mode: dfs.TypeLink | 0o777, Nlink: 1, UID: 1, GID: 1<<32 - 1, Rdev: 3, Layout: dfs.DefaultLayout, Size: 4,
			Alloc: 1 << 60, Atime: t, Mtime: dfs.Time{Sec: 1}, Ctime: dfs.Time{Sec: 1 << 40}, Btime: dfs.Time{Nsec: 1}, Change: 9, Flags: 1, XattrBytes: 12},
		Parent: 1, Body: 77, Target: "link", Writer: row.Writer{Session: 3, Seq: 1 << 40},
	}
	s := Session{Nonce: 1 << 63, Host: "h", Mountpoint: "/m", Version: "v", Opened: t}
	reply := Reply{Errno: dfs.ENOENT, Attr: &full.Attr, Existed: true, StaleMap: true, Session: 3, Inodes: Range{From: 1, To: 2}, Chunks: Range{From: 3, To: 4},
		Orphaned: []dfs.Ino{1, 2}, Skipped: []dfs.Ino{3}, Reaped: []dfs.Ino{4}, More: true, Dropped: []dfs.ChunkID{testChunk(4)}, Epoch: 7, Token: 8, Copied: 1 << 40}
	return map[string][][]byte{
		"inode":   {full.Encode(nil), (&row.Inode{Attr: dfs.Attr{Mode: dfs.TypeFile}}).Encode(nil)},
		"dentry":  {row.EncodeDentries(nil, []row.Dentry{{Name: "a", Ino: 1, Mode: dfs.TypeDir, Slot: 0}, {Name: strings.Repeat("n", 255), Ino: 1 << 50, Mode: dfs.TypeSocket, Slot: 255}})},
		"extent":  {row.EncodeExtent(nil, dfs.Extent{Off: 100, Len: 10, Chunk: testChunk(1), Record: 4096, RecordLen: 20, Start: 10})},
		"chunk":   {(&row.ChunkState{Owner: 3, Present: 7, Epoch: 2, Committed: 8192, Live: 1 << 40, Sealed: true}).Encode(nil)},
		"session": {row.EncodeSession(nil, &s)},
		"tally": {
			(&row.Tally{Acked: 1, Last: 2, Counts: row.Counts{Files: -1, Orphans: 2, Records: -3, Bytes: 1 << 50, Old: 0}, Inodes: []Range{{From: 1, To: 5}, {From: 9, To: 10}}, Chunks: []Range{{From: 1, To: 1 << 48}}, Restrict: 0, Intents: false, Void: 0, Phase: 0, Area: 0}).Encode(nil),
			(&row.Tally{Acked: 1, Last: 2, Counts: row.Counts{Files: -1, Orphans: 2, Records: -3, Bytes: 1 << 50, Old: 0}, Inodes: nil, Chunks: nil, Restrict: dfs.ReadOnly | dfs.SquashRoot, Intents: false, Void: 0, Phase: 0, Area: 0}).Encode(nil),
			(&row.Tally{Acked: 1, Last: 2, Counts: row.Counts{}, Inodes: nil, Chunks: nil, Restrict: 0, Intents: true, Void: 0, Phase: 0, Area: 0}).Encode(nil),
			(&row.Tally{Acked: 1, Last: 2, Counts: row.Counts{}, Inodes: nil, Chunks: nil, Restrict: 0, Intents: false, Void: 1 << 60, Phase: 0, Area: 0}).Encode(nil),
			(&row.Tally{Acked: 1, Last: 2, Counts: row.Counts{}, Inodes: nil, Chunks: nil, Restrict: dfs.ReadOnly, Intents: true, Void: 7, Phase: 0, Area: 0}).Encode(nil),
			(&row.Tally{Acked: 1, Last: 2, Counts: row.Counts{}, Inodes: nil, Chunks: nil, Restrict: 0, Intents: false, Void: 0, Phase: 0, Area: 1 << 40}).Encode(nil),
			(&row.Tally{Phase: 3}).Encode(nil),
		},
		"counters": {(&row.Counters{NextIno: 1, NextChunk: 2, NextSession: 3, Sessions: 4, Counts: row.Counts{Files: -1, Orphans: 2, Records: -3, Bytes: 1 << 50, Old: 0}}).Encode(nil)},
		"cluster":  {(&row.Cluster{ID: 7, Buckets: 1024, Epoch: 3}).Encode(nil), (&row.Cluster{ID: 7, Buckets: 1024, Epoch: 3, Level: 2, Program: "p"}).Encode(nil)},
		"server": {row.EncodeServer(nil, &dfs.Server{ID: 3, Name: "n", Addr: "a:1", Host: "h", Zone: "z", Weight: 9, State: dfs.ServerDrain}),
			row.EncodeServer(nil, &dfs.Server{ID: 3, Name: "n", Addr: "a:1", Weight: 9, State: dfs.ServerUp, Weighted: true, Until: 1 << 40}),
			row.EncodeServer(nil, &dfs.Server{ID: 3, Name: "n", Addr: "a:1", Weight: 9, State: dfs.ServerUp, Told: 1 << 20})},
		"home":   {row.EncodeHome(nil, []row.Position{{Server: 1, Since: 2}, {Server: 0, Since: 0}, {Server: 1 << 63, Since: 9}})},
		"number": {row.EncodeNumber(nil, 1<<63)},
		"master": {row.EncodeMaster(nil, Master{Name: "m", Addr: "a:1"})},
		"job": {
			(&Job{Revision: 1, Kind: JobConvert, State: JobRuns, Ino: 1 << 48, Path: "/a"}).Encode(nil),
			(&Job{Revision: 1 << 40, Kind: JobConvert, State: JobFailed, Ino: 9, Layout: dfs.DefaultLayout, Started: t, Ended: t, Counted: true,
				Total: 1 << 50, Bytes: 1, Left: 2, Folders: 3, Files: 4, Changed: 5, Skipped: 6, Places: []Place{{Ino: 1, Cookie: 1 << 62}, {Ino: 2, Cookie: 0}}, Error: "e"}).Encode(nil),
		},
		"xattr": {{row.Version}, append([]byte{row.Version}, "value"...)},
		"locks": {row.EncodeLocks(nil, dfs.Locks{
			{Kind: dfs.LockBytes, Type: dfs.LockShared, Owner: 1 << 63, File: 3, Start: 1, End: dfs.LockEnd, PID: 77, Mount: true},
			{Kind: dfs.LockName, Type: dfs.LockAlone, Owner: 1, End: dfs.LockEnd, Token: 9, Name: "n"},
		})},
		"reply": {row.EncodeReply(nil, &reply), row.EncodeReply(nil, &Reply{})},
	}
}

func TestRowsSurviveTheirCodec(t *testing.T) {
	for name, list := range samples() {
		for _, b := range list {
			again, err := decoders[name](b)
			if err != nil || !bytes.Equal(again, b) {
				t.Errorf("%s: %x became %x, %v", name, b, again, err)
			}
			for i := range b {
				if again, err := decoders[name](b[:i]); err == nil && bytes.Equal(again, b) {
					t.Errorf("%s: cut at %d is read as the whole", name, i)
				}
			}
		}
	}
}

func TestReplySurvivesItsCodec(t *testing.T) {
	want := Reply{Errno: dfs.EEXIST, Attr: &dfs.Attr{Ino: 9, Mode: dfs.TypeFile | 0o644, Nlink: 2, Size: 10, Mtime: dfs.Time{Sec: 4}},
		Existed: true, Orphaned: []dfs.Ino{3}, Dropped: []dfs.ChunkID{testChunk(1)}, Inodes: Range{From: 4, To: 9}, Epoch: 3}
	got, err := row.DecodeReply(row.EncodeReply(nil, &want))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, %v, want %+v", got, err, want)
	}
}

func TestUnknownRowVersionIsAClearError(t *testing.T) {
	for name, list := range samples() {
		b := bytes.Clone(list[0])
		b[0] = 9
		_, err := decoders[name](b)
		if err == nil || !strings.Contains(err.Error(), "format version 9") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// FuzzRows: no bytes make a decoder panic, and what it accepts has one meaning.
func FuzzRows(f *testing.F) {
	for name, list := range samples() {
		for _, b := range list {
			f.Add(name, b)
		}
	}
	f.Fuzz(func(t *testing.T, name string, b []byte) {
		decode := decoders[name]
		if decode == nil {
			return
		}
		first, err := decode(b)
		if err != nil {
			return
		}
		second, err := decode(first)
		if err != nil || !bytes.Equal(first, second) {
			t.Fatalf("%s: %x was read, written as %x, read, and written as %x (%v)", name, b, first, second, err)
		}
	})
}

func TestKeysKeepTheOrderOfNumbers(t *testing.T) {
	for _, pair := range [][2][]byte{
		{row.Key1(row.KindInode, 1), row.Key1(row.KindInode, 256)},
		{row.Key1(row.KindInode, 1<<64-1), row.After(row.KindInode, 1<<64-1)},
		{row.Key2(row.KindExtent, 1, 1<<64-1), row.After(row.KindExtent, 1)},
		{row.After(row.KindExtent, 1), row.Key2(row.KindExtent, 2, 1)},
		{row.XattrKey(7, "user.\xff\xff"), row.After(row.KindXattr, 7)},
	} {
		if bytes.Compare(pair[0], pair[1]) >= 0 {
			t.Errorf("%x is not before %x", pair[0], pair[1])
		}
	}
	if row.Number(row.Key2(row.KindReply, 3, 4), 1) != 4 || row.Number(row.Key2(row.KindReply, 3, 4), 0) != 3 {
		t.Error("numbers do not come out of a key as they went in")
	}
}

// TestNameHashIsFixed: the hash is part of the disk format.
func TestNameHashIsFixed(t *testing.T) {
	for name, want := range map[string]uint64{"a": 0x654bc089650dde, "Makefile": 0x3b7683a54982e0} {
		if got := row.HashName(name); got != want {
			t.Errorf("%q: %#x, want %#x", name, got, want)
		}
	}
}

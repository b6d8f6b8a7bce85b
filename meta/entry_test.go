package meta_test

import (
	"testing"

	"dfs"
	. "dfs/meta"
)

func TestEntriesChangeTogetherOrNotAtAll(t *testing.T) {
	b := newBench(t)
	put := func(want dfs.Errno, entries ...Entry) {
		t.Helper()
		if rep := b.apply(Command{Time: b.time(), Op: &PutEntries{entries}}); rep.Errno != want {
			t.Errorf("%v: %v, want %v", entries, rep.Errno, want)
		}
	}
	put(dfs.OK, Entry{Table: 1, Key: 5, Revision: 1, Value: []byte("a")}, Entry{Table: 2, Key: 5, Revision: 1, Value: []byte("b")})
	put(dfs.EAGAIN, Entry{Table: 1, Key: 6, Revision: 1, Value: []byte("new")}, Entry{Table: 1, Key: 5, Revision: 1, Value: []byte("late")})
	put(dfs.EAGAIN, Entry{Table: 1, Key: 5, Revision: 3, Value: []byte("early")})
	put(dfs.EINVAL, Entry{Table: 1, Key: 5, Value: []byte("no revision")})
	put(dfs.EINVAL, Entry{Table: 1, Key: 7, Revision: 1, Value: make([]byte, EntryBytesMax+1)})
	put(dfs.EINVAL, make([]Entry, EntriesMax+1)...)
	put(dfs.OK, Entry{Table: 1, Key: 5, Revision: 2, Value: []byte("c")}, Entry{Table: 1, Key: 9, Revision: 1, Value: []byte("d")}, Entry{Table: 2, Key: 5, Revision: 2})

	v := NewView(b.table)
	list, err := v.Entries(1, 0, 10)
	if err != nil || len(list) != 2 || string(list[0].Value) != "c" || list[0].Revision != 2 || list[1].Key != 9 {
		t.Errorf("table 1 has %v, %v", list, err)
	}
	for table, want := range map[uint32]uint64{1: 9, 2: 0, 3: 0} {
		if last, err := v.LastEntry(table); err != nil || last != want {
			t.Errorf("the last key of table %d is %d, %v; want %d", table, last, err, want)
		}
	}
	if list, err := v.Entries(1, 6, 10); err != nil || len(list) != 1 {
		t.Errorf("from key 6 on: %v, %v", list, err)
	}
	if e, err := v.Entry(2, 5); err != nil || e.Revision != 0 {
		t.Errorf("a removed entry: %v, %v", e, err)
	}
	put(dfs.OK, Entry{Table: 2, Key: 5, Revision: 1, Value: []byte("again")})
}

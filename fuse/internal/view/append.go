package view

import "dfs"

// appends is for files that other mounts append to as well: see fuse/sharedlog.go.
type appends struct {
	end    uint64 // of the last local write, where the kernel has put it
	latest Append
}

// Append is a system call that seems to append, and has sent no bytes yet.
type Append struct {
	Thread uint32
	Begun  bool
	number uint16
}

// BeginAppend notes such a call. It reports whether the kernel was told of bytes behind the last local write.
func (t *Table) BeginAppend(ino dfs.Ino, thread uint32) (outgrown bool) {
	t.edit(ino, func(v *view) {
		v.appends.latest, outgrown = Append{thread, true, v.appends.latest.number + 1}, v.told > v.appends.end
	})
	return outgrown
}

// LatestAppend returns that call, and the same report.
func (t *Table) LatestAppend(ino dfs.Ino) (call Append, outgrown bool) {
	t.edit(ino, func(v *view) { call, outgrown = v.appends.latest, v.told > v.appends.end })
	return call, outgrown
}

// EndAppend notes that a call has returned, perhaps without a write.
func (t *Table) EndAppend(ino dfs.Ino, call Append) {
	t.edit(ino, func(v *view) {
		if v.appends.latest == call {
			v.appends.latest.Begun = false
		}
	})
}

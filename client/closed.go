package client

// This file decides when the change feed may call a file closed: it has changed, its last writer on this client is gone, and the
// leader has all its bytes.

// closing is what an inode knows for that. inode.mu guards it.
type closing struct {
	changed bool   // since the last report
	spoiled bool   // a write was lost, or a writer cut off, since the first of the present writers came
	due     bool   // the last writer is gone, and the report waits for the bytes
	writers int    // Files. One by which an Estate writes is none: its program may have died in the middle of the file
	uid     uint32 // of the last one
}

// counted counts a new File if it can be written, and returns it.
func (f *File) counted() *File {
	in := f.in
	if f.flags&flagAccess == flagRead {
		return f
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	c := &in.closing
	if c.writers++; c.writers == 1 {
		c.changed = in.fs.files.closes.Withdraw(in.ino) || c.due && !c.spoiled
		c.spoiled, c.due = c.spoiled && !in.data.Empty(), false
	}
	return f
}

// writerClosed counts one such File less.
func (in *inode) writerClosed(uid uint32) {
	in.mu.Lock()
	defer in.mu.Unlock()
	c := &in.closing
	if c.writers--; c.writers == 0 {
		c.spoiled = c.spoiled || in.data.ReportedFull != nil // the last user of the inode will discard the bytes
		c.due, c.uid = c.changed || len(in.data.Stores) > 0, uid
		in.reportClosedLocked()
	}
}

// SetUser names the user for the event Closed, if the credentials of the open do not. It comes before any other call.
func (f *File) SetUser(uid uint32) { f.user = uid }

// Abandon is Release for a file whose program may not have finished it. There is no event Closed, unless a Flush has followed the
// last write.
func (f *File) Abandon() {
	if f.flags&flagAccess != flagRead && !f.flushed.Load() && !f.released.Load() {
		f.in.mu.Lock()
		f.in.closing.spoiled = true
		f.in.mu.Unlock()
	}
	f.Release()
}

// noteChanged notes a change other than a write: the file is new, or has got another size or other extents.
func (in *inode) noteChanged() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.closing.changed = true
}

// +checklocks:in.mu
func (in *inode) reportClosedLocked() {
	if c := &in.closing; c.due && in.data.Empty() {
		if c.due = false; !c.spoiled {
			in.fs.files.closes.Add(in.ino, c.uid)
		}
	}
}

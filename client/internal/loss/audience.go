package loss

// Audience counts the open files that have yet to hear of an inode's last lost write. Until all have, the journal keeps the loss
// for the next process. The inode's lock guards it.
type Audience struct {
	writers, waiting int32
	unreported       bool // by any fsync
}

// Open notes an open file.
func (a *Audience) Open(writes bool) {
	if writes {
		a.writers++
	}
}

// Close notes that a writer is closed.
func (a *Audience) Close(heard bool) {
	if a.writers--; !heard {
		a.waiting--
	}
}

// Lost notes a lost write.
func (a *Audience) Lost() { a.waiting, a.unreported = a.writers, true }

// Heard notes that an fsync has reported it.
func (a *Audience) Heard(writes bool) {
	if a.unreported = false; writes {
		a.waiting--
	}
}

// Waits reports whether somebody has yet to hear of it.
func (a *Audience) Waits() bool { return a.unreported || a.waiting > 0 }

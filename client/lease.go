package client

// Silent reports whether the leader has not answered for so long that no lease is valid.
func (fs *FS) Silent() bool {
	if fs.link.Rest.Asleep.Load() {
		return fs.cfg.Clock() > fs.link.BeatAt.Load()+int64(restBeat+restLate)
	}
	return fs.leases.Remaining() == 0
}

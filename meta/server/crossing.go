package server

// crossings tells of the hard links that scheduled snapshots lack.
func (d *diagnosis) crossings() {
	if l := d.s.leading.Load(); l != nil {
		if message := l.history.Incomplete(); message != "" {
			d.say("SNAPSHOT_INCOMPLETE", note, "the leader's log has the names: replace each by a copy", "%s", message)
		}
	}
}

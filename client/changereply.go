package client

import "dfs"

// invalidateOpen drops what open files have cached, because a change had another result than
// expected.
func (fs *FS) invalidateOpen(inos []dfs.Ino) {
	for _, ino := range inos {
		if in := fs.find(ino); in != nil {
			in.mu.Lock()
			in.attr.Change = 0
			in.extents.Reset()
			in.mu.Unlock()
			in.release()
		}
	}
}

// noteOrphans notes inodes that have lost their last name through this session. The leader counts
// them as open, because programs may have them open.
func (fs *FS) noteOrphans(inos []uint64) {
	if len(inos) == 0 {
		return
	}
	fs.files.mu.Lock()
	defer fs.files.mu.Unlock()
	for _, n := range inos {
		ino := dfs.Ino(n)
		if in := fs.files.inodes[ino]; in != nil && in.opens > 0 {
			in.registered = true
		} else {
			fs.files.released[ino] = true
		}
	}
}

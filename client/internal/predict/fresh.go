package predict

import (
	"dfs"
	"dfs/proto/metapb"
)

// freshPasses is how many new inodes go with their folders after another client has recalled one. Then the client checks again
// whether that is still needed.
const freshPasses = 32

// fresh notices that another client looks at each inode right after this one has made it. Folder and inode then go back together,
// which saves a recall and a commit.
type fresh struct {
	folder, ino dfs.Ino // the last inode that programs have made
	followed    bool    // another client has recalled the folder since
	passes      int
}

// note takes over a change.
func (f *fresh) note(m *metapb.Mutation) {
	if f.followed && (FolderOf(m) == f.ino || dfs.Ino(m.GetSetAttr().GetIno()) == f.ino) {
		f.passes = 0 // programs were not done with it
	}
	if c := m.GetCreate(); c != nil {
		f.folder, f.ino, f.followed = dfs.Ino(c.Parent), dfs.Ino(c.Ino), false
	}
}

// recalled notes the recall of a lease, and returns the inode that should go with it; 0: none.
func (f *fresh) recalled(ino dfs.Ino) dfs.Ino {
	switch {
	case ino == f.ino && f.followed:
		f.passes = freshPasses
	case ino == f.folder && !f.followed:
		if f.followed = true; f.passes > 0 {
			f.passes--
			return f.ino
		}
	}
	return 0
}

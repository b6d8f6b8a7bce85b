package server

import (
	"dfs"
	"dfs/meta"
	"dfs/proto/metapb"
)

// keepAppendOnly refuses the commits in which a client that does not know chattr +a replaces data of such a file.
// Newer clients refuse the write itself, and must be able to commit an append again after a takeover.
func (m *mutation) keepAppendOnly() error {
	s := m.l.s
	for i := range m.commands {
		commit, is := m.commands[i].Op.(*meta.Commit)
		if !is {
			continue
		}
		if s.node.Level() < meta.TrustLevel || m.l.leases.Understands(m.session, metapb.Feature_FEATURE_PROTECTIONS) {
			return nil
		}
		err := s.node.LocalRead(func(v meta.View) (err error) {
			for j := 0; err == nil && j < len(commit.Files); j++ {
				err = onlyAppends(v, &commit.Files[j])
			}
			return err
		})
		if errno, failure := verdict(err); failure != nil {
			return s.failure(failure)
		} else if errno != 0 {
			m.commands[i].Op = &meta.Refuse{Errno: dfs.Errno(errno)}
		}
	}
	return nil
}

// onlyAppends fails with EPERM if a commit gives an append-only file other data where it has some.
func onlyAppends(v meta.View, f *meta.FileCommit) error {
	attr, err := v.GetAttr(f.Ino)
	if _, failure := verdict(err); err != nil || f.Move || attr.Flags&dfs.FlagAppendOnly == 0 {
		return failure
	}
	for _, e := range f.Extents {
		for at := e.Off; at < min(e.End(), attr.Size); {
			list, _, err := v.Extents(f.Ino, at, 1)
			if err != nil {
				return err
			}
			if len(list) == 0 || list[0].Off >= e.End() {
				break
			}
			old := list[0]
			if old.Chunk != e.Chunk || old.Record != e.Record || old.Off-uint64(old.Start) != e.Off-uint64(e.Start) {
				return dfs.EPERM
			}
			at = max(old.End(), at+1)
		}
	}
	return nil
}

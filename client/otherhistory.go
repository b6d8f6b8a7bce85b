package client

import (
	"golang.org/x/sync/errgroup"

	"dfs"
	"dfs/client/internal/session"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Masters on old folders give out inode numbers a second time. A program's descriptor or working folder would then become
// somebody else's, so the client ends.

// checkProgress notices that the masters have gone back.
func (fs *FS) checkProgress(r *metapb.HeartbeatReply) error {
	if fs.link.SeesRollback(r) {
		return fs.leaveHistory()
	}
	return nil
}

// checkHistory compares the open files with those of a new session. So it notices that the newest folders have replaced old
// ones. After a restore, it lets the files whose synced changes are lost report that.
func (fs *FS) checkHistory(s *session.Session) error {
	restored := uint64(s.ID)/dfs.RestoreJump != fs.link.ID()/dfs.RestoreJump
	const atOnce = 16
	var all errgroup.Group
	all.SetLimit(atOnce)
	for _, in := range fs.snapshot() {
		all.Go(func() error { return in.checkHistory(s, restored) })
	}
	if all.Wait() != nil || fs.link.IsOfOtherHistory() {
		return fs.leaveHistory()
	}
	return nil
}

func (in *inode) checkHistory(s *session.Session, restored bool) error {
	in.mu.Lock()
	was, known := in.attr, in.cached && !in.ino.IsHidden()
	in.mu.Unlock()
	if !known {
		return nil
	}
	reply, err := session.Ask(in.fs.ctx, in.fs.link, metapb.MetaClient.GetAttr, func(uint64) *metapb.GetAttrRequest {
		return &metapb.GetAttrRequest{Session: uint64(s.ID), Ino: uint64(in.ino)}
	})
	switch now := rpc.AttrFromProto(reply.GetAttr()); {
	case err == nil && now.Btime != was.Btime:
		return session.ErrOtherHistory
	case restored && err == nil && now.Change < was.Change:
		in.loseWrites(dfs.EIO)
		in.mu.Lock()
		defer in.mu.Unlock()
		in.attr.Change = 0 // else the older version would count as a late reply
		in.cacheAttr(&now)
	case restored && rpc.IsVerdict(err):
		in.loseWrites(dfs.EIO)
	}
	return nil
}

func (fs *FS) leaveHistory() error {
	fs.link.LeaveHistory()
	fs.leases.Detach()
	fs.kernel.InvalidateAll()
	loseAllWrites(fs)
	return session.ErrOtherHistory
}

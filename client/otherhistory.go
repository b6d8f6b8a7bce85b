package client

import (
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

var errOtherHistory = fmt.Errorf("the masters' folders were exchanged, so inode numbers name other files now: mount again: %w", dfs.ESTALE)

// checkHistory ends a client whose open files the leader knows with other birth times. Masters on old folders give out inode
// numbers a second time. When the newest folders are back, a program's descriptor would read and write somebody else's file.
func (fs *FS) checkHistory(s *session) error {
	var all errgroup.Group
	all.SetLimit(gatherAtOnce)
	for _, in := range fs.snapshot() {
		in.mu.Lock()
		born, known := in.attr.Btime, in.cached && !in.ino.IsHidden()
		in.mu.Unlock()
		if known {
			all.Go(func() error {
				reply, err := ask(fs.ctx, fs, metapb.MetaClient.GetAttr, func(uint64) *metapb.GetAttrRequest {
					return &metapb.GetAttrRequest{Session: uint64(s.id), Ino: uint64(in.ino)}
				})
				if err == nil && rpc.TimeFromProto(reply.Attr.GetBtime()) != born {
					return errOtherHistory
				}
				return nil // the program's next call meets the same error
			})
		}
	}
	err := all.Wait()
	if err != nil {
		fs.revoked.Store(&errOtherHistory)
		loseAllWrites(fs)
	}
	return err
}

func (fs *FS) isOfOtherHistory() bool { return errors.Is(fs.revocation(), errOtherHistory) }

package client

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/client/internal/session"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Ask passes on a question of the dfs command about an inode, and returns the leader's answer. Both are encoded
// messages of the masters' admin service. The leader first gets what this client has changed. It fails with EACCES if
// the user may not read the inode, and with EOPNOTSUPP if the masters do not know the question.
func (fs *FS) Ask(ctx context.Context, cred dfs.Cred, ino dfs.Ino, question []byte) ([]byte, error) {
	return fs.Order(ctx, cred, ino, 0, question)
}

// Order is FS.Ask for a question that changes a folder. The caller has checked that the user can reach both inodes.
func (fs *FS) Order(ctx context.Context, cred dfs.Cred, ino, folder dfs.Ino, question []byte) ([]byte, error) {
	if err := fs.FlushInode(ctx, ino.Real()); err != nil {
		return nil, err
	}
	if fs.Rules()&dfs.RuleQuotas != 0 && !fs.link.Tight.Load() { // for the use of quotas; but an order that frees space must not wait for it
		brief, cancel := context.WithTimeout(ctx, 5*time.Second) // longer than any backlog
		_ = fs.writeBack(brief, false)                           // a file without its servers must not stop questions about others
		cancel()
	}
	reply, err := session.Ask(ctx, fs.link, metapb.MetaClient.Ask, func(session uint64) *metapb.AskRequest {
		return &metapb.AskRequest{Session: session, Ino: uint64(ino), Cred: rpc.CredToProto(cred), Question: question, Folder: uint64(folder)}
	})
	if status.Code(err) == codes.Unimplemented { // the masters are of an older version
		return nil, dfs.EOPNOTSUPP
	}
	if err != nil {
		return nil, err
	}
	return reply.Answer, nil
}

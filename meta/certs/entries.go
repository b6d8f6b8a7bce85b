package certs

import (
	"cmp"
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/meta"
	"dfs/rpc"
)

// entryOf returns the next revision of an entry.
func entryOf(have meta.Entry, m proto.Message) (meta.Entry, error) {
	b, err := proto.Marshal(m)
	return meta.Entry{Table: have.Table, Key: have.Key, Revision: have.Revision + 1, Value: b}, err
}

// ChangeEntries proposes what fn makes of the newest state, and tries again when another change was faster.
func (l *Leader) ChangeEntries(ctx context.Context, fn func(meta.View) ([]meta.Entry, error)) error {
	s := l.s
	if err := l.term.Need(ctx, meta.LevelOf(&meta.PutEntries{})); err != nil {
		return s.group.Failure(err)
	}
	for range authTries {
		var changes []meta.Entry
		var refused error
		err := s.group.Read(ctx, func(v meta.View) error {
			changes, refused = fn(v)
			return nil
		})
		if err = errors.Join(refused, err); err != nil {
			return cmp.Or(refused, err)
		}
		if len(changes) == 0 {
			return nil
		}
		r, err := s.group.Propose(ctx, &meta.PutEntries{Entries: changes})
		if err != nil {
			return s.group.Failure(err)
		}
		if r.Errno != dfs.EAGAIN {
			return r.Errno.Err()
		}
	}
	return rpc.Unavailable("other changes were faster: try again")
}

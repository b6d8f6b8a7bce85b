package server

import (
	"context"

	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/meta"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

// userAnswerMax bounds an answer, because a mount passes it on as the value of an extended attribute.
const userAnswerMax = dfs.XattrMax

// Ask answers a question of a mount's user about an inode that the user may read.
func (s *Server) Ask(ctx context.Context, req *metapb.AskRequest) (*metapb.AskReply, error) {
	q := &adminpb.Question{}
	if err := proto.Unmarshal(req.Question, q); err != nil {
		return &metapb.AskReply{Errno: uint32(dfs.EINVAL)}, nil
	}
	l, err := s.serving(ctx)
	if err != nil {
		return nil, err
	}
	ino := dfs.Ino(req.Ino)
	if err := l.recallUnsent(ctx, dfs.SessionID(req.Session), ino); err != nil {
		return nil, err
	}
	cred := s.credOf(req.Session, req.Cred)
	answer, err := answerAboutTree(ctx, l, req, cred, q)
	if answer == nil && err == nil {
		answer, err = l.answerTo(ctx, dfs.SessionID(req.Session), cred, ino, q)
	}
	if err != nil {
		errno, err := verdict(err)
		return &metapb.AskReply{Errno: errno}, err
	}
	b, err := proto.Marshal(answer)
	return &metapb.AskReply{Answer: b}, err
}

// answerAboutTree answers the questions of dfs clone, remove, du and jobs. It returns nil for the rest.
func answerAboutTree(ctx context.Context, l *leadership, req *metapb.AskRequest, cred dfs.Cred, q *adminpb.Question) (proto.Message, error) {
	session, ino := dfs.SessionID(req.Session), dfs.Ino(req.Ino)
	switch about := q.About.(type) {
	case *adminpb.Question_TreeJob:
		return l.trees.order(ctx, session, cred, ino, dfs.Ino(req.Folder), about.TreeJob)
	case *adminpb.Question_Usage:
		return l.usages.answer(ctx, l, cred, ino, about.Usage)
	case *adminpb.Question_OwnJobs:
		list, err := l.trees.list(ctx, cred.UID, about.OwnJobs.Id)
		return &adminpb.JobsReply{Jobs: list[max(len(list)-treeJobsAsked, 0):]}, err
	case *adminpb.Question_ControlJob:
		return refusedJob(l.trees.revoke(ctx, session, cred.UID, about.ControlJob))
	}
	return nil, nil
}

// answerTo has a case for each other question.
func (l *leadership) answerTo(ctx context.Context, session dfs.SessionID, cred dfs.Cred, ino dfs.Ino, q *adminpb.Question) (answer proto.Message, err error) {
	if q.GetUntrash() != nil || q.GetTrash() != nil {
		if err := l.leases.AwaitDowngrade(ctx, session, ino.Real()); err != nil {
			return nil, err
		}
	}
	if about := q.GetUntrash(); about != nil {
		return l.untrash(ctx, session, cred, ino, about)
	}
	err = l.s.read(ctx, func(v meta.View) (err error) {
		if err := v.Access(cred, ino, accessMask(0)); err != nil {
			return err
		}
		switch about := q.About.(type) {
		case *adminpb.Question_Where:
			reply, err := where(v, &adminpb.WhereRequest{Ino: uint64(ino), Off: about.Where.Off, Limit: about.Where.Limit})
			if answer = reply; err == nil {
				fitWhere(reply)
			}
			return err
		case *adminpb.Question_Snapshots:
			answer, err = listSnapshots(v, ino, about.Snapshots.After)
		case *adminpb.Question_Trash:
			answer, err = listTrash(v, &cred, ino.Real(), about.Trash.Cookie)
		case *adminpb.Question_Quotas:
			answer, err = quotasFor(v, &cred, ino)
		default:
			err = dfs.EOPNOTSUPP // it is of a later version
		}
		return err
	})
	return answer, err
}

// answerEntries is how many entries with two names fit in an answer.
const answerEntries = 100

// fitWhere leaves out the last extents that do not fit in an answer.
func fitWhere(reply *adminpb.WhereReply) {
	const around = 64 // the other fields, and the tag and length of an extent
	size := around
	for i, e := range reply.Extents {
		if size += proto.Size(e) + around; size > userAnswerMax && i > 0 {
			reply.Extents, reply.More = reply.Extents[:i], true
			return
		}
	}
}

package server

import (
	"context"
	"time"

	"dfs"
	"dfs/internal/protocol/format"
	"dfs/internal/protocol/timeline"
	"dfs/meta"
	"dfs/meta/feed"
	"dfs/meta/store"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// pollTime is how long ReadFeed waits for an event. Clients allow for half a minute.
const pollTime = 20 * time.Second

// ReadFeed returns the next events of a folder or a bucket. It neither grants nor recalls a lease.
func (s *Server) ReadFeed(ctx context.Context, req *metapb.ReadFeedRequest) (*metapb.ReadFeedReply, error) {
	page, err := s.poll(ctx, req)
	if err != nil {
		errno, err := verdict(err)
		return &metapb.ReadFeedReply{Errno: errno}, err
	}
	return &metapb.ReadFeedReply{Events: page.Events, Cursor: page.Next.String(), TimeNanos: page.Nanos}, nil
}

func (s *Server) poll(ctx context.Context, req *metapb.ReadFeedRequest) (feed.Page, error) {
	var from *feed.Cursor
	if req.After != "" {
		cursor, err := feed.ParseCursor(req.After)
		if err != nil {
			return feed.Page{}, err
		}
		from = &cursor
	}
	timeout := time.NewTimer(pollTime)
	defer timeout.Stop()
	var last feed.Query
	var quiet uint64
	for waits := from != nil && !req.NoWait; ; {
		l, q, err := s.feedQuery(ctx, req)
		if err != nil {
			return feed.Page{}, err
		}
		if q.Folder == last.Folder && quiet != 0 { // else the bucket has got another folder
			*from = from.Skip(quiet)
		}
		waiter := l.feedWaiters.Add(q.Folder)
		var page feed.Page
		err = s.failure(s.feedRows(func(rows feed.Rows) error {
			h, err := l.feedHistory(rows.View)
			if err == nil {
				page, err = s.node.Events().Read(ctx, rows, h, q, from)
			}
			return err
		}))
		if page.LacksBacklinks {
			l.mirrors.AddBacklinks(q.Folder)
		}
		if err != nil || len(page.Events) > 0 || !waits {
			waiter.Leave()
			return page, err
		}
		select {
		case <-waiter.Woken:
		case <-timeout.C:
			waits = false
		case <-l.ctx.Done():
			err = s.notReady()
		case <-ctx.Done():
			err = s.failure(ctx.Err())
		}
		if last, from, quiet = q, &page.Next, waiter.Leave(); err != nil {
			return feed.Page{}, err
		}
	}
}

// feedQuery waits for the turn of a read, and finds out who reads which folder. Afterwards the rows have all acknowledged changes.
func (s *Server) feedQuery(ctx context.Context, req *metapb.ReadFeedRequest) (l *leadership, q feed.Query, err error) {
	if l, err = servingReads(ctx, s, req.Session); err != nil {
		return nil, q, err
	}
	q = feed.Query{Folder: dfs.Ino(req.Folder), Cred: s.credOf(req.Session, req.Cred), Within: rpc.Identity(ctx).Area, Keys: req.Bucket != nil, Kinds: req.Kinds}
	if req.Others {
		q.Except = dfs.SessionID(req.Session)
	}
	if q.Within == rpc.NoArea {
		return nil, q, rpc.Unavailable("the session has ended")
	}
	err = s.read(ctx, func(v meta.View) (err error) {
		if s.node.Level() < format.Feed {
			return dfs.EOPNOTSUPP
		}
		if q.Keys {
			q.Folder, q.Cred, err = l.objects.FolderOf(v, req.Session, req.Bucket)
		}
		return err
	})
	return l, q, err
}

func (s *Server) feedRows(fn func(feed.Rows) error) error {
	return s.node.FrozenRows(func(r meta.Reader, at store.Position) error {
		return fn(feed.Rows{View: meta.NewView(r), Index: at.Index, Nanos: at.Time.Time().UnixNano()})
	})
}

func (l *leadership) feedHistory(v meta.View) (feed.History, error) {
	m, err := l.s.group.MapOf(v)
	if err != nil {
		return feed.History{}, err
	}
	return feed.History{Cluster: m.Cluster, Timeline: timeline.Of(l.term), Starts: timeline.ParseStarts(m.Settings[timeline.StartsSetting])}, nil
}

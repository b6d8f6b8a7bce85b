package server

import (
	"bufio"
	"context"
	"io"
	"time"

	"dfs/meta"
	"dfs/meta/backup"
	"dfs/meta/store"
	"dfs/proto/adminpb"
)

// backupPartBytes is how many bytes are sent at a time.
const backupPartBytes = 256 << 10

// writeBackup writes the rows as they are at one moment. The master applies commands meanwhile.
func (s *Server) writeBackup(w io.Writer) (head backup.Head, tail backup.Tail, err error) {
	buffered := bufio.NewWriterSize(w, backupPartBytes)
	err = s.node.FrozenRows(func(r meta.Reader, p store.Position) (err error) {
		head = backup.Head{Index: p.Index, Term: p.Term, Made: time.Now().UTC(), Program: s.cfg.Version}
		tail, err = backup.Write(buffered, head, r)
		return err
	})
	if err == nil {
		err = buffered.Flush()
	}
	return head, tail, err
}

// backupFlush is how long a backup waits for what mounts have changed in memory.
const backupFlush = 2 * time.Second

// Backup sends all metadata, with what programs have changed before the call.
func (s *Server) Backup(_ *adminpb.BackupRequest, out adminpb.Admin_BackupServer) error {
	ctx := out.Context()
	l := s.leading.Load()
	if l == nil {
		return s.notReady()
	}
	brief, cancel := context.WithTimeout(ctx, backupFlush)
	defer cancel()
	if late := l.leases.FlushAll(brief); len(late) > 0 {
		s.logger.Warn("the backup lacks the last changes that these sessions have not synced", "sessions", late)
	}
	if err := s.read(ctx, func(meta.View) error { return nil }); err != nil {
		return err
	}
	_, _, err := s.writeBackup(partWriter{ctx, func(b []byte) error {
		return out.Send(&adminpb.BackupPart{Data: b})
	}})
	return s.failure(err)
}

// partWriter sends what is written, in parts.
type partWriter struct {
	ctx  context.Context
	send func([]byte) error
}

// Write implements io.Writer.
func (p partWriter) Write(b []byte) (int, error) {
	for n := 0; n < len(b); {
		part := append([]byte(nil), b[n:min(len(b), n+backupPartBytes)]...) // gRPC keeps it until it is sent
		if err := p.ctx.Err(); err != nil {
			return n, err
		}
		if err := p.send(part); err != nil {
			return n, err
		}
		n += len(part)
	}
	return len(b), nil
}

package server

import (
	"io"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/internal/disk"
	"dfs/proto/chunkpb"
)

// endlessBackup sends parts, and never the last one.
type endlessBackup struct {
	chunkpb.Chunk_PutBackupServer
	parts int
}

func (e *endlessBackup) Recv() (*chunkpb.PutBackupPart, error) {
	if e.parts++; e.parts > 100 {
		return nil, io.EOF
	}
	data := make([]byte, 1000)
	return &chunkpb.PutBackupPart{Data: data, Crc: dfs.CRC(data)}, nil
}

func TestBackupEndsAtTheFreeRoom(t *testing.T) {
	in := &endlessBackup{}
	if err := receiveBackup(disk.NewMem(), "/backup", in, 10_000); status.Code(err) != codes.ResourceExhausted || in.parts != 11 {
		t.Errorf("after %d parts: %v", in.parts, err)
	}
}

func TestLaterBackupsComeLaterInOrderOfName(t *testing.T) {
	last := ""
	for _, b := range []*chunkpb.BackupInfo{
		{Cluster: 1 << 63, Term: 2, Index: 900, MadeUnix: 9}, {Cluster: 1 << 63, Term: 2, Index: 1000, MadeUnix: 1}, {Cluster: 1 << 63, Term: 10, Index: 1, MadeUnix: 5},
	} {
		name := backupName(b)
		if name <= last {
			t.Errorf("%s is not after %s", name, last)
		}
		last = name
		got, ok := parseBackupName(name)
		if !ok || got.Cluster != b.Cluster || got.Term != b.Term || got.Index != b.Index || got.MadeUnix != b.MadeUnix || got.Name != name {
			t.Errorf("%s: %v", name, got)
		}
	}
	for _, name := range []string{"", "..", "../x.backup", last + ".part", "0-0-0-0.backup", last[1:], "/" + last} {
		if _, ok := parseBackupName(name); ok {
			t.Errorf("%q was taken for a name", name)
		}
	}
}

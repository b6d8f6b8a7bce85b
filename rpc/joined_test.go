package rpc

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"testing"
)

// tape is a connection that returns what was written to it, and counts its calls.
type tape struct {
	net.Conn
	bytes         bytes.Buffer
	reads, writes int
}

func (t *tape) Read(p []byte) (int, error)  { t.reads++; return t.bytes.Read(p) }
func (t *tape) Write(p []byte) (int, error) { t.writes++; return t.bytes.Write(p) }

func TestRecordsOfALargeMessageAreJoined(t *testing.T) {
	const record = recordBytesMax + recordOverhead
	want := make([]byte, 60*record)
	_, _ = rand.NewChaCha8([32]byte{}).Read(want) // it never fails
	conn := &tape{}
	j := &joined{Conn: conn, from: conn, to: conn}
	j.begin(len(want))
	for rest := want; len(rest) > 0; rest = rest[record:] {
		if _, err := j.Write(rest[:record]); err != nil {
			t.Fatal(err)
		}
	}
	if err := j.end(); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, len(want))
	for rest := got; len(rest) > 0; rest = rest[record:] {
		if _, err := io.ReadFull(j, rest[:record]); err != nil {
			t.Fatal(err)
		}
	}
	if !bytes.Equal(got, want) || conn.writes != 2 || conn.reads != 9 {
		t.Errorf("equal: %v, by %d writes and %d reads; want 2 and 9", bytes.Equal(got, want), conn.writes, conn.reads)
	}

	for range 2 {
		if _, err := j.Write([]byte("small")); err != nil {
			t.Fatal(err)
		}
		if n, err := j.Read(got); err != nil || string(got[:n]) != "small" {
			t.Fatalf("read %q, %v", got[:n], err)
		}
	}
	if j.in != nil || j.out != nil {
		t.Errorf("a connection with small messages keeps buffers of %d and %d bytes", cap(j.in), cap(j.out))
	}
}

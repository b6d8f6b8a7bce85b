package rpc

import (
	"errors"
	"io"
	"net"
	"testing"
)

func TestConnectionEndsBeforeItsKeyIsUsedUp(t *testing.T) {
	near, far := net.Pipe()
	defer far.Close()
	wire, ls := &tape{}, newLines("", nil)
	j := &joined{Conn: near, from: wire, to: wire}
	j.carried.Store(wornBytes - 3)
	for _, wantIdle := range []int{1, 0} { // each call carries two bytes
		_, err := j.Write([]byte{1})
		if _, failed := io.ReadFull(j, make([]byte, 1)); err != nil || failed != nil {
			t.Fatal(err, failed)
		}
		ls.idle, ls.open = nil, 1
		if ls.give(&line{conn: &sealed{under: j}}, false); len(ls.idle) != wantIdle || ls.open != wantIdle {
			t.Errorf("%d of %d lines are idle, want %d", len(ls.idle), ls.open, wantIdle)
		}
	}
	j.carried.Store(keyBytes)
	if _, err := j.Write([]byte{1}); !errors.Is(err, errKeyUsedUp) {
		t.Errorf("got %v", err)
	}
}

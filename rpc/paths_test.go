package rpc

import (
	"net"
	"strings"
	"testing"
)

func TestNoRelayMakesAProgramLookLocal(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	p := NewPool(1, nil)
	defer p.Close()
	if _, err := p.DialRelayed(t.Context(), l.Addr().String()); err == nil || !strings.Contains(err.Error(), "same machine") {
		t.Errorf("got %v", err)
	}
}

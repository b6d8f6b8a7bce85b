//go:build !linux

package rpc

import (
	"io"
	"net"
)

func userTimeout(*net.TCPConn) {}

func attentive(conn net.Conn) io.Reader { return conn }

func writeNow(net.Conn, []byte) (n int, ok bool, err error) { return 0, false, nil }

func ownerOf(net.Conn) (owner process, known bool) { return process{}, false }

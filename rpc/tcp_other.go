//go:build !linux

package rpc

import (
	"io"
	"net"
	"time"
)

func userTimeout(*net.TCPConn, time.Duration) {}

func allowSlowReader(net.Conn, time.Duration) {}

func attentive(conn net.Conn) io.Reader { return conn }

func writeNow(net.Conn, []byte) (n int, ok bool, err error) { return 0, false, nil }

func ownerOf(net.Conn) (owner process, known bool) { return process{}, false }

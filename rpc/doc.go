// Package rpc connects the daemons and clients of dfs. It has:
//   - the gRPC options of every server and connection, with a check that both ends belong to the same
//     cluster;
//   - a codec that does not copy large byte fields;
//   - a pool of connections, and beside each one lines for small calls (see frame.go);
//   - Masters, which finds the leader and follows elections;
//   - conversions between the messages on the wire and package dfs.
//
// It keeps verdicts and failures apart. A verdict is a dfs.Errno in a reply, and final. A failure is an
// error, and a request is retried after it if that can help.
//
// Lock order:
//
//	memConn.mu > MemNetwork.mu
//	line.mu > sealed.mu > joined.mu
//	Pool.mu > lines.mu
//
// No other lock is held while one is taken, nor during a call or a dial. line.mu is held while a message
// is written, so that messages do not mix.
package rpc

// Package intake keeps a leader at its best rate when clients ask for more changes than it can make.
//
// A request that its client sends again joins the first copy (Queue.Join). Only so many changes are with Raft at once,
// and the rest wait by session (Queue.Turn). So Raft's own messages, and the reads that heartbeats need, never wait
// behind a long queue. Reads and heartbeats do not pass through this package.
//
// No lock is taken while Queue.mu is held.
package intake

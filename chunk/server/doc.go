// Package server makes a chunk store reachable. It serves appends, which it passes along a chain of
// servers, and also reads and seals. As a member of the cluster it joins, follows the cluster map, takes
// part in gossip, repairs its fragments, and deletes chunks that the leader does not need. It starts
// without masters, and serves its chunks while no master answers.
//
// A Server owns all goroutines that it starts. Close ends them in reverse order.
//
// No lock is held while another one is taken, nor during I/O, with two exceptions. stream.sendMu is held
// while gRPC takes a reply. backupFolder.mu is held while a backup is written.
package server

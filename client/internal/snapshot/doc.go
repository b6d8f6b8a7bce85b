// Package snapshot caches the files of the one snapshot that a client serves, under one lease for all of them.
//
// It asks the leader, and reads the table of leases. It changes no entry there.
package snapshot

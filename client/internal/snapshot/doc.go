// Package snapshot caches the files of the one snapshot that a client serves, under one lease for all of them.
//
// It asks the leader, and keeps the replies in the table of leases.
package snapshot

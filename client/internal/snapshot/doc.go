// Package snapshot caches the files of snapshots, under one lease for each snapshot.
//
// It asks the leader, and keeps the replies in the table of leases.
package snapshot

// Package session is a client's way to the leader. It numbers changes so that each takes effect once, hands out inode and chunk numbers,
// follows the cluster map, and lets an unused client rest.
//
// It caches nothing of files. When the session expires it calls Events.Expired, which ends all that the session has covered.
package session

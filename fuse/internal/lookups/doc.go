// Package lookups counts the kernel's references to inodes, so that the mount knows which ones an invalidation must reach.
// It touches only its own table, and calls nothing while it holds a lock.
package lookups

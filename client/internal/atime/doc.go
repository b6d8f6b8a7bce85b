// Package atime collects the times of reads, and sends them to the leader in the background. It needs no lease.
package atime

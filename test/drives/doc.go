// Package drives measures clusters on simulated disks, in virtual time. Each data folder is one drive, with a queue, a head and a
// page cache. The kernel's read-ahead and power cuts are not simulated. Pages of zeros take no memory.
package drives

// Package lostfs mounts a disk that loses power. It is a FUSE file system over disk.Mem, so real processes meet the
// same rules as simulated ones. The bytes of a file are durable after its fsync, and a name after the fsync of its
// folder. Cut drops or tears everything else. Lie makes fsync do nothing.
//
// It supports what a server's data folder needs: files, folders, hard links, rename, pwrite, O_APPEND, O_DIRECT, mmap,
// fallocate, holes and flock. It keeps no symbolic links, modes or times. The kernel does not send syncfs and sync to
// a FUSE file system, so they sync nothing here.
package lostfs

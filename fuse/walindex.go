package fuse

// SQLite's WAL mode keeps an index of its log in a file DATABASE-shm. All programs that use the
// database have mapped that file, and change it without a system call. Other mounts would see the
// changes too late, and damage the database. So if a session has byte-range locks on such a file,
// as every user of the index has, no other session gets any. The database is then busy on other
// mounts.

// flagWALIndex marks such a file among the flags of an open one, in the takeover state.
const flagWALIndex = 1 << 31

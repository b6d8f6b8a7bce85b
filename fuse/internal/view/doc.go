// Package view tracks which permissions and size the kernel has for each inode.
//
// The kernel discards a reply with attributes if an invalidation or a write has overlapped it, and then goes on with the
// attributes that it had, however old. It does not tell the mount. So new permissions and a smaller size are in doubt until a thread has sent a
// request and taken its reply with no such disturbance in between. Meanwhile the mount repeats the kernel's checks. Unless a program
// here writes the file, the kernel may cache no reply either, which spares it further invalidations.
//
// The package sends nothing itself.
package view

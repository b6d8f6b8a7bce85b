// Package replay raises inotify events for the changes of other mounts.
//
// Linux raises an event only after a system call has succeeded. So the mount follows the change feed, and a child process repeats
// each change as a system call on the mount. The mount recognizes that process, and answers from a script without changing
// anything. docs/internals/notify.md has the reasons for these three rules:
//
//  1. No request of the child that changes something gets past Screen, in this process or in a later one.
//  2. The script lies only about a name that the kernel does not have, or that leads elsewhere by now. So a replay does no more to
//     the kernel's names than stat(2) would.
//  3. Each reply about a real inode is true, and takes a bounded time.
//
// The files, from the feed to the kernel:
//
//	follow.go   reads the feed
//	events.go   chooses the calls for an event
//	names.go    knows under which name the kernel has each inode
//	process.go  starts and ends the child, and gives it orders
//	child.go    is the child
//	script.go   answers its requests
//	gate.go     keeps other programs from racing with it
//
// Config.Knows is called under names.mu. The other mutexes stand alone.
package replay

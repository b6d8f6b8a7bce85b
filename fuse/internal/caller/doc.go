// Package caller answers what a request of the kernel does not say about its sender. It alone reads /proc about threads and
// processes, and it sends no request.
//
// A mount may be unable to see a caller: in a pid namespace of its own, or without the right to trace it. So each answer has a
// safe side. Add no further question: each one is a guarantee that holds only for visible callers.
//
// A request names the number of its thread, and mostly one user and group. These facts come from /proc/PID:
//
//   - The user and all groups (status; Finder). No request has supplementary groups. If the connection allows idmapped mounts,
//     most requests have no user either.
//   - The capabilities, and the user namespace in which they count (status, uid_map, ns/user; ReadsAll, AsCapable,
//     Finder.Candidates). The kernel applies them to its own checks, and passes none on.
//   - The mounts that the caller sees, with their id maps and nosuid (mountinfo, ns/mnt; Finder). No request says through which
//     mount it came.
//   - The mount points of all namespaces (mountinfo; MayLeadToMount). The kernel detaches the mounts below a name whose lookup
//     fails, and does not say that there are any.
//   - The system call (syscall; calls.go, Rollbacks). Different calls send the same request: stat and open both ask for
//     attributes, a read and a page fault for pages, close and exit for a flush. The kernel's own truncation looks like a
//     program's, and a repeated call like a new one.
//   - The name that a call creates (syscall, mem; CreatesName). A lookup does not say what it is for.
//   - The length of a write, and how many writes have ended (syscall, io; WritePart, WriteCalls). The kernel cuts a call into
//     requests, and does not mark the last one.
//   - Whether the thread runs or sleeps, and where (stat, schedstat, wchan; Progress, AwaitsPage). The thread stores a reply in
//     the kernel's cache when it runs again, and nothing reports that.
//   - The pending signals (status; GraceAfterSignal). An interrupt does not name its signal.
//   - Whether the thread has a program (status, syscall; IsProgram, WithoutProgram). Requests of the kernel's own threads, and
//     of a process in exit or exec, look like any other.
//   - The process of the thread (status, stat, task; ProcessOf, BelongsTo). A request names only the thread.
//   - Whether a thread is still the child that replays changes (stat; Thread). Its number may have been used again.
//   - Whether the program is umount(8) (comm; IsUmount). It asks for attributes as any program does, before the kernel tells
//     of an unmount.
//
// Other parts of /proc say nothing about a caller, and other packages may read them: /proc/self/fd and /proc/self/task, which
// name this process's descriptors and threads; /proc/self/mountinfo, its own table of mounts (internal/host/mountinfo); and
// /proc/filesystems.
package caller

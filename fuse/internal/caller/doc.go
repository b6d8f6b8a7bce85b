// Package caller finds out what a request of the kernel does not say about its sender: the user behind an idmapped mount, and
// where a system call ends that the kernel has cut into several requests.
//
// It reads /proc and sends no request. A mount in a pid namespace of its own sees no caller, so each answer has a safe side.
package caller

// Package host groups what dfs knows of the Linux machine that it runs on.
//
//   - machine writes /etc/dfs and /etc/fstab, and starts the systemd units.
//   - setup has the steps of dfs setup, which make a machine a part of a cluster.
//   - address finds the address at which other machines reach this one.
//   - loopback finds free addresses for daemons that share one machine.
//   - mountinfo reads the kernel's table of mounts.
//   - socket reads and writes small messages with few system calls.
//   - memshare says how much memory a cache may take if nobody has given it a size.
//   - gctune tunes Go's garbage collector for a process that serves mounts.
//
// They may touch the machine's files and services. Only setup calls the masters. Disks are in internal/disk, clocks in internal/clock.
package host

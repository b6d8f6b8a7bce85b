// Package local changes names in memory, under exclusive leases, and queues the changes.
//
// It follows the rules of package meta, because the leader must later get the same result. If a rule is missing here, or something
// is not cached, a call reports false, and the leader makes the change. It knows neither open files nor the kernel.
package local

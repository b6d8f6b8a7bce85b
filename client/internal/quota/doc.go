// Package quota has the room in quotas that the leader has promised to a client. Programs spend it before their calls return, so the
// leader never has to refuse what they have done.
//
// Grants end with the leases, so it borrows the lock of package lease. It changes no entry there. See docs/internals/quotas.md.
package quota

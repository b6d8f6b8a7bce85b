package access

import (
	"context"

	"dfs"
)

// An Admission is a kernel's verdict that its caller may make a change. Before that is made, another mount can close the
// folder, put another user's file under the name, or change the owner. So whoever makes it must look again.
type Admission interface {
	// Holds reports whether the verdict covers an inode as it is now. victim loses a name in it, or is nil. It does not wait.
	Holds(now, victim *dfs.Attr) bool
	// ForLeader returns credentials that make the leader check the caller, if it can. Otherwise it returns cred.
	ForLeader(cred dfs.Cred) dfs.Cred
}

// AdmissionKey is the key of an Admission in a context.
type AdmissionKey struct{}

// AdmissionOf returns that of a request. Without a kernel, it leaves all to the request's credentials.
func AdmissionOf(ctx context.Context) Admission {
	if a, has := ctx.Value(AdmissionKey{}).(Admission); has {
		return a
	}
	return unconditional{}
}

type unconditional struct{}

func (unconditional) Holds(_, _ *dfs.Attr) bool        { return true }
func (unconditional) ForLeader(cred dfs.Cred) dfs.Cred { return cred }

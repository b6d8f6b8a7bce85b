package fuse

import (
	"slices"

	"dfs"
	"dfs/fuse/internal/caller"
	"dfs/fuse/internal/view"
	"dfs/internal/access"
)

// admission is access.Admission for a request that changes names, or what only an owner may change.
//
// The leader knows nothing of capabilities, idmapped mounts or overlays. So it checks only a plain caller: one whose ids
// alone explain why the kernel has admitted it.
type admission struct {
	r       *request
	inodes  [2]admitted // the folders, of which a rename has two; without request.folder, the inode that the caller must own
	count   int
	sticky  bool      // a name goes from a sticky folder
	victims []uint32  // the owners of such names
	overlay bool      // one is a whiteout, which an overlay removes with the rights of its mounter
	remover *dfs.Cred // if it is sticky, the plain caller or nil
}

// admitted is an inode with the permissions that the caller has passed.
type admitted struct {
	ino dfs.Ino
	view.Rights
}

func (r *request) admit(ino dfs.Ino, rights view.Rights) {
	a := &r.admission
	a.r, a.inodes[a.count] = r, admitted{ino, rights}
	a.count++
}

// addSticky notes that a name in a sticky folder goes. victim is zero if the name is free.
func (a *admission) addSticky(victim *dfs.Attr) {
	if a.sticky = true; victim.Ino != 0 {
		a.victims, a.overlay = append(a.victims, victim.UID), a.overlay || victim.Type() == dfs.TypeChar && victim.Rdev == 0
	}
	a.remover = a.plainCaller()
}

// plainCaller returns nil for any other caller, and for root.
func (a *admission) plainCaller() *dfs.Cred {
	r := a.r
	if r.uid == 0 || a.overlay {
		return nil
	}
	user, plain := r.fs.callers.Plain(r.pid, r.uid, a.victims)
	if user = r.fs.restrict.Squash(user); !plain || slices.ContainsFunc(a.inodes[:a.count], func(in admitted) bool { return !a.explains(user, in) }) {
		return nil
	}
	if r.folder == 0 {
		user.Groups = append(user.Groups, a.inodes[0].GID) // the mount has decided on setgid already
	}
	return &user
}

// explains reports whether a user has the right that the request needs.
func (a *admission) explains(user dfs.Cred, in admitted) bool {
	const want = access.Write | access.Exec
	if a.r.folder == 0 {
		return user.UID == in.UID
	}
	// An ACL costs a request, which is worth it only where another user's file is at stake.
	if err := access.May(&dfs.Attr{Mode: in.Mode, UID: in.UID, GID: in.GID}, nil, &user, want); err == nil || !a.sticky {
		return err == nil
	}
	attr, err := a.r.fs.client.GetAttr(a.r, in.ino)
	return err == nil && a.r.may(&attr, want, []dfs.Cred{user}) == nil
}

func (a *admission) Holds(now, victim *dfs.Attr) bool {
	if victim != nil && a.remover != nil && access.Sticks(now, victim, a.remover) {
		return false
	}
	return !slices.ContainsFunc(a.inodes[:a.count], func(in admitted) bool { return in.ino == now.Ino && in.Rights != view.RightsOf(now) })
}

func (a *admission) ForLeader(cred dfs.Cred) dfs.Cred {
	if user := a.plainCaller(); user != nil && cred.Checked && (a.r.uid == caller.NoID || user.GID == cred.GID) {
		return *user
	}
	return cred
}

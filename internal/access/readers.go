package access

import (
	"fmt"
	"slices"

	"dfs"
)

// Gate is the permissions of an inode on a path.
type Gate struct {
	dfs.Attr
	ACL []byte // its access ACL; nil: it has none
}

// admits counts the owner in, who can change the mode.
func (g Gate) admits(cred *dfs.Cred, want uint32) bool {
	if g.Mode&0o070 == 0 { // see NeedsACL
		g.ACL = nil
	}
	return cred.UID == g.UID || May(&g.Attr, g.ACL, cred, want) == nil
}

func (g Gate) shows(cred *dfs.Cred) bool { return g.admits(cred, Read) || g.admits(cred, Exec) }

func (g Gate) is(other Gate) bool { return g.Ino != 0 && g.Ino == other.Ino }

func passes(way []Gate, cred *dfs.Cred) bool {
	return !slices.ContainsFunc(way, func(g Gate) bool { return !g.admits(cred, Exec) })
}

// AdmitsAll reports whether every user has some rights.
func (g Gate) AdmitsAll(want uint32) bool {
	list, _ := ParseACL(g.ACL) // no invalid one is stored
	return g.Mode&(g.Mode>>3)&want == want && !slices.ContainsFunc(list, func(e Entry) bool { return uint32(e.Perm)&want != want })
}

// NewFileReader names somebody who can read a file with the permissions now, and not with those of then; empty if there is nobody.
func NewFileReader(then, now Gate) string {
	return newFromTop([]Gate{then.asFolder()}, []Gate{now.asFolder()}, now.asFolder())
}

// asFolder returns a gate that those can pass who may read a file.
func (g Gate) asFolder() Gate {
	g.Mode = dfs.TypeDir | g.Mode&0o666 | g.Mode&0o444>>2
	if list, _ := ParseACL(g.ACL); list != nil { // no invalid one is stored
		for i, e := range list {
			list[i].Perm = e.Perm&^Exec | e.Perm&Read>>2
		}
		g.ACL = list.Encode()
	}
	return g
}

// stranger is a user or group that no inode and no ACL can name.
const stranger = 1<<32 - 1

// NewReader names somebody who would get at a file or folder below the folders now, and whom the folders then kept from
// it. It is empty if there is nobody. dfs does not know who is in which group, so it takes any user to be in any.
//
// Both lists begin at the top. A limited mount, an S3 key or a bind mount lets users begin at any folder, so a closed one
// further up excuses nothing.
func NewReader(then, now []Gate, target Gate) string {
	if who := newFromTop(then, now, target); who != "" {
		return who
	}
	for i := 1; i < len(now); i++ {
		if above := now[i-1]; above.Mode&0o111 == 0o111 && above.ACL == nil {
			continue // all who begin here could have begun there
		}
		j := slices.IndexFunc(then, now[i].is)
		if j < 0 { // another folder had its place
			j = min(i, len(then))
		}
		if who := newFromTop(then[j:], now[i:], target); who != "" {
			return who + " (through any mount or S3 key below a closed parent)"
		}
	}
	return newOwner(then, now, target)
}

// newOwner names a user whose folder has taken the place of an old one, and whom the folders above it kept out.
// Closing those again does not stop a program of that user that has the folder open.
func newOwner(then, now []Gate, target Gate) string {
	_, groups := named(then)
	for i, own := range now[:min(len(then), len(now))] {
		cred := &dfs.Cred{UID: own.UID, GID: stranger, Groups: groups}
		replaced := !slices.ContainsFunc(then, own.is)
		keptOut := func(g Gate) bool { return !g.admits(cred, Exec) && (replaced || !slices.ContainsFunc(now, g.is)) }
		if own.UID != then[i].UID && own.UID != target.UID && slices.ContainsFunc(then[:i], keptOut) && passes(now[i:], cred) && target.shows(cred) {
			return fmt.Sprintf("user %d, who has made a folder there", own.UID)
		}
	}
	return ""
}

// newFromTop is NewReader for those who have to pass all folders.
func newFromTop(then, now []Gate, target Gate) string {
	users, groups := named(slices.Concat(then, now, []Gate{target}))
	gains := func(uid uint32, groups ...uint32) bool {
		cred := &dfs.Cred{UID: uid, GID: stranger, Groups: groups}
		return passes(now, cred) && !passes(then, cred) && target.shows(cred)
	}
	// It can take several groups to pass several folders: then try all that a single old folder does not name.
	sets := [][]uint32{groups}
	for i := range then {
		_, own := named(then[i : i+1])
		sets = append(sets, slices.DeleteFunc(slices.Clone(groups), func(gid uint32) bool { return slices.Contains(own, gid) }))
	}
	sets = slices.CompactFunc(sets, slices.Equal)
	inSeveral := func(uid uint32) bool {
		return slices.ContainsFunc(sets, func(set []uint32) bool { return gains(uid, set...) })
	}
	if gains(stranger) {
		return "all users"
	}
	for _, gid := range groups {
		if gains(stranger, gid) {
			return fmt.Sprint("group ", gid)
		}
	}
	if inSeveral(stranger) {
		return "members of other groups"
	}
	for _, uid := range users {
		if (uid != target.UID || target.IsDir()) && (gains(uid) || inSeveral(uid)) { // a file is no secret to its owner
			return fmt.Sprint("user ", uid)
		}
	}
	return ""
}

// named lists the users and groups that some gates name.
func named(gates []Gate) (users, groups []uint32) {
	for _, g := range gates {
		users, groups = append(users, g.UID), append(groups, g.GID)
		list, _ := ParseACL(g.ACL) // no invalid one is stored
		for _, e := range list {
			switch e.Tag {
			case TagUser:
				users = append(users, e.ID)
			case TagGroup:
				groups = append(groups, e.ID)
			}
		}
	}
	slices.Sort(users)
	slices.Sort(groups)
	return slices.Compact(users), slices.Compact(groups)
}

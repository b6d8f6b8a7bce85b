package caller

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"dfs"
	"dfs/internal/procfs"
)

// Candidates returns each user that a thread may act as: no request says through which idmapped mount it came. It returns
// root if one of some capabilities counts for an inode, and nothing if /proc does not tell. uid is that of the request.
func (c *Finder) Candidates(thread, uid uint32, inode *dfs.Attr, capabilities uint64) (users []dfs.Cred) {
	status, err := procfs.Read(thread, "status")
	own, ok := callerIn(status)
	if err != nil || !ok || !procfs.HasProgram(status) {
		return nil
	}
	v := c.viewOf(thread, own.UID)
	if effective(status)&capabilities != 0 && (len(v.maps) > 0 || hasUser(thread, inode.UID)) {
		return []dfs.Cred{{}}
	}
	if v.plain && (uid == NoID || uid == own.UID) {
		users = append(users, own)
	}
	for _, m := range v.maps {
		if mapped, ok := through(own, m); ok && (uid == NoID || uid == mapped.UID) {
			users = append(users, mapped)
		}
	}
	return users
}

// effective returns the capabilities in a thread's /proc/PID/status.
func effective(status []byte) uint64 {
	has, _ := strconv.ParseUint(string(bytes.TrimSpace(procfs.Field(status, "CapEff"))), 16, 64)
	return has
}

// hasUser reports whether the user namespace of a thread has a user. Its capabilities count only for the files of those.
func hasUser(thread, uid uint32) bool {
	table, _ := procfs.Read(thread, "uid_map")
	for line := range bytes.Lines(table) {
		var inside, first, count uint32
		if _, err := fmt.Sscan(string(line), &inside, &first, &count); err == nil && uid >= first && uid-first < count {
			return true
		}
	}
	return sharesUsers(thread) // its table is then that of the namespace above
}

// Plain returns the one ordinary user that a thread acts as. It reports false if that is in doubt, or if the thread has
// capabilities for the files of all those owners. uid is that of the request.
func (c *Finder) Plain(thread, uid uint32, owners []uint32) (dfs.Cred, bool) {
	status, err := procfs.Read(thread, "status")
	user, ok := callerIn(status)
	if err != nil || !ok || user.UID == 0 || !procfs.HasProgram(status) {
		return Nobody, false
	}
	v := c.viewOf(thread, user.UID)
	if effective(status)&overFiles != 0 && (v.idmapped || !slices.ContainsFunc(owners, func(owner uint32) bool { return !hasUser(thread, owner) })) {
		return Nobody, false
	}
	if v.idmapped {
		if ok = !v.plain && len(v.maps) == 1; ok {
			user, ok = through(user, v.maps[0])
		}
	}
	return user, ok && user.UID != 0 && (uid == NoID || uid == user.UID)
}

// overFiles is the capabilities that matter for a change of names or attributes.
const overFiles = 1<<unix.CAP_CHOWN | 1<<unix.CAP_DAC_OVERRIDE | 1<<unix.CAP_FOWNER | 1<<unix.CAP_FSETID | 1<<unix.CAP_MKNOD

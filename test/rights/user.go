package rights

import (
	"encoding/binary"
	"fmt"
	"runtime"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// User has a group with the number of its id, and further groups.
type User struct {
	ID     uint32
	Groups []uint32
}

var (
	root   = User{}
	users  = []User{{1001, []uint32{2001}}, {1002, []uint32{2001, 2002}}, {1003, []uint32{2002}}, root}
	groups = []uint32{1001, 1002, 1003, 2001, 2002}
)

func (u User) in(group uint32) bool { return group == u.ID || slices.Contains(u.Groups, group) }

// do runs fn on a thread that has the user's ids and groups.
func (u User) do(fn func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // and no unlock: the thread ends with this goroutine
		all, id := append([]uint32{u.ID}, u.Groups...), uintptr(u.ID)
		_, _, errno := unix.RawSyscall(unix.SYS_SETGROUPS, uintptr(len(all)), uintptr(unsafe.Pointer(&all[0])), 0)
		for _, call := range []uintptr{unix.SYS_SETRESGID, unix.SYS_SETRESUID} {
			if errno == 0 {
				_, _, errno = unix.RawSyscall(call, id, id, id)
			}
		}
		if errno != 0 {
			done <- fmt.Errorf("become user %d: %v", u.ID, errno.Error())
			return
		}
		done <- fn()
	}()
	return <-done
}

// The rights of one class of users.
const (
	pass  = 1
	write = 2
	read  = 4
)

// perms are the permissions of a file or folder. With an ACL, the group's bits of the mode are its mask.
type perms struct {
	uid, gid, mode uint32
	acl            acl
}

// acl has one named user or group. Its zero value is no ACL.
type acl struct {
	id          uint32
	isGroup     bool
	named, owns uint32 // the rights of id, and of the owning group
}

// grants follows acl(5). Like Linux, it skips an ACL whose mask is empty.
func (p perms) grants(u User, want uint32) bool {
	has := func(bits uint32) bool { return bits&want == want }
	mask := p.mode >> 3 & 7
	switch {
	case u.ID == 0:
		return true
	case u.ID == p.uid:
		return has(p.mode >> 6)
	case p.acl.id == 0 || mask == 0:
		if u.in(p.gid) {
			return has(mask)
		}
	case !p.acl.isGroup && p.acl.id == u.ID:
		return has(p.acl.named & mask)
	default:
		owning, named := u.in(p.gid), p.acl.isGroup && u.in(p.acl.id)
		if owning || named {
			return owning && has(p.acl.owns&mask) || named && has(p.acl.named&mask)
		}
	}
	return has(p.mode)
}

const aclName = "system.posix_acl_access"

// aclBytes is the value of the attribute aclName, or nil.
func (p perms) aclBytes() []byte {
	if p.acl.id == 0 {
		return nil
	}
	b := binary.LittleEndian.AppendUint32(nil, 2)
	add := func(tag, bits, id uint32) {
		b = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, tag|bits&7<<16), id)
	}
	const nobody = 1<<32 - 1
	add(0x01, p.mode>>6, nobody)
	if !p.acl.isGroup {
		add(0x02, p.acl.named, p.acl.id)
	}
	add(0x04, p.acl.owns, nobody)
	if p.acl.isGroup {
		add(0x08, p.acl.named, p.acl.id)
	}
	add(0x10, p.mode>>3, nobody)
	add(0x20, p.mode, nobody)
	return b
}

func (p perms) String() string {
	s := fmt.Sprintf("%d:%d %04o", p.uid, p.gid, p.mode)
	if p.acl.id != 0 {
		s += fmt.Sprintf(" acl%+v", p.acl)
	}
	return s
}

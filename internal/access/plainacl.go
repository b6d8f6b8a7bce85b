package access

import "encoding/binary"

// ModeOfACL returns the permission bits of an ACL that has only the entries of the owner, the group and others.
func ModeOfACL(value []byte) (mode uint32, ok bool) {
	const version, header, entry = 2, 4, 8
	tags := [...]uint16{0x01, 0x04, 0x20}
	if len(value) != header+len(tags)*entry || binary.LittleEndian.Uint32(value) != version {
		return 0, false
	}
	for i, tag := range tags {
		e := value[header+i*entry:]
		perm := binary.LittleEndian.Uint16(e[2:])
		if binary.LittleEndian.Uint16(e) != tag || perm > 7 {
			return 0, false
		}
		mode = mode<<3 | uint32(perm)
	}
	return mode, true
}

package object

import (
	"crypto/sha256"
	"encoding/binary"
	"strconv"

	"dfs"
)

// VersionID names one version of a key. 0 stands for the current one, or says that the bucket has no versions.
type VersionID uint64

const (
	// NullVersion is the version from before versioning, or from while it was suspended.
	NullVersion VersionID = 1
	// MarkerBit is added to the id in the reply to a removal, if the version is a delete marker.
	MarkerBit VersionID = 1 << 63
	// FromBit is added to an id with which a page of versions begins. Alone, it says that the key has no further versions.
	// A client may delete what it has listed, so the last version of a page cannot mark the place.
	FromBit VersionID = 1 << 63
)

// NewVersionID derives an id from numbers that no other version of the key has. This rule is part of the disk format.
func NewVersionID(t dfs.Time, a, b uint64) VersionID {
	text := make([]byte, 0, 32)
	for _, n := range [...]uint64{uint64(t.Sec), uint64(t.Nsec), a, b} {
		text = binary.BigEndian.AppendUint64(text, n)
	}
	sum := sha256.Sum256(text)
	return VersionID(binary.BigEndian.Uint64(sum[:])>>2 | 1<<62)
}

func (id VersionID) String() string {
	switch id {
	case 0:
		return ""
	case NullVersion:
		return "null"
	}
	return strconv.FormatUint(uint64(id), 16)
}

// ParseVersionID is the opposite of VersionID.String. Each id has only one text, so a policy can compare that.
func ParseVersionID(text string) (VersionID, bool) {
	if text == "null" {
		return NullVersion, true
	}
	n, _ := strconv.ParseUint(text, 16, 63) // the comparison says it
	return VersionID(n), VersionID(n).String() == text
}

// Status says whether a bucket makes versions. 0: it never has.
type Status uint8

// The values of Status.
const (
	Enabled Status = iota + 1
	Suspended
)

// Mode says who can end a retention early. 0: there is none.
type Mode uint8

// The values of Mode.
const (
	Governance Mode = iota + 1 // whoever may bypass it
	Compliance                 // nobody
)

// Versioning is how a bucket keeps versions.
type Versioning struct {
	Status      Status
	Locks       bool // versions can have a Lock
	Mode        Mode // of the default retention
	Days, Years uint16
}

// WithDefault returns the lock of a version that S3 writes at a time.
func (v Versioning) WithDefault(l Lock, now dfs.Time) Lock {
	if l.Mode == 0 && v.Mode != 0 {
		l.Mode, l.Until = v.Mode, now.Time().UTC().AddDate(int(v.Years), 0, int(v.Days)).UnixMilli()
	}
	return l
}

// Lock keeps a version from being removed.
type Lock struct {
	Until int64 // milliseconds since 1970
	Mode  Mode
	Hold  bool
	// HoldOff says that a client has switched the hold off. S3 tells that from one that was never set.
	HoldOff bool
}

// Pick names the version that a command changes, and what the leader has found of its retention.
type Pick struct {
	Version VersionID
	Lapsed  int64 // a retention with this very Until is over. The time of a command may be wrong, and ends none
	Bypass  bool  // the caller may bypass Governance
}

// MayRemove fails with Locked while the version must stay.
func (l Lock) MayRemove(p Pick) error {
	if l.Hold || l.Mode != 0 && l.Until != p.Lapsed && (l.Mode != Governance || !p.Bypass) {
		return Locked
	}
	return nil
}

// MayRetain fails with Locked if another retention is no mere extension, and this one must stay.
func (l Lock) MayRetain(next Lock, p Pick) error {
	if l.Hold = false; next.Mode == l.Mode && next.Until >= l.Until {
		return nil
	}
	return l.MayRemove(p)
}

// RulesSum identifies the lifecycle rules among the settings of a bucket.
func RulesSum(settings map[string][]byte) []byte {
	sum := sha256.Sum256(settings[LifecycleSetting])
	return sum[:16]
}

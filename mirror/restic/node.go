package restic

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"dfs"
	"dfs/mirror/tree"
)

// node is a name in a listing. Its fields have restic's order, so that restic encodes it to the same bytes.
type node struct {
	Name      nodeName    `json:"name"`
	Type      string      `json:"type"`
	Mode      fs.FileMode `json:"mode,omitempty"`
	Mtime     time.Time   `json:"mtime"`
	Atime     time.Time   `json:"atime"`
	Ctime     time.Time   `json:"ctime"`
	UID       uint32      `json:"uid"`
	GID       uint32      `json:"gid"`
	Inode     uint64      `json:"inode,omitempty"`
	DeviceID  uint64      `json:"device_id,omitempty"`
	Size      int64       `json:"size,omitempty"`
	Links     uint32      `json:"links,omitempty"`
	Target    string      `json:"linktarget,omitempty"`
	RawTarget []byte      `json:"linktarget_raw,omitempty"`
	Xattrs    []xattr     `json:"extended_attributes,omitempty"`
	Rdev      uint64      `json:"device,omitempty"`
	Content   []ID        `json:"content"`
	Subtree   ID          `json:"subtree,omitzero"`
	Extra     nodeExtra   `json:"dfs,omitzero"`
}

type xattr struct {
	Name  string `json:"name"`
	Value []byte `json:"value"`
}

// nodeExtra is what restic has no field for.
type nodeExtra struct {
	Immutable  bool       `json:"immutable,omitempty"`
	AppendOnly bool       `json:"append_only,omitempty"`
	Policy     uint16     `json:"policy,omitempty"`
	Mtime      int64      `json:"mtime,omitempty"` // the seconds of a time outside the years 0 to 9999
	Ctime      int64      `json:"ctime,omitempty"`
	Xattrs     []rawXattr `json:"xattrs,omitempty"` // those whose names are not UTF-8
}

type rawXattr struct {
	Name  []byte `json:"name"`
	Value []byte `json:"value"`
}

// nodeName is stored with the escapes of a Go string, so it can have any bytes.
type nodeName string

func (n nodeName) MarshalText() ([]byte, error) {
	quoted := strconv.AppendQuote(nil, string(n))
	return quoted[1 : len(quoted)-1], nil
}

func (n *nodeName) UnmarshalText(text []byte) error {
	name, err := strconv.Unquote(`"` + string(text) + `"`)
	*n = nodeName(name)
	return err
}

const typeFile, typeDir = "file", "dir"

// The format has modes as Go has them.
var (
	nodeTypes = []struct {
		name  string
		linux uint32
		mode  fs.FileMode
	}{
		{typeFile, dfs.TypeFile, 0},
		{typeDir, dfs.TypeDir, fs.ModeDir},
		{"symlink", dfs.TypeLink, fs.ModeSymlink},
		{"dev", dfs.TypeBlock, fs.ModeDevice},
		{"chardev", dfs.TypeChar, fs.ModeDevice | fs.ModeCharDevice},
		{"fifo", dfs.TypeFIFO, fs.ModeNamedPipe},
		{"socket", dfs.TypeSocket, fs.ModeSocket},
	}
	specialBits = []fs.FileMode{fs.ModeSticky, fs.ModeSetgid, fs.ModeSetuid} // from 0o1000 up
)

// splitTime returns the nearest time that RFC 3339 can say, and the true seconds if they differ.
func splitTime(t dfs.Time) (near time.Time, seconds int64) {
	const year0, year10000 = -62167219200, 253402300800
	if t.Sec < year0 || t.Sec >= year10000 {
		seconds, t.Sec = t.Sec, min(max(t.Sec, year0), year10000-1)
	}
	return t.Time().UTC(), seconds
}

func joinTime(near time.Time, seconds int64) dfs.Time {
	t := dfs.TimeOf(near)
	if seconds != 0 {
		t.Sec = seconds
	}
	return t
}

// newNode leaves Content and Subtree to the caller.
func newNode(name string, in *tree.Inode) (*node, error) {
	n := &node{Name: nodeName(name), UID: in.UID, GID: in.GID, Inode: in.ID, Links: in.Links, Target: in.Target, Rdev: uint64(in.Rdev)}
	for _, t := range nodeTypes {
		if t.linux == in.Type() {
			n.Type, n.Mode = t.name, t.mode|fs.FileMode(in.Mode).Perm()
		}
	}
	switch n.Type {
	case "":
		return nil, fmt.Errorf("the mode %#o has no known type", in.Mode)
	case typeFile:
		n.Size = in.Size
	}
	for i, bit := range specialBits {
		if in.Mode&(0o1000<<i) != 0 {
			n.Mode |= bit
		}
	}
	n.Extra = nodeExtra{Immutable: in.Protections&dfs.FlagImmutable != 0, AppendOnly: in.Protections&dfs.FlagAppendOnly != 0, Policy: uint16(in.Policy)}
	n.Mtime, n.Extra.Mtime = splitTime(in.Mtime)
	n.Ctime, n.Extra.Ctime = splitTime(in.Ctime)
	n.Atime = n.Mtime
	if !utf8.ValidString(in.Target) {
		n.RawTarget = []byte(in.Target)
	}
	for _, x := range in.Xattrs {
		if utf8.ValidString(x.Name) {
			n.Xattrs = append(n.Xattrs, xattr(x))
		} else {
			n.Extra.Xattrs = append(n.Extra.Xattrs, rawXattr{[]byte(x.Name), x.Value})
		}
	}
	return n, nil
}

func decodeNode(raw []byte) (*node, error) {
	n := new(node)
	if err := json.Unmarshal(raw, n); err != nil {
		return nil, fmt.Errorf("%w: %v", ErrDamaged, err)
	}
	return n, nil
}

func (n *node) inode() (tree.Inode, error) {
	in := tree.Inode{ID: n.Inode, UID: n.UID, GID: n.GID, Links: max(n.Links, 1), Rdev: uint32(n.Rdev), Target: n.Target,
		Mtime: joinTime(n.Mtime, n.Extra.Mtime), Ctime: joinTime(n.Ctime, n.Extra.Ctime), Policy: dfs.Layout(n.Extra.Policy)}
	for _, t := range nodeTypes {
		if t.name == n.Type {
			in.Mode = t.linux | uint32(n.Mode.Perm())
		}
	}
	if in.Mode == 0 || n.Rdev > math.MaxUint32 {
		return in, fmt.Errorf("a file of the type %.20q with the device number %d cannot exist on Linux", n.Type, n.Rdev)
	}
	for i, bit := range specialBits {
		if n.Mode&bit != 0 {
			in.Mode |= 0o1000 << i
		}
	}
	if n.Extra.Immutable {
		in.Protections |= dfs.FlagImmutable
	}
	if n.Extra.AppendOnly {
		in.Protections |= dfs.FlagAppendOnly
	}
	if n.RawTarget != nil {
		in.Target = string(n.RawTarget)
	}
	for _, x := range n.Xattrs {
		in.Xattrs = append(in.Xattrs, tree.Xattr(x))
	}
	for _, x := range n.Extra.Xattrs {
		in.Xattrs = append(in.Xattrs, tree.Xattr{Name: string(x.Name), Value: x.Value})
	}
	slices.SortFunc(in.Xattrs, func(a, b tree.Xattr) int { return strings.Compare(a.Name, b.Name) })
	return in, nil
}

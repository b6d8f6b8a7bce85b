// Package tree is what the sources of dfs-mirror tell its sinks: a tree of files, or how it differs from a base, which is an
// earlier tree that the sink has already.
//
// A source sends records in depth-first order, and in any order within a folder. The first record enters the top, and the last one
// leaves it. A record says how a name must be, not what has happened to it, so a sink can apply it twice.
//
// With a base, a source sends only the names that differ, and the folders above them. `mv a/old b/new` of a folder is:
//
//	Enter "" (Base ""), Enter a (Base "a"), Remove old, Leave, Enter b (Base "b"), Enter new (Base "a/old"), Leave, Leave, Leave
package tree

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"dfs"
)

// Kind says what a record does.
type Kind int

// The kinds of records.
const (
	Enter  Kind = iota + 1 // the name is a folder, and the records up to its Leave are about its names
	Leave                  // has no other field
	Put                    // the name is anything but a folder
	Remove                 // the name is gone. Another record may still have it, or something below it, as its base
)

// Record is the state of one name in the folder that was entered last. Enter and Put replace whatever had the name.
type Record struct {
	Kind Kind
	Name string // any bytes that Linux allows; empty for the top
	Inode

	// InBase says that the base has the same inode, at the path Base below its top. A folder then keeps the names that no record
	// mentions, and a file keeps its bytes outside Changed. Otherwise the records have all of it. Each name of a changed file gets a record.
	InBase bool
	Base   string

	SamePolicy bool // of a folder: the base had it at the same place, with the same policy
	NewPolicy  bool // of a folder: the base had it with another policy

	// Of a regular file. The lists are sorted, disjoint, and within Size.
	Changed []Range // the bytes that may differ from the base, with all behind its old size; without InBase, it is not used
	Data    []Range // those of the changed bytes that are no holes; without InBase, those of all bytes
	Shared  []Range // without InBase: a hint at bytes that equal those of another file, which the base has at Base
	Content Content // reads any part of the file, until the sink has returned

	Settings []byte // of the top: quotas, schedules and buckets, which a sink keeps without reading them
}

// Inode is what a copy keeps of a file besides its bytes.
type Inode struct {
	ID           uint64 // the same for all hard links of a file, and for no other file of the tree
	Mode         uint32 // st_mode
	UID, GID     uint32
	Links        uint32 // some may be outside the tree
	Rdev         uint32 // as in dfs.Attr
	Size         int64  // of a regular file
	Mtime, Ctime dfs.Time
	Target       string     // of a symlink
	Xattrs       []Xattr    // sorted, as root lists them on a mount: with ACLs, capabilities and the metadata of an object
	Protections  uint32     // dfs.FlagImmutable and dfs.FlagAppendOnly
	Policy       dfs.Layout // of a folder, if it is not inherited; else 0. The top's Settings name its class
}

// Type returns the type bits of the mode.
func (in *Inode) Type() uint32 { return in.Mode & dfs.TypeMask }

// Xattr is an extended attribute.
type Xattr struct {
	Name  string
	Value []byte
}

// IsACL reports whether it is the access ACL.
func (x Xattr) IsACL() bool { return x.Name == dfs.XattrAccessACL }

// Range is the bytes from Off up to End.
type Range struct{ Off, End int64 }

// Content is the bytes of a file. Sources read ahead, so a sink may read one file after the other. It is safe for concurrent use.
type Content interface {
	// ReadAt fills all of p, which lies within the size, or fails. Holes read as zeros.
	ReadAt(ctx context.Context, p []byte, off int64) error
}

// A Source calls sink for each record, until that fails. The sink may keep a record.
type Source func(ctx context.Context, sink Sink) error

// A Sink takes one record at a time.
type Sink func(ctx context.Context, r *Record) error

// ErrBase says that a sink does not have what a record takes from the base. The whole tree must be sent.
var ErrBase = errors.New("the copy differs from its base")

// DepthMax bounds how deep folders nest, since a sink keeps each one that is entered.
const DepthMax = 1 << 14

// Checked passes only well-formed records on, and fails if they end early. A source may be another cluster, or a repository.
func Checked(source Source) Source {
	return func(ctx context.Context, sink Sink) error {
		depth, ended := 0, false
		err := source(ctx, func(ctx context.Context, r *Record) error {
			if ended || !r.valid(depth) {
				return fmt.Errorf("the source has sent an impossible record for the name %.300q", r.Name)
			}
			switch r.Kind {
			case Enter:
				depth++
			case Leave:
				depth--
				ended = depth == 0
			}
			return sink(ctx, r)
		})
		if err == nil && !ended {
			err = errors.New("the source has ended before the tree was whole")
		}
		return err
	}
}

func (r *Record) valid(depth int) bool {
	switch {
	case depth == 0:
		return r.Kind == Enter && r.Name == "" && r.Base == "" && r.Type() == dfs.TypeDir
	case r.Kind == Leave:
		return true
	case !validName(r.Name):
		return false
	case r.Kind == Remove:
		return true
	}
	for name := range strings.SplitSeq(r.Base, "/") {
		if (r.InBase || len(r.Shared) > 0) && !validName(name) {
			return false
		}
	}
	switch r.Type() {
	case dfs.TypeDir:
		return r.Kind == Enter && depth < DepthMax
	case dfs.TypeFile:
		return r.Kind == Put && r.Content != nil && within(r.Changed, r.Size) && within(r.Data, r.Size) && within(r.Shared, r.Size)
	}
	return r.Kind == Put
}

func validName(name string) bool {
	return name != "" && name != "." && name != ".." && len(name) <= dfs.NameMax && !strings.ContainsAny(name, "/\x00")
}

func within(ranges []Range, size int64) bool {
	var end int64
	for _, r := range ranges {
		if r.Off < end || r.End <= r.Off {
			return false
		}
		end = r.End
	}
	return end <= size
}

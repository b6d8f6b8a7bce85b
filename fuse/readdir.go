package fuse

import (
	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"dfs"
)

// Places in a listing, as for lseek(2) and telldir(3). 0 is before ".". The place behind an entry
// is its cookie, which is always greater than these two.
const (
	afterDot    = 1
	afterDotDot = 2
)

// Least bytes of an entry in the kernel's buffer, with a name of up to 8 bytes, and what
// READDIRPLUS adds.
const (
	direntBytes     = 32
	direntPlusBytes = 128
	direntsMax      = 4096 // most entries of one request
)

// omit picks the entries that a listing leaves out. It may be nil.
type omit func(dfs.Entry) bool

// listNames lists names, types and inode numbers.
func (fs *fileSystem) listNames(cancel <-chan struct{}, input *gofuse.ReadIn, out *gofuse.DirEntryList, omit omit) (status gofuse.Status) {
	r := fs.begin(opReadDir, cancel, &input.InHeader)
	defer r.end(&status)
	return fs.readDir(r, input, false, omit, func(e gofuse.DirEntry, _ *dfs.Attr, _ uint64) bool { return out.AddDirEntry(e) })
}

// listPlus lists with attributes. The kernel asks for them as long as programs call stat(2) on
// what they list.
func (fs *fileSystem) listPlus(cancel <-chan struct{}, input *gofuse.ReadIn, out *gofuse.DirEntryList, omit omit) (status gofuse.Status) {
	r := fs.begin(opReadDirPlus, cancel, &input.InHeader)
	defer r.end(&status)
	return fs.readDir(r, input, true, omit, func(e gofuse.DirEntry, attr *dfs.Attr, lease uint64) bool {
		entry := out.AddDirLookupEntry(e)
		if entry == nil {
			return false
		}
		// "." and ".." have no attributes: the kernel skips their node 0.
		if attr != nil && attr.Ino != 0 && !fs.kernel.replays.Withholds(fs.ino(input.NodeId), e.Name, attr) {
			fs.fillMade(entry, input.NodeId, e.Name, attr, lease)
		}
		return true
	})
}

// readDir fills the kernel's buffer from the place that the request names. add reports whether an
// entry fits. There is no state between two parts, because the next request names its place.
func (fs *fileSystem) readDir(r *request, input *gofuse.ReadIn, plus bool, omit omit, add func(gofuse.DirEntry, *dfs.Attr, uint64) bool) gofuse.Status {
	ino := fs.ino(input.NodeId)
	keep := fs.keepsListings() && !isAlias(input.NodeId)
	if keep {
		fs.beginList(ino)
	}
	p := part{place: input.Offset, limit: int(input.Size) / direntBytes, plus: plus, omit: omit, add: add}
	if plus {
		p.limit = int(input.Size) / (direntBytes + direntPlusBytes)
	}
	p.limit = max(1, min(p.limit, direntsMax))
	err := fs.fill(r, &input.InHeader, ino, &p)
	if err != nil && p.added == 0 {
		return r.status(fs.orRemoved(input.NodeId, err, dfs.ENOENT))
	}
	if keep {
		fs.endList(ino, input.Offset == 0, p.added == 0, p.lease)
	} else if isAlias(input.NodeId) && p.added == 0 {
		fs.kernel.server.InodeNotify(input.NodeId, 0, 0) // as for a listing without a lease
	}
	return gofuse.OK // the kernel must get the entries that are in the buffer before it learns of a failure
}

// part is a part of a listing.
type part struct {
	place uint64 // of the next entry
	limit int    // most entries that may fit
	plus  bool
	omit  omit
	add   func(e gofuse.DirEntry, attr *dfs.Attr, lease uint64) bool
	added int    // entries
	lease uint64 // that covers all of them; 0: none does
}

// fill adds entries until the buffer is full or there are no more.
func (fs *fileSystem) fill(r *request, h *gofuse.InHeader, ino dfs.Ino, p *part) error {
	for asked, cred := 0, fs.lister(h, ino); ; asked++ {
		cookie := p.place
		if p.place <= afterDotDot {
			cookie = 0
		}
		list, err := fs.client.ReadDir(r, cred, ino, cookie, p.limit, p.plus || p.omit != nil)
		if err == nil && ino.InSnapshot() && !list.Unguarded && (cookie == 0 || len(list.Entries) > 0) {
			err = fs.mayList(r, h, ino)
		}
		if err != nil {
			return err
		}
		if cookie == 0 && len(list.Entries) == 0 && !ino.IsHidden() {
			// The kernel refuses to list a removed folder only if the removal went through it.
			if attr, err := fs.client.GetAttr(r, ino); err == nil && attr.Nlink == 0 {
				return dfs.ENOENT
			}
		}
		if asked == 0 {
			p.lease = list.Lease
		} else if list.Lease != p.lease {
			p.lease = 0
		}
		if p.place < afterDot && !p.put(gofuse.DirEntry{Name: ".", Ino: uint64(ino), Mode: dfs.TypeDir, Off: afterDot}, nil) {
			return nil
		}
		if p.place < afterDotDot && !p.put(gofuse.DirEntry{Name: "..", Ino: uint64(list.Parent), Mode: dfs.TypeDir, Off: afterDotDot}, nil) {
			return nil
		}
		for i := range list.Entries {
			e := &list.Entries[i]
			if isUploads(e) {
				p.lease = 0 // the kernel would show its cached listing to each user
			}
			if p.omit != nil && p.omit(*e) || isUploads(e) && uploadsHidden(r, fs.client, fs.user(h), e.Ino) {
				p.place = e.Cookie
			} else if !p.put(gofuse.DirEntry{Name: e.Name, Ino: uint64(e.Ino), Mode: e.Type, Off: e.Cookie}, &e.Attr) {
				return nil
			}
		}
		// A full buffer saves a request. But with attributes, the first ones would be old by then.
		if list.End || len(list.Entries) == 0 || p.plus && p.added > 0 {
			return nil
		}
	}
}

func (p *part) put(e gofuse.DirEntry, attr *dfs.Attr) bool {
	if !p.add(e, attr, p.lease) {
		return false
	}
	p.place = e.Off
	p.added++
	return true
}

package data

import "dfs"

// Kept has the cached extents of one version of a file, until the file is read. A version is an Attr.Change. The owner guards it.
type Kept struct {
	version uint64
	whole   bool
	few     []dfs.Extent // all extents of a small file. A range of the ExtentCache would take six times the memory of one
	many    *FileExtents // what a larger file had when it was closed; may be nil
}

// SetWhole keeps all extents of a small file.
func (k *Kept) SetWhole(version uint64, list []dfs.Extent) {
	k.Release()
	*k = Kept{version: version, whole: true, few: list}
}

// IsWhole reports whether SetWhole has given the extents of a version.
func (k *Kept) IsWhole(version uint64) bool { return k.whole && k.version == version }

// Take takes the extents of a file that is being closed.
func (k *Kept) Take(version uint64, from *FileExtents) {
	if k.IsWhole(version) {
		return
	}
	if k.many == nil || k.version != version {
		k.Release()
		*k = Kept{version: version, many: from.cache.NewFile()}
	}
	k.many.Take(from)
}

// Lend gives a call all extents of a version, and reports whether it has them.
func (k *Kept) Lend(version uint64, own *Requested) bool {
	if !k.IsWhole(version) {
		return false
	}
	own.Of(version)
	own.Load(0, Forever, k.few)
	return true
}

// Give gives an open file the extents of a version, and reports whether it may have had some.
func (k *Kept) Give(version uint64, to *FileExtents, own *Requested) bool {
	defer k.Release()
	switch {
	case k.Lend(version, own):
		to.Load(0, Forever, k.few)
	case k.many != nil && k.version == version:
		to.Take(k.many)
	default:
		return false
	}
	return true
}

// Release frees what counts for the ExtentCache. The owner must call it before it forgets the value.
func (k *Kept) Release() {
	k.many.Reset()
	k.many = nil
}

// Small returns a copy that needs no Release.
func (k *Kept) Small() Kept { return Kept{version: k.version, whole: k.whole, few: k.few} }

package data

import "dfs"

// Kept has the cached extents of one version of a file, until the file is read. A version is an Attr.Change. The owner guards it.
// It is small, because each cached inode has one.
type Kept struct {
	version uint64
	list    *keptList // nil: none. Copies of a Kept share it, so it never changes
}

// keptList has one of its fields.
type keptList struct {
	few  []dfs.Extent // all extents of a small file. A range of the ExtentCache would take six times the memory of one
	many *FileExtents // what a larger file had when it was closed
}

// SetWhole keeps all extents of a small file.
func (k *Kept) SetWhole(version uint64, list []dfs.Extent) {
	k.Release()
	*k = Kept{version, &keptList{few: list}}
}

// IsWhole reports whether SetWhole has given the extents of a version.
func (k *Kept) IsWhole(version uint64) bool {
	return k.list != nil && k.list.many == nil && k.version == version
}

// hasMany reports whether Take has given extents of a version.
func (k *Kept) hasMany(version uint64) bool {
	return k.list != nil && k.list.many != nil && k.version == version
}

// Take takes the extents of a file that is being closed.
func (k *Kept) Take(version uint64, from *FileExtents) {
	if k.IsWhole(version) {
		return
	}
	if !k.hasMany(version) {
		k.Release()
		*k = Kept{version, &keptList{many: from.cache.NewFile()}}
	}
	k.list.many.Take(from)
}

// Lend gives a call all extents of a version, and reports whether it has them.
func (k *Kept) Lend(version uint64, own *Requested) bool {
	if !k.IsWhole(version) {
		return false
	}
	own.Of(version)
	own.Load(0, Forever, k.list.few)
	return true
}

// Give gives an open file the extents of a version, and reports whether it may have had some.
func (k *Kept) Give(version uint64, to *FileExtents, own *Requested) bool {
	defer k.Release()
	switch {
	case k.Lend(version, own):
		to.Load(0, Forever, k.list.few)
	case k.hasMany(version):
		to.Take(k.list.many)
	default:
		return false
	}
	return true
}

// Release frees what counts for the ExtentCache. The owner must call it before it forgets the value.
func (k *Kept) Release() {
	if k.hasMany(k.version) {
		k.list.many.Reset()
		k.list = nil
	}
}

// Small returns a copy that needs no Release.
func (k *Kept) Small() Kept {
	if k.IsWhole(k.version) {
		return *k
	}
	return Kept{}
}

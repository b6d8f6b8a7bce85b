package meta

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"dfs"
	"dfs/internal/access"
	"dfs/meta/row"
	"dfs/object"
)

// This file finds the inode of a key. docs/internals/s3.md has the rules.

// ObjectLevel is the level of the rows and commands of S3.
const ObjectLevel = 11

// isKey reports whether a folder is an object itself.
func isKey(in *row.Inode) bool { return in.Size == 0 || in.S3.Digest.ETag != "" }

// Scope is a bucket as a user sees it.
type Scope struct {
	Cred     dfs.Cred
	Path     string // of the bucket's folder
	Home     string // the user needs no rights above this folder
	Snapshot string // its name; empty: the present
	KeyMade  int64  // when the user got Home, in seconds since 1970
	Uploads  bool   // the keys are those of the bucket's folder of uploads
	Guest    bool   // a policy lets the caller act as this user, as long as the user owns the folder
	ByACL    bool   // only an ACL of S3 lets the caller in, so a folder must let others in too
}

// Spot is a key below the deepest of its folders that exists.
type Spot struct {
	Folder  dfs.Ino
	Key     string // empty: that of the folder itself
	Uploads bool
	Unmade  bool // Folder is the bucket's, and has no folder of uploads yet
}

// Deep reports whether some folders of the key are missing.
func (s *Spot) Deep() bool { return s.Unmade || strings.Contains(s.Key, "/") }

// Names returns the names in Folder that a change of the key may concern.
func (s *Spot) Names() []string {
	if s.Unmade {
		return []string{object.UploadsName}
	}
	part, _ := object.Cut(s.Key)
	usual, aside := object.Name(part), object.Escaped(strings.TrimSuffix(part, "/"))
	if object.IsEscaped(usual) {
		return []string{usual}
	}
	return []string{usual, aside}
}

// keyReader reads folders for a user, in a view or in a command.
type keyReader struct {
	v       View
	cred    *dfs.Cred
	uploads bool
	byACL   bool
	inode   func(dfs.Ino) (*row.Inode, error)
}

// may is View.may. The modes of the folders of uploads count only on mounts: a gateway keeps their users apart.
func (r *keyReader) may(dir *row.Inode, mask uint32) error {
	if r.uploads && dir.S3.Uploads {
		return nil
	}
	if r.byACL && !letsOthers(dir, mask&^MayWrite) {
		return dfs.EACCES
	}
	return r.v.May(dir, r.cred, mask)
}

// letsOthers reports whether the mode gives others these rights.
func letsOthers(in *row.Inode, mask uint32) bool { return in.Mode&mask == mask }

// named returns the inode of a name, or nil.
func (r *keyReader) named(dir *row.Inode, name string) (*row.Inode, error) {
	b, err := r.v.Bucket(dir.Ino, name)
	i := b.Find(name)
	if err != nil || i < 0 {
		return nil, err
	}
	return r.inode(b.List[i].Ino)
}

// standsFor reports whether an inode under a name is a part. The inode may be nil.
func standsFor(in *row.Inode, name, part string) bool {
	if in == nil {
		return false
	}
	own, ok := object.PartOf(name, in.Type(), in.S3.Long)
	return ok && own == part
}

// occupant is a name in a folder, and its inode.
type occupant struct {
	name string
	in   *row.Inode
}

// occupants is what a folder has under the names of the last part of a key.
type occupants struct {
	files  []occupant // the first hides the second, which needs a mount's help to exist
	object *row.Inode // the first file that is not outdone, or the folder itself; nil: none
	free   string     // the name for a new file; empty: something is in the way
}

func (r *keyReader) occupants(dir *row.Inode, part string) (o occupants, err error) {
	blocked := false
	for _, name := range (&Spot{Key: part}).Names() {
		in, err := r.named(dir, name)
		switch {
		case err != nil:
			return o, err
		case standsFor(in, name, part):
			if o.files = append(o.files, occupant{name, in}); !in.S3.Outdone || name == part {
				o.object = cmp.Or(o.object, in)
			}
		case in != nil:
			blocked = blocked || !in.IsDir()
			continue
		}
		if !blocked {
			o.free = cmp.Or(o.free, name)
		}
	}
	if o.object == nil && part == "" && isKey(dir) {
		o.object = dir
	}
	return o, nil
}

// mayReplace checks the object of a key before a change. A folder keeps its name then, and loses its metadata.
func (r *keyReader) mayReplace(o *occupants, c *object.Condition) error {
	if o.object == nil {
		return c.Check(nil, object.Digest{})
	}
	d, err := r.digest(o.object)
	return cmp.Or(err, r.v.mayChange(o.object, access.Alters), c.Check(&o.object.Attr, d))
}

// Keys reads one bucket. It follows no symlink.
type Keys struct {
	Bucket dfs.Ino // its folder
	// Seen has the inodes of today that the answers depend on, also after a verdict. Mounts may have unsent changes of them.
	Seen []dfs.Ino

	keyReader
	top  *row.Inode
	slot dfs.Slot // of the snapshot; 0: none
}

// Keys opens a bucket. It fails with ENXIO if the path leads to no folder. The result is never nil.
func (v View) Keys(s *Scope) (*Keys, error) {
	k := &Keys{keyReader: keyReader{v: v, cred: &s.Cred, uploads: s.Uploads, byACL: s.ByACL}}
	k.inode = func(ino dfs.Ino) (*row.Inode, error) {
		in, err := k.v.InodeRow(ino)
		if k.slot == 0 || in != nil && in.IsDir() { // a folder that is closed today is closed in snapshots too
			k.Seen = append(k.Seen, ino)
		}
		return in, err
	}
	at, err := k.inode(v.root())
	trusted := len(namesOf(s.Home))
	for i, name := range namesOf(s.Path) {
		if err != nil || at == nil || !at.IsDir() {
			break
		}
		if i >= trusted {
			err = v.May(at, k.cred, MayExec)
		}
		if err == nil {
			at, err = k.named(at, name)
		}
	}
	if err != nil || at == nil || !at.IsDir() {
		return k, orVerdict(err, dfs.ENXIO)
	}
	if s.Guest && at.UID != s.Cred.UID {
		return k, dfs.EACCES
	}
	if k.top, k.Bucket = at, at.Ino; s.Snapshot != "" {
		err = k.enterSnapshot(s)
	}
	return k, err
}

// UploadsIn opens the uploads of a bucket's folder for root. The result is nil if the view has no such folder.
func (v View) UploadsIn(folder dfs.Ino) (*Keys, error) {
	top, err := v.InodeRow(folder)
	if top == nil || !top.IsDir() {
		return nil, err
	}
	return &Keys{keyReader: keyReader{v: v, cred: &dfs.Cred{}, uploads: true, inode: v.InodeRow}, top: top}, nil
}

// enterSnapshot finds the snapshot with a name, or else the only one that differs just in case and signs. Buckets cannot have all names.
func (k *Keys) enterSnapshot(scope *Scope) error {
	name := scope.Snapshot
	root, rootErr := k.v.Within(0).Path(k.v.root()) // of a limited gateway
	list, err := k.v.SnapshotsOf(k.top.Area)
	if err = cmp.Or(err, rootErr, k.may(k.top, MayExec)); err != nil {
		return err
	}
	i := slices.IndexFunc(list, func(s Snapshot) bool { return s.Name == name })
	if i < 0 {
		fits := func(s Snapshot) bool { return inBucketName(s.Name) == inBucketName(name) }
		if i = slices.IndexFunc(list, fits); slices.ContainsFunc(list[i+1:], fits) {
			i = -1
		}
	}
	if i < 0 {
		return dfs.ENXIO
	}
	k.slot = list[i].Slot()
	if k.v, k.top, err = k.v.Behind(k.Bucket.In(k.slot)); errors.Is(err, dfs.ESTALE) {
		return dfs.ENXIO // the folder is younger
	}
	if err == nil {
		err = k.v.LayWithin(k.Bucket, root+"/"+scope.Home)
	}
	if err == nil && list[i].Time.Sec <= scope.KeyMade {
		err = k.v.CouldReach(k.Bucket, k.cred)
	}
	return err
}

func inBucketName(name string) string {
	return strings.Trim(strings.Map(func(c rune) rune {
		if 'a' <= c && c <= 'z' || '0' <= c && c <= '9' {
			return c
		}
		return '-'
	}, strings.ToLower(name)), "-")
}

// Way is the folders of a key that exist.
type Way struct {
	Spot
	steps   []Entrance   // from the bucket down
	folders []*row.Inode // that they lead to
	dir     *row.Inode
}

// Way walks towards a key.
func (k *Keys) Way(key string) (Way, error) {
	return k.walk(k.top, Spot{Folder: k.top.Ino, Key: key, Uploads: k.uploads, Unmade: k.uploads})
}

// Deepens reports whether the first missing folder of a spot exists by now.
func (v View) Deepens(s Spot) (bool, error) {
	r := keyReader{v: v, cred: &dfs.Cred{Checked: true}, inode: v.InodeRow}
	w, err := r.walk(&row.Inode{Attr: dfs.Attr{Ino: s.Folder}}, s)
	if IsVerdict(err) {
		err = nil
	}
	return w.Folder != s.Folder, err
}

func (r *keyReader) walk(dir *row.Inode, from Spot) (Way, error) {
	for w := (Way{Spot: from, dir: dir}); ; {
		if err := r.may(w.dir, MayExec); err != nil || !w.Deep() {
			return w, err
		}
		part, rest := object.Cut(w.Key)
		name := object.Name(part)
		if w.Unmade {
			name, rest = object.UploadsName, w.Key
		}
		in, err := r.named(w.dir, name)
		if err != nil || in == nil || !in.IsDir() || !w.Unmade && !standsFor(in, name, part) {
			return w, err
		}
		w.steps, w.folders = append(w.steps, Entrance{Folder: w.Folder, Name: name, Ino: in.Ino}), append(w.folders, in)
		w.dir, w.Folder, w.Key, w.Unmade = in, in.Ino, rest, false
	}
}

// Emptied returns the names of the folders that may go with so many keys, the deepest first.
func (w *Way) Emptied(keys int) (list []Entrance) {
	for i, dir := range slices.Backward(w.folders) {
		own := dir == w.dir && w.Key == ""
		if dir.Size > 2*uint64(keys) || !dir.S3.Implied && !own && (keys == 1 || dir.S3.Digest.ETag == "") {
			break
		}
		list = append(list, w.steps[i])
	}
	return list
}

// IsPrivateTo reports whether a gateway has made the folders of an upload for this user. The owner of the bucket can put
// other folders in their place.
func (w *Way) IsPrivateTo(uid uint32) bool {
	return len(w.folders) == 0 || !slices.ContainsFunc(w.folders[1:], func(dir *row.Inode) bool { return dir.UID != uid || !dir.S3.Uploads })
}

// Deepest returns the last folder on the way that has one of these paths, or 0. from is the path of the bucket.
func (w *Way) Deepest(from string, paths map[string]bool) (folder dfs.Ino) {
	for _, step := range w.steps {
		if from = strings.TrimSuffix(from, "/") + "/" + step.Name; paths[from] {
			folder = step.Ino
		}
	}
	return folder
}

// Object is a file or a folder as S3 shows it.
type Object struct {
	Attr    dfs.Attr
	Digest  object.Digest
	Xattrs  []object.Xattr
	Extents []dfs.Extent // the first ones
	More    bool
	Closed  bool // its mode keeps others out, or that of a folder from the bucket down
}

// Find returns an object that the user may read, with at most so many extents.
func (k *Keys) Find(key string, extents int) (o Object, err error) {
	w, err := k.Way(key)
	if err != nil || w.Deep() {
		return o, orVerdict(err, dfs.ENOENT)
	}
	found, err := k.occupants(w.dir, w.Key)
	in := found.object
	if err != nil || in == nil {
		return o, orVerdict(err, dfs.ENOENT)
	}
	if err := k.v.May(in, k.cred, MayRead); err != nil {
		return o, err
	}
	o.Closed = !letsOthers(in, MayRead) || slices.ContainsFunc(append(w.folders, k.top), func(dir *row.Inode) bool { return !letsOthers(dir, MayExec) })
	if o.Digest, err = k.digest(in); err != nil {
		return o, err
	}
	if o.Attr = in.Attr; k.slot != 0 {
		o.Attr.Ino = in.Ino.In(k.slot)
	}
	if o.Xattrs, err = k.v.objectXattrs(in); err == nil && extents > 0 {
		o.Extents, o.More, err = k.v.extents(in, 0, extents)
	}
	return o, err
}

// objectXattrs reads the extended attributes of S3, as far as one object may have them.
func (v View) objectXattrs(in *row.Inode) (list []object.Xattr, err error) {
	if in.XattrBytes == 0 {
		return nil, nil
	}
	from, left := row.XattrKey(in.Ino, object.XattrPrefix), object.XattrBytes
	err = v.Rows.Scan(from, row.XattrKey(in.Ino, object.XattrPrefix+"\xff"), func(k, b []byte) (bool, error) {
		value, err := row.DecodeXattr(b)
		if left -= len(value); left >= 0 && len(k) > len(from) {
			list = append(list, object.Xattr{Name: string(k[len(from):]), Value: string(value)})
		}
		return left >= 0 && len(list) < object.XattrsMax, err
	})
	return list, err
}

// Place returns the folder whose area and policy a key would get. It fails as Publish would, so that no bytes travel in vain.
func (k *Keys) Place(key string, c *object.Condition) (dfs.Attr, error) {
	w, err := k.Way(key)
	if err == nil {
		_, err = k.planPublish(w.dir, &w.Spot, c)
	}
	return w.dir.Attr, err
}

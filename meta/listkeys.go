package meta

import (
	"strings"

	"dfs"
	"dfs/meta/row"
	"dfs/object"
)

// KeyQuery asks for a page of keys.
type KeyQuery struct {
	Prefix, Delimiter, After string
	Limit                    int
	Sort                     bool // read all names of a large folder without an order index
}

// ListedKey is an object, or a common prefix.
type ListedKey struct {
	Key           string
	Ino           dfs.Ino // 0: a common prefix
	Size, Written uint64
	Mtime         int64
	UID           uint32
	object.Digest // with an ETag, once it is described
}

// KeyPage is a part of a bucket.
type KeyPage struct {
	Keys      []ListedKey
	Next      string  // the next page begins after this; empty: there is none
	Unordered dfs.Ino // this folder needs an order index first, and the page is void
}

// listedMax bounds the entries that one page looks at. Closed folders and those with symlinks have no keys.
const listedMax = 16 << 10

// lister walks the folders of a page.
type lister struct {
	*Keys
	q      KeyQuery
	page   KeyPage
	from   string // smaller keys are behind it
	looked int
	done   bool
}

// List returns keys in the order of their bytes. It leaves out the content of folders below the prefix that the user may not
// list. Describe must follow.
func (k *Keys) List(q KeyQuery) (KeyPage, error) {
	l := &lister{Keys: k, q: q, from: q.Prefix}
	if q.After != "" {
		l.pass(q.After)
	}
	w, err := k.Way(q.Prefix)
	if err == nil && !w.Deep() {
		if err = k.may(w.dir, MayRead); err == nil && q.Limit > 0 {
			err = l.folder(w.dir, strings.TrimSuffix(q.Prefix, w.Key))
		}
	}
	return l.page, err
}

// common returns the common prefix that stands for a key; empty if there is none.
func (l *lister) common(key string) string {
	rest, below := strings.CutPrefix(key, l.q.Prefix)
	i := strings.Index(rest, l.q.Delimiter)
	if !below || l.q.Delimiter == "" || i < 0 {
		return ""
	}
	return key[:len(l.q.Prefix)+i+len(l.q.Delimiter)]
}

// pass goes behind a key, and all others with its common prefix. No key has the bytes 0 or 0xff.
func (l *lister) pass(key string) {
	if common := l.common(key); common != "" {
		l.from = max(l.from, common+"\xff")
	} else {
		l.from = max(l.from, key+"\x01")
	}
}

func (l *lister) add(key string, ino dfs.Ino) {
	if n := len(l.page.Keys); n == l.q.Limit {
		l.page.Next, l.done = l.page.Keys[n-1].Key, true
		return
	}
	l.page.Keys = append(l.page.Keys, ListedKey{Key: key, Ino: ino})
	l.pass(key)
}

// folder lists a folder whose key is base.
func (l *lister) folder(dir *row.Inode, base string) error {
	if dir.Size > sortedMax && !l.v.indexed(dir) && l.slot == 0 && !l.q.Sort {
		l.page.Unordered, l.done = dir.Ino, true
		return nil
	}
	own := base != "" && base >= l.from && isKey(dir)
	for start, wanted, more := "", l.q.Limit+1, true; more && !l.done; own = false {
		if rest, inside := strings.CutPrefix(l.from, base); inside {
			part, _ := object.Cut(rest)
			start = max(start, part)
		} else if l.from > base {
			return nil
		}
		var list []row.Child
		var err error
		if list, more, err = l.v.children(dir, start, wanted); err != nil {
			return err
		}
		if own && (len(list) == 0 || list[0].Part != "") {
			l.add(base, dir.Ino)
		}
		had := len(l.page.Keys)
		for _, c := range list {
			if l.done {
				break
			}
			if err := l.child(base+c.Part, c); err != nil {
				return err
			}
			start = c.Part + "\x01"
		}
		wanted = min(2*(len(l.page.Keys)-had), l.q.Limit) + 2 // a delimiter may pass over most names
	}
	return nil
}

func (l *lister) child(key string, c row.Child) error {
	folder, most := object.IsFolder(c.Part), object.KeyMax
	if l.uploads {
		most = object.UploadKeyMax
	}
	switch common := l.common(key); {
	case !strings.HasPrefix(key, l.q.Prefix):
		l.done = true
	case key < l.from && (!folder || common != "" || !strings.HasPrefix(l.from, key)):
	case len(key) > most, !folder && key == "":
		l.skip(key)
	case common != "":
		l.add(common, 0)
	case !folder && c.Escaped == 0:
		l.add(key, c.Ino)
	case !folder:
		in, err := l.v.InodeRow(c.Ino)
		if err != nil && !IsVerdict(err) {
			return err
		} else if in != nil && in.S3.Outdone {
			l.skip(key)
		} else {
			l.add(key, c.Ino)
		}
	default:
		dir, err := l.inode(c.Ino)
		if err == nil && dir != nil {
			if err = l.may(dir, MayRead|MayExec); err == nil {
				err = l.folder(dir, key)
			}
		}
		if err != nil && !IsVerdict(err) {
			return err
		}
		l.skip(key)
	}
	return nil
}

// skip ends the page at an entry without keys, if there were very many.
func (l *lister) skip(key string) {
	if l.looked++; l.looked >= listedMax && key >= l.from && !l.done && l.common(key) == "" {
		l.page.Next, l.done = key, true
	}
}

// Describe adds the attributes to listed keys. The view may be later than that of List. A key whose inode is gone keeps what it has.
func (k *Keys) Describe(keys []ListedKey) error {
	objects := make([]*ListedKey, 0, len(keys))
	for i := range keys {
		if keys[i].Ino != 0 {
			objects = append(objects, &keys[i])
		}
	}
	return EachOf(k.v.Rows.Scan, row.KindInode, objects, func(x *ListedKey) uint64 { return uint64(x.Ino) }, func(same []*ListedKey, _, row []byte) (bool, error) {
		in, err := k.v.Named(same[0].Ino, row)
		if in == nil {
			return true, err
		}
		digest, err := k.digest(in)
		if err != nil {
			return false, err
		}
		if err := k.v.May(in, k.cred, MayRead); IsVerdict(err) { // a sum gives a short secret away
			digest = object.Digest{}
		} else if err != nil {
			return false, err
		}
		for _, x := range same {
			x.Size, x.Written, x.Mtime, x.UID = object.SizeOf(&in.Attr), in.Written, in.Mtime.Sec, in.UID
			x.ETag, x.Checksum = object.ETagOf(&in.Attr, digest), digest.Checksum
		}
		return true, nil
	})
}

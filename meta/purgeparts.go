package meta

import (
	"cmp"
	"strings"

	"dfs"
	"dfs/meta/row"
	"dfs/object"
)

// UploadSearch finds what snapshots have of the uploads to a path. The parts have the same bytes as the object.
type UploadSearch struct {
	below bool // the uploads below the path count too
	ids   map[string]bool
	users []uploadsOfUser
}

type uploadsOfUser struct {
	*Keys
	prefix string
}

// NewUploadSearch begins a search.
func NewUploadSearch(below bool) *UploadSearch {
	return &UploadSearch{below: below, ids: map[string]bool{}}
}

// NoteObject notes the upload that has made a file, which may have had another name then.
func (s *UploadSearch) NoteObject(v View, ino dfs.Ino) error {
	id, err := v.Rows.Get(row.XattrKey(ino, object.XattrPrefix+object.UploadXattr))
	if id != nil {
		if id, err = row.DecodeXattr(id); object.IsUploadID(string(id)) {
			s.ids[string(id)] = true
		}
	}
	return err
}

// IsEmpty reports whether no upload is noted.
func (s *UploadSearch) IsEmpty() bool { return len(s.ids) == 0 }

// NoteBucket notes the uploads to a path below a folder of a snapshot. Most folders have no uploads. Without a path, it
// only has Parts look there.
func (s *UploadSearch) NoteBucket(then View, folder dfs.Ino, path string) error {
	top, err := then.InodeRow(folder)
	if top == nil || !top.IsDir() {
		return err
	}
	k := &Keys{keyReader: keyReader{v: then, cred: &dfs.Cred{}, uploads: true, inode: then.InodeRow}, top: top}
	key, whole := object.KeyOf(path)
	return k.each(KeyQuery{Delimiter: "/"}, func(user ListedKey) error {
		if s.users = append(s.users, uploadsOfUser{k, user.Key}); path == "" {
			return nil
		}
		return k.each(KeyQuery{Prefix: user.Key + object.RecordPrefix + key}, func(record ListedKey) error {
			if u, ok := object.UploadOf(record.Key); ok && (whole && u.Key == key || object.Path(u.Key) == path || s.below && strings.HasPrefix(object.Path(u.Key), path+"/")) {
				s.ids[u.ID] = true
			}
			return nil
		})
	})
}

// Parts lists the parts of all noted uploads.
func (s *UploadSearch) Parts() (parts []dfs.Ino, err error) {
	for _, user := range s.users {
		all := user.prefix + object.PartPrefix
		err = cmp.Or(err, user.each(KeyQuery{Prefix: all, Delimiter: "/"}, func(upload ListedKey) error {
			if !s.ids[strings.TrimSuffix(upload.Key[len(all):], "/")] {
				return nil
			}
			return user.each(KeyQuery{Prefix: upload.Key}, func(part ListedKey) error {
				if !object.IsFolder(part.Key) && !user.v.Purged(part.Ino) {
					parts = append(parts, part.Ino)
				}
				return nil
			})
		}))
	}
	return parts, err
}

// each calls fn for the keys of all pages.
func (k *Keys) each(q KeyQuery, fn func(ListedKey) error) error {
	for q.Limit, q.Sort = object.PageMax, true; ; {
		page, err := k.List(q)
		for _, key := range page.Keys {
			err = cmp.Or(err, fn(key))
		}
		if q.After = page.Next; err != nil || q.After == "" {
			return err
		}
	}
}

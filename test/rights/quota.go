package rights

// charge is a change of the bytes that one owner has in one folder.
type charge struct {
	folder *node
	uid    uint32
	bytes  int
}

// charges returns what the files of a tree add to a folder, times a sign.
func charges(tree, folder *node, sign int) (list []charge) {
	for _, f := range tree.files() {
		list = append(list, charge{folder, f.uid, sign * len(f.data)})
	}
	return list
}

// used returns the charges of a tree of today where it is, times a sign.
func used(tree *node, sign int) (list []charge) {
	for _, f := range tree.files() {
		list = append(list, charge{f.parent, f.uid, sign * len(f.data)})
	}
	return list
}

// quota is a limit of bytes.
type quota struct {
	limit  int
	counts func(charge) bool
}

func folderQuota(folder *node) quota {
	return quota{folder.limit, func(c charge) bool { return c.folder.within(folder) }}
}

func userQuota(uid uint32, limit int) quota {
	return quota{limit, func(c charge) bool { return c.uid == uid }}
}

func (q quota) sum(list []charge) (bytes int) {
	for _, c := range list {
		if q.counts(c) {
			bytes += c.bytes
		}
	}
	return bytes
}

// excess returns by how many bytes a change is too large for the quota that has the least room for it.
func (w *world) excess(change ...charge) (most int) {
	var all []quota
	for _, f := range w.tree.folders() {
		all = append(all, folderQuota(f))
	}
	for _, u := range users {
		limit := w.userLimits[u.ID]
		if limit == 0 && u.ID != 0 {
			limit = w.eachUser
		}
		all = append(all, userQuota(u.ID, limit))
	}
	for _, q := range all {
		if more := q.sum(change); q.limit > 0 && more > 0 {
			most = max(most, min(more, q.sum(used(w.tree, 1))+more-q.limit))
		}
	}
	return most
}

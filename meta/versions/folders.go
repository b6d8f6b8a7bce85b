package versions

import (
	"dfs"
	"dfs/meta/row"
)

// Folders lists the folders that have old versions or delete markers, also if no bucket names them any more. It reads one row of each.
func Folders(r Reader) (list []dfs.Ino, err error) {
	for from := row.Key0(row.KindVersion); from != nil && err == nil; {
		var next []byte
		err = r.Scan(from, row.Key0(row.KindVersion+1), func(k, _ []byte) (bool, error) {
			list, next = append(list, dfs.Ino(row.Number(k, 0))), row.After(row.KindVersion, row.Number(k, 0))
			return false, nil
		})
		from = next
	}
	return list, err
}

package query

import (
	"dfs/meta"
	"dfs/meta/row"
)

// cutsMax is how many cuts Cuts returns at most.
const cutsMax = 4096

// Cuts returns after how many bytes of its extents the parts of a Commit must end. Each part then removes at most meta.StepMax
// extents beside one for each that it adds. Only the client can send the parts, because the chunks are its own.
func Cuts(v meta.View, o *meta.Commit) (cuts []uint64, err error) {
	bytes, removed := uint64(0), 0
	for i := range o.Files {
		in, err := v.InodeRow(o.Files[i].Ino)
		if err != nil {
			return nil, err
		}
		for _, e := range o.Files[i].Extents {
			if in != nil && e.Off+1 < min(e.End(), in.Size) {
				err = v.Rows.Scan(row.Key2(row.KindExtent, in.BodyOf(), e.Off+1), row.Key2(row.KindExtent, in.BodyOf(), e.End()), func(k, _ []byte) (bool, error) {
					if removed++; removed > meta.StepMax {
						cuts, removed = append(cuts, bytes+row.Number(k, 1)-e.Off), 0
					}
					return len(cuts) < cutsMax, nil
				})
			}
			if err != nil || len(cuts) == cutsMax {
				return cuts, err
			}
			bytes += uint64(e.Len)
		}
	}
	return cuts, nil
}

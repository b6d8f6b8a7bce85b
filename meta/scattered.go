package meta

import "dfs"

// Joined joins the extents of a list that continue each other in one record. It changes the list.
func Joined(list []dfs.Extent) []dfs.Extent {
	out := list[:0]
	for _, e := range list {
		if n := len(out); n > 0 && Joins(out[n-1], e) {
			out[n-1].Len += e.Len
		} else {
			out = append(out, e)
		}
	}
	return out
}

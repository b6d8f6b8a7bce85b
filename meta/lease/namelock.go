package lease

import (
	"context"
	"hash/maphash"
	"slices"

	"dfs"
	"dfs/rpc"
)

// Name is a name in a folder.
type Name struct {
	Parent dfs.Ino
	Name   string
}

// LockNames lets one change at a time work on a name, so that the leader knows before the change what the name
// leads to.
func (t *Table) LockNames(ctx context.Context, names []Name) (unlock func(), err error) {
	var stripes []int
	for _, n := range names {
		var h maphash.Hash
		h.SetSeed(t.seed)
		maphash.WriteComparable(&h, n)
		stripes = append(stripes, int(h.Sum64()%nameStripes))
	}
	slices.Sort(stripes)
	stripes = slices.Compact(stripes)
	for taken, i := range stripes {
		select {
		case t.names[i] <- struct{}{}:
		case <-ctx.Done():
			stripes = stripes[:taken]
			err = rpc.Unavailable("waiting for another change of the same name: %v", ctx.Err())
		}
		if err != nil {
			break
		}
	}
	unlock = func() {
		for _, i := range stripes {
			<-t.names[i]
		}
	}
	if err != nil {
		unlock()
		return nil, err
	}
	return unlock, nil
}

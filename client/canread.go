package client

import (
	"bytes"
	"context"
	"slices"

	"dfs"
	"dfs/client/fetch"
)

// CanRead reports whether the servers still have the bytes of one record that an extent names. It fails if a server that
// may have them does not answer.
func (p Packer) CanRead(ctx context.Context, e dfs.FileExtent) (bool, error) {
	data, err := p.mover().ReadRun(ctx, []dfs.FileExtent{e})
	return data != nil, err
}

// AreZeros reports whether some parts of records can be read and have only zeros.
func (p Packer) AreZeros(ctx context.Context, parts []dfs.FileExtent) bool {
	data := make([]fetch.Part, len(parts))
	for i, e := range parts {
		data[i] = fetch.Part{Extent: e, Dst: make([]byte, e.Len)}
	}
	err := p.fetcher.Fill(ctx, slices.Clone(data)) // it changes the list
	return err == nil && !slices.ContainsFunc(data, func(d fetch.Part) bool { return len(bytes.Trim(d.Dst, "\x00")) > 0 })
}

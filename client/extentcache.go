package client

import "cmp"

// extentShare returns how much of the memory for metadata extents may take. Inodes and names get what they leave.
func extentShare(metadataBytes int64) int64 {
	return cmp.Or(metadataBytes, metadataBytesDefault) / 3 * 2
}

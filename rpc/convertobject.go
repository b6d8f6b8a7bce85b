package rpc

import (
	"dfs/object"
	"dfs/proto/metapb"
)

// XattrsToProto converts the extended attributes of an object.
func XattrsToProto(list []object.Xattr) (out []*metapb.ObjectXattr) {
	for _, x := range list {
		out = append(out, &metapb.ObjectXattr{Name: []byte(x.Name), Value: []byte(x.Value)})
	}
	return out
}

// XattrsFromProto converts them back.
func XattrsFromProto(list []*metapb.ObjectXattr) (out []object.Xattr) {
	for _, x := range list {
		out = append(out, object.Xattr{Name: string(x.GetName()), Value: string(x.GetValue())})
	}
	return out
}

package certs

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/auth"
	"dfs/meta"
	"dfs/proto/authpb"
)

// NeedBorder reports whether a certificate or a token is limited to an area. A controller of volumes needs all areas in
// its folder, also after its revocation: the next one takes over its admissions.
func NeedBorder(v meta.View, area dfs.Ino) (needed bool, err error) {
	tokensErr := v.EachEntry(meta.TokenTable, 0, func(e meta.Entry) (bool, error) {
		var t authpb.Token
		err := proto.Unmarshal(e.Value, &t)
		needed = dfs.Ino(t.Area) == area && t.Uses > 0
		return !needed, err
	})
	err = v.EachEntry(meta.CertificateTable, 0, func(e meta.Entry) (bool, error) {
		var c authpb.Certificate
		err := proto.Unmarshal(e.Value, &c)
		needed = needed || dfs.Ino(c.Area) == area && c.Revoked == 0
		if err == nil && !needed && auth.Role(c.Role) == auth.CSI {
			needed, err = v.Inside(dfs.Ino(c.Area), &dfs.Attr{Area: area})
		}
		return !needed, err
	})
	return needed, cmp.Or(tokensErr, err)
}

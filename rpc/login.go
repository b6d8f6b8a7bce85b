package rpc

import (
	"context"
	"fmt"

	"google.golang.org/grpc/metadata"
)

// Several people share the certificate of root on a machine. So a call can say under which name its person has logged in.
const (
	loginKey   = "dfs-login-bin"
	loginRunes = 64
)

// WithLogin makes calls name a person, for the audit log. An empty name changes nothing.
func WithLogin(ctx context.Context, name string) context.Context {
	if name == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, loginKey, name)
}

// Login returns the person that a call names, or nothing. It is only the word of the caller, and gives no right.
func Login(ctx context.Context) string {
	if v := metadata.ValueFromIncomingContext(ctx, loginKey); len(v) == 1 {
		return fmt.Sprintf("%.*s", loginRunes, v[0])
	}
	return ""
}

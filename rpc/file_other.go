//go:build !linux

package rpc

import (
	"context"
	"errors"
	"os"
)

// FileServer hands out open files, on Linux only.
type FileServer struct{}

// ServeFiles is not supported here.
func ServeFiles(string, func([]byte) (*os.File, error)) (*FileServer, error) {
	return nil, errors.ErrUnsupported
}

// Close does nothing.
func (*FileServer) Close() error { return nil }

// OpenFile is not supported here.
func OpenFile(context.Context, string, []byte) (*os.File, error) { return nil, errors.ErrUnsupported }

// ServeFilesToAll is not supported here.
func ServeFilesToAll(name string, open, _ func([]byte) (*os.File, error)) (*FileServer, error) {
	return ServeFiles(name, open)
}

// OpenFile is not supported here.
func (*Pool) OpenFile(ctx context.Context, name string, key []byte) (*os.File, error) {
	return OpenFile(ctx, name, key)
}

package store

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"

	"dfs/internal/disk"
)

// IsTable reports whether a file of a checkpoint is a table. Until the next Install, its name stands for the same bytes.
func IsTable(name string) bool { return filepath.Ext(name) == ".sst" }

// Installs returns how often Install has replaced the rows.
func (s *Store) Installs() uint64 { return s.installs.Load() }

// VerifyTable reads a table, and compares the checksums of its blocks.
func VerifyTable(ctx context.Context, fs disk.FS, name string) error {
	f, err := fs.Open(name)
	if err != nil {
		return AsDamage(err)
	}
	readable, err := sstable.NewSimpleReadable(&seamFile{File: f, name: name})
	if err != nil {
		return errors.Join(err, f.Close())
	}
	r, err := sstable.NewReader(ctx, readable, pebble.DefaultOptions().MakeReaderOptions())
	if err != nil {
		err = errors.Join(err, readable.Close())
	} else {
		err = errors.Join(r.ValidateBlockChecksums(), r.Close())
	}
	if err != nil {
		return AsDamage(fmt.Errorf("table %s: %w", filepath.Base(name), err))
	}
	return nil
}

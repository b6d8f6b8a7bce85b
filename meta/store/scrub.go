package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	iofs "io/fs"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"dfs/internal/disk"
)

// Scrub verifies the manifest, the options and all tables, as fs reads them. Commits and compactions go on meanwhile.
func (s *Store) Scrub(ctx context.Context, fs disk.FS) error {
	dir := filepath.Join(s.dir, currentDir)
	s.mu.RLock()
	installs, options := s.Installs(), s.options
	levels, err := s.db.SSTables()
	s.mu.RUnlock()
	if err != nil {
		return err
	}
	err = verifyManifest(fs, dir)
	if name, now := readOptions(fs, dir); options != nil && now != nil && !bytes.Equal(now, options) {
		err = fmt.Errorf("%w: %s has changed", ErrDamaged, filepath.Base(name))
	}
	for _, tables := range levels {
		for i := 0; i < len(tables) && err == nil; i++ {
			err = VerifyTable(ctx, fs, filepath.Join(dir, tables[i].BackingSSTNum.String()+".sst"))
			if errors.Is(err, iofs.ErrNotExist) && !s.uses(&tables[i]) {
				err = nil
			}
		}
	}
	s.mu.RLock() // waits for an Install under way
	defer s.mu.RUnlock()
	if s.Installs() != installs {
		return ErrReplaced
	}
	return err
}

// uses reports whether no compaction has replaced a table.
func (s *Store) uses(table *pebble.SSTableInfo) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	levels, _ := s.db.SSTables() // fails only with options
	for _, tables := range levels {
		for i := range tables {
			if tables[i].BackingSSTNum == table.BackingSSTNum {
				return true
			}
		}
	}
	return false
}

// readOptions returns the newest file with Pebble's options, or nil. It has no checksum, and each start writes it anew.
func readOptions(fs disk.FS, dir string) (name string, text []byte) {
	entries, _ := fs.ReadDir(dir) // Pebble meets the same error
	for _, e := range entries {
		if path := filepath.Join(dir, e.Name); strings.HasPrefix(e.Name, "OPTIONS-") && len(path) >= len(name) {
			name = path
		}
	}
	if name == "" {
		return "", nil
	}
	text, err := disk.ReadFile(fs, name, 1<<20)
	if err != nil {
		return "", nil
	}
	return name, text
}

// dropBadOptions removes a file of options that would keep Pebble from opening sound tables. The store sets all options itself.
func (s *Store) dropBadOptions(dir string, opts *pebble.Options) error {
	name, text := readOptions(s.fs, dir)
	opts = opts.Clone()
	opts.EnsureDefaults()
	if text == nil || opts.CheckCompatibility(dir, string(text)) == nil {
		return nil
	}
	s.logger.Warn("a file is damaged, and is written anew: check this disk", "file", name)
	return s.fs.Remove(name)
}

// VerifyCheckpoint verifies the manifest and all tables in the folder of a checkpoint.
func VerifyCheckpoint(ctx context.Context, fs disk.FS, dir string) error {
	entries, err := fs.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if !IsTable(e.Name) {
			continue
		}
		if err := errors.Join(ctx.Err(), VerifyTable(ctx, fs, filepath.Join(dir, e.Name))); err != nil {
			return err
		}
	}
	return verifyManifest(fs, dir)
}

package store

import (
	"context"
	"errors"
	"fmt"
	iofs "io/fs"
	"syscall"

	"github.com/cockroachdb/pebble/v2"

	"dfs/internal/disk"
)

// ErrDamaged is the cause when a file of a master does not have what was written to it.
var ErrDamaged = errors.New("the metadata is damaged")

// IsDamage reports whether an error says that stored bytes are wrong.
func IsDamage(err error) bool { return errors.Is(err, ErrDamaged) || pebble.IsCorruptionError(err) }

// AsDamage judges an error from reading files that must be there. Pebble does not mark all errors of its decoders, so each
// error counts as damage unless it has another known cause, such as a lack of descriptors, rights or space.
func AsDamage(err error) error {
	var errno syscall.Errno
	var path *iofs.PathError
	switch {
	case err == nil, errors.Is(err, ErrDamaged), errors.As(err, &refused{}), errors.Is(err, disk.ErrLocked),
		errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return err
	case errors.Is(err, iofs.ErrNotExist):
	case errors.As(err, &path):
		if path.Op != "read" || !errors.Is(err, syscall.EIO) && !errors.Is(err, syscall.EBADMSG) {
			return err
		}
	case errors.As(err, &errno):
		return err
	}
	return fmt.Errorf("%w: %w", ErrDamaged, err)
}

// Damage returns the damage that a read or a scrub has met; nil: none. The store still serves all other rows.
func (s *Store) Damage() error {
	if err := s.troubles.met.Load(); err != nil {
		return *err
	}
	return nil
}

// NoteDamage sets what Damage returns, if err is damage and the first.
func (s *Store) NoteDamage(err error) { s.troubles.note(err) }

func (t *troubles) note(err error) {
	if IsDamage(err) {
		err = AsDamage(err)
		t.met.CompareAndSwap(nil, &err)
	}
}

// ForgetDamage is for a scrub that has found all files sound. A compaction may have replaced the damaged one.
func (s *Store) ForgetDamage() { s.troubles.met.Store(nil) }

package disk

import (
	"bytes"
	"errors"
	"fmt"
	"os"
)

// SpareSuffix ends the name of the second copy of a small file. A daemon cannot start without its identity or its
// certificate, so one bad sector there would take a whole folder of sound data away.
const SpareSuffix = ".spare"

// WriteSpared gives a small file and its spare copy this content. It writes only what differs, so a start can call it
// to mend both. Only the file itself must succeed: a full disk does without the spare.
func WriteSpared(fs FS, name string, data []byte) error {
	has := func(name string) bool {
		b, err := ReadFile(fs, name, int64(len(data)))
		return err == nil && bytes.Equal(b, data)
	}
	spare := name + SpareSuffix
	spared := has(spare)
	if !spared { // first, because an outdated spare is worse than none
		if err := fs.Remove(spare); err != nil && !errors.Is(err, os.ErrNotExist) && !has(name) {
			return err
		}
	}
	if !has(name) {
		if err := WriteFile(fs, name, data); err != nil {
			return err
		}
	}
	if !spared {
		_ = WriteFile(fs, spare, data)
	}
	return nil
}

// Intact is the error of a decoder for a file that is not damaged, such as one of a later version. No spare replaces it.
type Intact struct{ Err error }

func (i Intact) Error() string { return i.Err.Error() }
func (i Intact) Unwrap() error { return i.Err }

// LoadSpared is Load for a file of WriteSpared. It takes the spare copy if the file cannot be read or decoded, so decode
// must notice damage. A missing file counts as removed on purpose.
func LoadSpared[T any](fs FS, name string, decode func([]byte) (*T, error)) (*T, error) {
	v, err := Load(fs, name, func(b []byte) (*T, error) {
		if len(b) == 0 { // as fsck may leave it; no checksum can show that
			if spare, err := fs.Stat(name + SpareSuffix); err == nil && spare.Size > 0 {
				return nil, errors.New("it is empty")
			}
		}
		return decode(b)
	})
	if err == nil || errors.As(err, new(Intact)) {
		return v, err
	}
	if v, _ := Load(fs, name+SpareSuffix, decode); v != nil {
		return v, nil
	}
	return nil, fmt.Errorf("%w (and it has no usable spare copy)", err)
}

// MendSpared is LoadSpared for the daemon that owns the file. It also writes a damaged or missing copy again.
func MendSpared[T any](fs FS, name string, decode func([]byte) (*T, error)) (*T, error) {
	return LoadSpared(fs, name, func(b []byte) (*T, error) {
		v, err := decode(b)
		if err == nil {
			_ = WriteSpared(fs, name, b) // one sound copy is enough to start
		}
		return v, err
	})
}

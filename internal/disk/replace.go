package disk

import (
	"errors"
	"os"
	"path/filepath"
)

// Replace is WriteFile for a file of the machine that other programs read or replace meanwhile. prepare sets the mode or
// the owner before the file gets its name; with nil, only this user can read it. Replace does not sync the folder.
func Replace(name string, data []byte, prepare func(*os.File) error) error {
	f, err := os.CreateTemp(filepath.Dir(name), ".new-*")
	if err != nil {
		return err
	}
	if _, err = f.Write(data); err == nil && prepare != nil {
		err = prepare(f)
	}
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), name)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}

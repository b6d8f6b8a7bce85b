package input

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strings"
)

// Path makes a path of this machine absolute, and means by it what the kernel means. filepath.Abs cuts ".." off as text,
// so "current/../conf" would name another folder if current is a symlink, and so would "../conf" after "cd current".
// Symlinks after the last ".." stay in the path.
func Path(path string) (string, error) {
	if !strings.Contains("/"+path+"/", "/../") {
		return filepath.Abs(path)
	}
	at := "/"
	var err error
	if !filepath.IsAbs(path) {
		if at, err = filepath.Abs("."); err != nil {
			return "", err
		}
	}
	for name := range strings.SplitSeq(path, "/") {
		if name == ".." {
			if real, err := filepath.EvalSymlinks(at); err == nil {
				at = real
			} else if !errors.Is(err, fs.ErrNotExist) { // a command about the past may name a removed folder
				return "", err
			}
		}
		at = filepath.Join(at, name)
	}
	return at, nil
}

package meta

import (
	"path"
	"strings"

	"dfs"
)

// Target is a path below a folder of today. The path need not exist.
type Target struct {
	Folder dfs.Ino
	Top    string // the folder's path; empty: it has none
	Below  string // clean and relative; empty: the folder itself
}

// TargetOf returns the target of a path below a folder.
func (v View) TargetOf(folder dfs.Ino, below string) (Target, error) {
	top, err := v.Path(folder)
	return Target{folder, top, path.Clean("/" + below)[1:]}, err
}

// Names returns the parts of the path below the folder.
func (p Target) Names() []string { return namesOf(p.Below) }

func namesOf(path string) []string {
	return strings.FieldsFunc(path, func(c rune) bool { return c == '/' })
}

// Walk finds a path below a folder. It follows no symlink, and checks no permission.
func (v View) Walk(folder dfs.Ino, path string) (dfs.Attr, error) {
	a, err := v.GetAttr(folder)
	for _, name := range namesOf(path) {
		if err == nil {
			a, err = v.Lookup(dfs.Cred{Checked: true}, a.Ino, name)
		}
	}
	return a, err
}

// Then finds a target in a snapshot, by its path. Only if the snapshot has nothing at the folder's path, the folder itself
// counts, which had another path then.
func (v View) Then(snapshot uint64, p Target) (dfs.Attr, error) {
	old := v.At(snapshot)
	top, err := old.Walk(dfs.RootIno, p.Top)
	if p.Top == "" || isVerdict(err) {
		top, err = old.GetAttr(p.Folder)
	}
	if isVerdict(err) {
		err = dfs.ENOENT
	}
	if err != nil {
		return dfs.Attr{}, err
	}
	return old.Walk(top.Ino, p.Below)
}

package history

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"syscall"

	"dfs"
	"dfs/internal/cli"
	"dfs/meta/leftout"
	"dfs/object"
	"dfs/proto/adminpb"
)

// An obstacle says why a part of a removal stays in the trash. Its text takes the paths.
type obstacle string

const (
	nameTaken obstacle = "not restored, because the names are taken: %v. Rename what has them, and restore each by its path"
	keyTaken  obstacle = "not restored, because their S3 keys have other files, as .s3-f-a is for a: %v. Rename those, and restore each by its path"
	ofOthers  obstacle = "not restored: files or folders of other users in %v. Their owners, whoever removed them, or root can restore them"
	inDoubt   obstacle = "not restored, because a database may have finished with these journals: %v. If it was writing or had crashed when they were removed, restore each by its path before you open it"
	elsewhere obstacle = "not restored, because their folder is in another subvolume today: %v. Take them out with mv"
	denied    obstacle = "not restored, for lack of permission: %v. Restore them as root, and see lsattr"
	overQuota obstacle = "not restored, because a quota is full: %v"
	exposed   obstacle = "not restored, because they would be open to new readers, whom their removed folders kept out: %v. End that access first, or add --allow-new-readers"
	notPut    obstacle = "not restored: %v"
)

// obstacleOf is empty unless an error concerns only one entry, so that the others can still come back.
func obstacleOf(err error) obstacle {
	switch {
	case errors.Is(err, syscall.EXDEV):
		return elsewhere
	case errors.Is(err, syscall.EDQUOT):
		return overQuota
	case errors.Is(err, fs.ErrPermission):
		return denied
	case errors.Is(err, fs.ErrExist):
		return nameTaken
	}
	return ""
}

// displaced marks entries whose name something else has, or is about to get.
func displaced(list ...*removed) []*removed {
	for _, e := range list {
		e.obstacle, e.below = nameTaken, nil
	}
	return list
}

// spareObjects keeps the plan from giving an S3 key a second file. The one with the usual name would hide the escaped one.
func (u *untrashing) spareObjects() {
	files := map[string]*removed{}
	u.each(func(e *removed, path string) bool {
		if e.chosen && e.obstacle == "" && e.Mode&dfs.TypeMask == dfs.TypeFile {
			files[path] = e
		}
		return e.chosen
	})
	for path, e := range files {
		part, isKey := object.PartOf(e.name, dfs.TypeFile, "")
		if !isKey || object.Name(part) != part {
			continue
		}
		other := filepath.Join(filepath.Dir(path), part)
		if other == path {
			other = filepath.Join(filepath.Dir(path), object.Escaped(part))
		}
		hidesNewer := e.name == part && files[other] != nil && files[other].BornNanos > e.BornNanos
		if info, err := u.g.paths.Stat(other); hidesNewer || err == nil && info.Mode().IsRegular() {
			e.obstacle = keyTaken
		}
	}
}

func (u *untrashing) leave(why obstacle, path string) {
	if u.left == nil {
		u.left = map[obstacle][]string{}
	}
	u.left[why] = append(u.left[why], path)
}

// leftOut names the parts of the removal that do not come back; nil if it is whole.
func (u *untrashing) leftOut() (err error) {
	for _, why := range slices.Sorted(maps.Keys(u.left)) {
		err = errors.Join(err, fmt.Errorf(string(why), namesOf(u.left[why])))
	}
	return errors.Join(err, u.gaps.err())
}

func namesOf(paths []string) *leftout.Names {
	names := &leftout.Names{}
	for _, path := range slices.Compact(slices.Sorted(slices.Values(paths))) {
		names.Add(path)
	}
	return names
}

// trashGaps is the folders whose trash a command could not read in full.
type trashGaps struct {
	removing []string
	closed   []string // to the user
}

// noteRemovals notes the trees that jobs have taken from a folder: one with a name, or all.
func (gaps *trashGaps) noteRemovals(folder string, page *adminpb.TrashReply, name string) {
	for _, tree := range page.GetRemoving() {
		if name == "" || name == string(tree) {
			gaps.removing = append(gaps.removing, filepath.Join(folder, string(tree)))
		}
	}
}

func (gaps *trashGaps) err() error {
	if len(gaps.removing) == 0 {
		return nil
	}
	return fmt.Errorf("left out any trash in folders that a job is still removing: %w. Wait until 'dfs jobs list' shows its end, and run this again", namesOf(gaps.removing))
}

func (gaps *trashGaps) sayClosed(w io.Writer) {
	if len(gaps.closed) > 0 {
		fmt.Fprintf(w, "note: trash that you may not see stays as it is, in %s\n", cli.Printable(namesOf(gaps.closed).Error()))
	}
}

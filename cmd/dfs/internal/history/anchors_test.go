package history

import (
	"errors"
	"os"
	"strings"
	"testing"
)

// The owner of a folder can replace it with a symlink while root reads the plan.
func TestRestoreFollowsNoSymlink(t *testing.T) {
	for _, depth := range []int{0, anchorEvery} {
		top, below := t.TempDir(), strings.Repeat("/d", depth)
		real, link := top+"/real"+below, top+"/link"+below
		if err := errors.Join(os.MkdirAll(real+"/folder", 0o755), os.WriteFile(real+"/file", nil, 0o644), os.Symlink("real", top+"/link")); err != nil {
			t.Fatal(err)
		}
		m := mounted{&verbs{paths: anchors{}}}
		t.Cleanup(m.paths.close)
		for _, name := range []string{"/folder", "/file"} {
			if m.moveOut(real+name, link+name+"1") == nil || m.moveOut(link+name, real+name+"2") == nil {
				t.Errorf("depth %d: %s has passed a symlink", depth, name)
			} else if err := m.moveOut(real+name, real+name+"3"); err != nil {
				t.Error(err)
			}
		}
	}
}

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
)

// The kernel has one cached listing of a folder for all users, and the trash shows each user other names.
func TestUsersWhoListTheTrashTogetherSeeTheirOwnNames(t *testing.T) {
	h := newHistory(t)
	h.run(0, "touch secret; rm secret")
	for _, name := range []string{".dfs-trash", ".trash"} {
		lists := func(want int) error {
			for range 200 {
				if names, err := os.ReadDir(filepath.Join(h.dir, name)); err != nil || len(names) != want {
					return errors.Join(fmt.Errorf("%s has %v, want %d names", name, names, want), err)
				}
			}
			return nil
		}
		var wg sync.WaitGroup
		wrong := make([]error, 8)
		for i := 0; i < len(wrong); i += 2 {
			wg.Go(func() { wrong[i] = lists(1) })
			wg.Go(func() { wrong[i+1] = asStranger(func() error { return lists(0) }) })
		}
		if wg.Wait(); errors.Join(wrong...) != nil {
			t.Error(errors.Join(wrong...))
		}
	}
}

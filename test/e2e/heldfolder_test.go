package e2e

import (
	"os"
	"syscall"
	"testing"
)

// The kernel keeps a removed folder empty for as long as a program holds it.
func TestHeldFolderComesBackFromTheTrash(t *testing.T) {
	h := newHistory(t)
	m := h.mount(t)
	h.run(0, "dfs trash set . 1d --all; mkdir -p d/s; echo x >d/s/f")
	takeOver := func() { m.replace(t, syscall.SIGKILL) }
	for remove, between := range map[string]func(){"rm -r d": func() {}, "rm -rf d": takeOver, "rm d/s/f; mkdir d/n; mv -T d/n d/s; mv d/s n": func() {}} {
		held, err := os.Open(m.dir + "/d/s")
		must(t, err)
		between()
		command(t, m.dir, "sh", "-ec", remove)
		between()
		h.run(0, "dfs trash restore d --yes")
		back, err := os.Open(m.dir + "/d/s")
		must(t, err)
		between()
		must(t, held.Close())
		command(t, m.dir, "sh", "-ec", "ls -lR; cat d/s/f")
		if names, err := back.Readdirnames(0); len(names) != 1 {
			t.Errorf("the restored folder has %v: %v", names, err)
		}
		must(t, back.Close())
	}
}

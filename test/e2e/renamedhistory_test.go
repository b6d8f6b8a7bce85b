package e2e

import "testing"

func TestRestoreIntoAnotherFolderSaysWhoGetsTheFiles(t *testing.T) {
	h := newHistory(t)
	h.run(0, `dfs auth require; mkdir -p tn/x/d tn/y/d; echo x >tn/x/d/f; echo y >tn/y/d/f; dfs auth token --path tn/x; dfs auth token --path tn/y
		mkdir -m700 own; echo secret >own/f; dfs snapshot create s; mv tn/x tn/z; mv tn/y tn/x; mv tn/z tn/y`,
		"for p in tn tn/x/d/f; do dfs snapshot restore $p --at s --yes 2>&1 | grep 'rename the folders back'; done; grep y tn/x/d/f",
		"rm -r tn/y; dfs snapshot restore tn/x --at s --dry-run 2>&1 | grep 'limited to it get the files'",
		"rm -r own; mkdir own; dfs snapshot restore own/f --at s --dry-run 2>&1 | grep 'own has other permissions today'",
		"dfs trash restore own --dry-run 2>&1 | grep 'own is another folder today'")
}

func TestPurgeReachesTheHistoryOfSubfolders(t *testing.T) {
	h := newHistory(t)
	h.run(0, `dfs trash set . off; mkdir -p top/gone top/renamed top/left entered top2; for d in top/* entered top2; do echo secret >$d/f; done
		for d in top/* top2; do dfs snapshot create own --path $d; rm $d/f; done
		rmdir top/gone; mv top/renamed top/new; mv top/left .; echo later >left/g; dfs snapshot create s; dfs snapshot create later --path left; mv entered top; rm top/entered/f
		dfs purge -r top --yes | grep 'purged 4 files'`,
		"test ! -e top/new/.dfs-snapshots/own/f -a ! -e left/.dfs-snapshots/own/f -a ! -e .dfs-snapshots/s/entered/f",
		"dfs snapshot restore top/gone --at own --yes; test ! -e top/gone/f",
		"test -e top2/.dfs-snapshots/own/f -a -e left/.dfs-snapshots/later/g",
		"echo >top/h; dfs snapshot create h; mv top/h top/i; echo ok >top/i; dfs purge top/i --yes; test ! -e top/.dfs-snapshots/h/h")
}

func TestRestoreThatLeavesFilesOpensNone(t *testing.T) {
	h := newHistory(t)
	h.run(0, "mkdir -p was/sub is; chmod 700 was; echo old | tee was/sub/f is/f; dfs snapshot create s",
		"rm was/sub/f; chmod 755 was; chattr +a was; dfs snapshot restore was --at s --yes 2>&1 | grep stricter; chattr -a was; test ! -e was/sub/f",
		"chmod 700 is; echo new >is/f; dfs purge is/f --yes; dfs snapshot restore is --at s --yes 2>&1 | grep 'would open'; test $(stat -c %a is) = 700",
		"rm is/f; dfs policy set is copies=2; dfs snapshot restore is --at s --yes 2>said; grep 'policy apply' said; test $(stat -c %a is) = 755")
}

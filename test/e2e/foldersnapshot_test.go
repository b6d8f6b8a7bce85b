package e2e

import "testing"

func TestHistoryOfAFolder(t *testing.T) {
	h := newHistory(t)
	h.run(0, `mkdir -p site/sub scratch home/project; echo one >site/sub/f; echo x >scratch/f; chmod 700 home; echo secret >home/project/env
		dfs snapshot create daily; echo two >site/sub/f
		dfs snapshot create daily --path site | grep -qx 'created snapshot daily of /site'; echo three >site/sub/f
		dfs snapshot create p --path /home/project --root; chmod 755 home`,
		"! dfs snapshot create daily --path site", "! dfs snapshot create x --path ''", "! dfs snapshot create x --path site/sub/f",
		`test "$(cat site/.dfs-snapshots/daily/sub/f site/sub/.dfs-snapshots/@now/f .dfs-snapshots/daily/site/sub/f)" = "$(printf 'two\ntwo\none')"`,
		"test $(ls site/.dfs-snapshots | wc -l) = 2; test $(ls scratch/.dfs-snapshots) = daily; test $(find site/.dfs-snapshots/ -name f | wc -l) = 2",
		"test $(dfs log site/sub/f | wc -l) = 4",
		"test $(dfs snapshot list | wc -l) = 2; dfs snapshot list --folders --size | grep -q '^daily .* /site .* 4 B'; dfs snapshot list --path site/sub/f -o json | grep -q '/site'",
		"dfs snapshot diff site --since daily | grep -q 'site/sub/f *changed'",
		"dfs snapshot restore site --at daily --yes | grep -q 'before-restore-.* of /site'; grep -qx two site/sub/f",
		"dfs snapshot schedule off --path scratch | grep -q 'own schedule: off'; dfs snapshot schedule 1h --keep-daily 90d --path site | grep -q '90 days'",
		"dfs snapshot schedule --path site/sub | grep -q 'schedule of /site: a snapshot every hour'; dfs snapshot schedule --folders | grep -q '^/scratch *off'",
		"! dfs snapshot schedule 1m --keep-all 7d --path site", "! dfs snapshot schedule inherit",
		"dfs snapshot schedule inherit --path scratch | grep -q 'whole file system'")
	h.run(siteOwner, "cat home/project/env; ! cat home/project/.dfs-snapshots/p/env", "dfs log site/sub/f | grep -q snapshots/daily")
	h.run(0, "rm -r site")
	live := h.dir
	h.dir = h.mount(t, "at=daily", "path=/site").dir
	h.run(0, "grep -qx two sub/f")
	h.dir = live
	h.run(0, "dfs snapshot restore site/sub/f --at daily --yes; grep -qx two site/sub/f",
		"dfs snapshot remove daily --path site --yes; test -d .dfs-snapshots/daily", "! dfs snapshot remove daily --path site --yes", "dfs check")
}

package e2e

import "testing"

func TestHistoryOfAFolder(t *testing.T) {
	h := newHistory(t)
	h.run(0, `mkdir -p site/sub scratch home/project; echo one >site/sub/f; echo x >scratch/f; chmod 700 home; echo secret >home/project/env
		dfs snapshot create daily; echo two >site/sub/f
		dfs snapshot create daily --path site | grep -qx 'created snapshot daily of /site'; echo three >site/sub/f
		dfs snapshot create p --path /home/project --root; chmod 755 home`,
		"! dfs snapshot create daily --path site", "! dfs snapshot create x --path ''", "! dfs snapshot create x --path site/sub/f",
		`test "$(cat site/.dfs-snapshots/daily/sub/f site/sub/.snapshots/@now/f .dfs-snapshots/daily/site/sub/f)" = "$(printf 'two\ntwo\none')"`,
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

func TestOldPathsWhoseFoldersHaveMoved(t *testing.T) {
	h := newHistory(t)
	h.run(0, `mkdir -p site/img other/img d; echo a >site/img/a; echo V1 >d/pw; ln -s other same; dfs snapshot create one
		echo V2 >d/t; mv d/t d/pw; dfs snapshot create two; mv d e; dfs snapshot create three; rm -r e site; ln -s other site; echo new >other/img/new`,
		"dfs purge e/pw --yes | grep -q 'from 3 snapshots'; ! grep -r ^V .dfs-snapshots/",
		"dfs snapshot restore site/img --at one --yes 2>&1 | grep -q 'something else in snapshot one'; test -f other/img/new",
		"dfs log site/img/a 2>&1 | grep -q 'site is a symlink'", "dfs purge site/img/a --dry-run 2>&1 | grep -q 'site is a symlink'",
		"dfs trash restore . --since 1h --dry-run 2>&1 | grep -q 'names are taken.*/site'",
		"dfs snapshot restore same/img --at one --yes; test ! -e other/img/new",
		"dfs snapshot restore site --at one --yes; test ! -L site -a -f site/img/a")
}

func TestCommandsSayWhatTheHistoryOfAFolderLacks(t *testing.T) {
	h := newHistory(t)
	h.run(0, `mkdir -p z/in y/own g/x g/y k/own; echo ancient >y/own/f; echo precious >g/x/f; ln g/x/f g/y/f; dfs snapshot create 2h 2>&1 | grep -q 'also a time'
		dfs snapshot create z1 --path z/in; echo one >z/in/f; dfs snapshot create z2 --path z/in; rm z/in/f; dfs snapshot create z3 --path z/in; rm -r z/in`,
		"dfs log z/in/f 2>&1 | grep -q 'z2 of /z/in'", "dfs log z/in/never 2>&1 | grep -q 'no snapshot has it: '",
		"dfs snapshot restore z/in/f --at z3 2>&1 | grep -q 'snapshot z3 .*no such file or directory: see .dfs log'",
		"dfs snapshot restore z/in --at z2 --yes; dfs log z/in/f 2>&1 | grep -q 'z2 of /z/in'",
		"mkdir -p up/in; dfs snapshot create u --path up/in; rm -r up; dfs snapshot restore up/in --at u --dry-run 2>&1 | grep -q '/up is above .* 0755'",
		`dfs snapshot create one --path g/y 2>&1 | grep -q 'these do: "f"'`, "! dfs snapshot create two --path g/y",
		`dfs snapshot schedule off --path g/y 2>&1 | grep -q 'these do: "f"'`, `dfs snapshot limit g/x 1G 2>&1 | grep -q 'these do: "f"'`,
		"dfs quota set --user 1007 0 2>&1 | grep -q '0 means none'", "! dfs quota set --user 1007 none 2>&1 | grep note",
		"dfs free-space --keep -1h --yes 2>&1 | grep -q 'not negative'",
		"! dfs snapshot schedule off --path y/own 2>&1 | grep note", "dfs snapshot schedule off --path k/own; echo new >y/own/f")
	// Each of the two schedules has a snapshot that leaves y/own out.
	for _, folder := range []string{".", "y"} {
		h.run(0, "F="+folder+`; dfs snapshot schedule 1s --keep-all 1m --keep-hourly 1h --keep-daily 1d --path $F
			own() { dfs snapshot list --path $F | grep "^@.* /${F#.}\$" | tail -1 | cut -d' ' -f1; }
			for i in $(seq 600); do test -n "$(own)" && break; touch y; sleep 0.1; done
			dfs snapshot schedule off --path $F; S=$(own)
			dfs snapshot restore y/own --at $S --yes 2>&1 | grep -q 'leaves y/own out'
			dfs snapshot diff /y/own/f --root --since $S 2>&1 | grep -q 'leaves /y/own/f out'; grep -qx new y/own/f`)
	}
	h.run(0, `S=$(dfs snapshot list | grep ^@ | tail -1 | cut -d' ' -f1); dfs snapshot hold $S
		dfs snapshot remove $S --yes 2>&1 | grep -q 'is held'; rmdir .dfs-snapshots/$S 2>&1 | grep -q busy
		mkdir k/new; mv k/own k/new/own; touch k/more; dfs snapshot restore k --at $S --yes 2>&1 | grep -c -e 'removes 1\.' -e ' 1 removed' | grep -qx 2`)
}

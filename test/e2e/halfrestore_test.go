package e2e

import "testing"

func TestHalfARestoreTakesNoGoodFilesAndStaysKnown(t *testing.T) {
	a, other := newHistory(t), newCluster(t, options{masters: 1})
	b := history{other, t, other.mount(t).dir}
	a.startMirror()
	b.startMirror()
	env := "V=" + t.TempDir() + "; export DFS_MANIFEST=$V/manifest RESTIC_PASSWORD_FILE=$V/pw; marked() { getfattr -n trusted.dfs.restoring $1; }; "
	a.run(0, env+`echo secret >$V/pw; mkdir -p top/a top/b/in top/c q; echo x >top/c/f; head -c 3M /dev/urandom >top/b/in/f; cp -a top good; cp -a top fine
		dfs backup add top $V/r; dfs quota set q 1M; `+failsWith("dfs backup restore $V/r q/half -y", "quota")+"dfs quota set q 1G",
		env+failsWith("dfs import q/half good --delete -y --allow-new-readers", "removes nothing")+"test -s good/c/f; marked good",
		env+failsWith("dfs backup add q/half $V/half", "half the result")+failsWith("dfs backup restore $V/half new --only c -y", "go on with --id")+
			failsWith("dfs backup restore $V/half fine --delete -y --allow-new-readers --id $(ls $V/half/snapshots)", "removes nothing")+"test -s fine/c/f; marked fine",
		env+"export DFS_MASTERS="+a.addrs[0]+"; dfs auth require; dfs auth token --role mirror --path /q/half/a -o name >$V/token")
	b.run(0, env+failsWith("dfs mirror add "+a.addrs[0]+" part --token-file $V/token", "half the result")+failsWith("dfs mirror promote part", "not finished")+"marked part")
	a.run(0, failsWith("dfs mirror demote q/half/a --no-wait", "is not finished"),
		env+"dfs backup restore $V/r q/half --only c -y; marked q/half",
		env+"dfs backup restore $V/r q/half/b --only b -y; test $(stat -c %a q/half/b) = 755",
		env+"dfs backup restore $V/r q/half -y --allow-new-readers; dfs backup now q/half")
}

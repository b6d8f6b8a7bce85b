package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"dfs/internal/cli"
)

// A healthCode explains one reason why a cluster is not healthy. The masters send the code with
// the current details; this is the general meaning.
type healthCode struct {
	code    string
	meaning string
	next    string
}

// healthCodes lists all codes. A test compares it with those that the masters send.
var healthCodes = []healthCode{
	{"MASTER_DOWN", "A master does not answer. The other masters are a majority, so nothing is lost and the cluster works. It may stop working if another master fails.", "start dfs-master there again with its own folder; if its disk is lost, run 'dfs master remove NAME' and start a master with an empty folder"},
	{"MASTER_FULL", "The disk of a master has less free space than its reserve. A leader hands over to a master that has room. If too few masters have room, programs cannot create or write files; reads and deletes work.", "free space on that disk, or delete files of the cluster"},
	{"MASTER_FEW", "The cluster has fewer masters than expected, so fewer of them may fail.", "start the missing masters with --join"},
	{"NO_CHUNK_SERVERS", "No chunk server has joined. Names and folders work, but programs cannot write data.", "start dfs-chunk with --masters on at least as many machines as the policy has copies"},
	{"CHUNKS_UNREADABLE", "Some data has no copy on a server that is up (with erasure coding: too few fragments). Programs cannot read it until a server is back.", "start the servers that are down; dfs status names them"},
	{"REPAIRING", "Some data has fewer copies than its policy wants. The servers restore them, the most endangered data first.", "nothing; if data waits for a server that is down, start that server, or wait until other servers take over (repair-after)"},
	{"SERVER_DOWN", "A chunk server does not answer. Programs use the other copies of its data.", "start dfs-chunk there again with its own folders"},
	{"SERVER_MAINTENANCE", "A chunk server is down on purpose. No other server takes over its data before the announced time is over.", "start dfs-chunk there again in time; 'dfs servers maintenance NAME --end' ends the maintenance"},
	{"SERVER_DRAINED", "A chunk server was drained, and is safe to remove.", "run 'dfs servers remove NAME', or 'dfs servers resume NAME' to keep it"},
	{"SERVER_DRAINING", "A chunk server is being drained: its data moves to the other servers.", "wait; 'dfs servers resume NAME' cancels the drain"},
	{"SERVER_SLOW", "The disks of a chunk server are much slower than those of other servers. Programs use the other servers where they can, and this one restores later what it missed.", "check its disks, and what else uses them"},
	{"DISK_HUNG", "A disk of a chunk server does not answer. The server uses its other disks. After 10 minutes (repair-after) the data of this disk is restored elsewhere.", "read the kernel's log there; replace the disk, or start dfs-chunk without its folder"},
	{"DISK_UNREADABLE", "A disk of a chunk server fails. Its data is restored from other servers: at once if the server started without this disk, else after 10 minutes (repair-after).", "read the log of dfs-chunk there; replace the disk and start dfs-chunk again"},
	{"SERVER_FULL", "A chunk server has no free space above its reserve. It takes no new data; reads and deletes work.", "delete files, or add servers or disks"},
	{"WAITING_FOR_CLIENTS", "A new leader waits for the mounts of the last one. It answers programs when all mounts have reported their changes, or their leases have expired.", "nothing: this takes a few seconds"},
	{"OPEN_TO_ALL", "The cluster gives certificates to its programs, and lets in programs that have none. Any program that reaches its ports can read and change everything.", "run 'dfs auth status' to see which programs have none, then 'dfs auth require'"},
	{"OLD_AUTHORITY", "'dfs auth enable --new-ca' has made a new authority. Certificates of the old one still count, also those that a thief may have made.", "run 'dfs auth status' to see which programs have no new certificate yet, then 'dfs auth require'"},
	{"PG_DEGRADED", "Some placement groups have fewer servers than their policy wants. New data gets fewer copies.", "start the servers that are down"},
	{"PG_UNWRITABLE", "Some placement groups have too few servers for writes. Programs that write there wait.", "start the servers that are down"},
	{"POLICY_UNSATISFIED", "A policy in use needs more chunk servers than the cluster has.", "add chunk servers"},
	{"QUOTA_NEAR", "Some quota has a tenth or less left. At its limit, programs get \"Disk quota exceeded\".", "run 'dfs quota list'; remove files, or raise the limit with 'dfs quota set'"},
	{"HISTORY_SHORTENED", "A chunk server has less than a sixteenth of its space free, or the masters' disks are full. The leader has freed scheduled snapshots and trash early, and creates no snapshots meanwhile. Lost files may not come back.", "delete files, remove snapshots that users have made, or add servers or disks"},
	{"BACKUP_OLD", "The masters copy the metadata to chunk servers every hour (backup-every). No copy has succeeded for three times as long. If the disks of all masters were lost now, the changes since then would be lost too.", "read the reason in dfs status; 'dfs meta backup FILE' makes a copy by hand"},
}

// healthView is the schema of `dfs health explain -o json`.
type healthView struct {
	Schema  string       `json:"schema"` // dfs.health/v1
	Code    string       `json:"code"`
	Meaning string       `json:"meaning"`
	Next    string       `json:"next"`
	Here    []reasonView `json:"here"` // the current reasons in this cluster
}

func newHealth(g *global) *cobra.Command {
	explain := &cobra.Command{
		Use:     "explain CODE",
		Short:   "Explain a health code, its cause here, and what to do",
		Example: "  dfs health explain SERVER_DOWN",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := explainCode(args[0])
			if err != nil {
				return err
			}
			// The general meaning is useful even if no cluster answers.
			if status, err := g.fetchStatus(cmd.Context()); err != nil {
				fmt.Fprintln(cmd.ErrOrStderr(), "cannot ask the cluster whether it has this problem now:", err)
			} else {
				for _, r := range status.Reasons {
					if r.Code == v.Code {
						v.Here = append(v.Here, r)
					}
				}
			}
			return g.emit(cmd, v, v.table(), nil)
		},
	}
	return cli.Group(&cobra.Command{Use: "health", Short: "Explain health codes"}, explain)
}

func explainCode(code string) (healthView, error) {
	code = strings.ToUpper(code)
	i := slices.IndexFunc(healthCodes, func(c healthCode) bool { return c.code == code })
	if i < 0 {
		var known []string
		for _, c := range healthCodes {
			known = append(known, c.code)
		}
		return healthView{}, cli.Usagef("no health code %s: there are %s", code, strings.Join(known, ", "))
	}
	c := healthCodes[i]
	return healthView{Schema: "dfs.health/v1", Code: c.code, Meaning: c.meaning, Next: c.next, Here: []reasonView{}}, nil
}

func (v healthView) table() table {
	t := table{columns: []string{"CODE", v.Code}, rows: [][]string{{"meaning", v.Meaning}, {"next", v.Next}}}
	for _, r := range v.Here {
		t.rows = append(t.rows, []string{"here", r.Message})
	}
	return t
}

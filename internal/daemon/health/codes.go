// Package health has the health codes of a cluster, and what is made from them: alert rules for Prometheus, and calls of
// a hook. The masters, the dfs command and the packages all use this one list.
package health

import (
	"slices"
	"time"
)

// Severities of reasons.
const (
	Note     = "note" // the cluster still counts as healthy
	Warning  = "warning"
	Critical = "critical"
)

// Code is one kind of reason why a cluster is not healthy. The leader sends it with the current details.
type Code struct {
	Name          string
	Severity      string        // the usual one
	AlertAfter    time.Duration // a restart or a routine job is over earlier
	StopsRestarts bool          // the restart of another daemon could stop programs meanwhile
	Meaning       string
	Next          string
}

// NoLeader is the one code that no leader sends.
const NoLeader = "NO_LEADER"

// KeepOldDisk ends each advice to replace a disk. That no file is lost is not enough: only repair reads the other
// copies, and it may find them damaged.
const KeepOldDisk = "keep the old disk until 'dfs status' is healthy and 'dfs check --quick' succeeds"

// Codes lists all codes. A test compares it with those that the leader sends.
var Codes = []Code{
	{
		Name: "MASTER_DOWN", Severity: Warning, AlertAfter: 3 * time.Minute, StopsRestarts: true,
		Meaning: "A master does not answer. The other masters are a majority, so nothing is lost and the cluster works. It may stop working if another master fails.",
		Next:    "start dfs-master there again with its own folder; if its disk is lost, run 'dfs master remove NAME' and start a master with an empty folder",
	},
	{
		Name: NoLeader, Severity: Critical, AlertAfter: time.Minute, StopsRestarts: true,
		Meaning: "No master leads, because fewer than a majority of the masters reach each other. Programs wait, and fail after op-timeout. Nothing that was acknowledged is lost.",
		Next:    "start the masters that are down, and check the network between them; if most masters are lost for good, run 'dfs master recover' on one that is left",
	},
	{
		Name: "MASTER_FULL", Severity: Warning, AlertAfter: 3 * time.Minute,
		Meaning: "The disk of a master has less free space than its reserve. A leader hands over to a master with free space. If too few masters have any, programs cannot create or write files; reads and deletes work.",
		Next:    "free space on that disk, or delete files of the cluster",
	},
	{
		Name: "MASTER_DAMAGED", Severity: Warning, StopsRestarts: true, AlertAfter: 30 * time.Second,
		Meaning: "A master has a damaged file, runs on an old copy of its folder, or its metadata differs from the majority. It refills from the other masters by itself if they are a majority. The warning stays for a minute.",
		Next:    "start the masters that are down, and check the disk and the memory of that machine; for a single master, dfs status has the steps",
	},
	{
		Name: "MASTER_REFILLED", Severity: Note, AlertAfter: 15 * time.Minute,
		Meaning: "A master was damaged, and has got the metadata anew from the other masters. It keeps the damaged files for study.",
		Next:    "check the disk and the memory of that machine, then remove the folder 'damaged' in the master's folder",
	},
	{
		Name: "MASTERS_DIFFER", Severity: Critical, AlertAfter: time.Minute, StopsRestarts: true,
		Meaning: "Masters have different metadata after the same changes, and no majority agrees. The cluster works with the leader's metadata, and deletes nothing by itself.",
		Next:    "start the masters that are down, so that a majority decides; if all run, keep their folders, and read 'A damaged master' in the manual",
	},
	{
		Name: "MASTER_COPIED", Severity: Warning, AlertAfter: 3 * time.Minute,
		Meaning: "A second process was started on a copy of a running master's folder. The leader has refused it.",
		Next:    "stop the copy; to add a master, start it with an empty folder",
	},
	{
		Name: "MASTER_SLOW", Severity: Warning, AlertAfter: 15 * time.Minute,
		Meaning: "The disk of a master takes much longer for a sync than that of another master, or over a second. Each change waits for the leader's disk, so a slow leader hands over to a faster master. As a note: its answers often reach the leader late.",
		Next:    "check its disk, and what else uses it; for a note, check the load and the links of both machines",
	},
	{
		Name: "PEER_UNREACHABLE", Severity: Warning, AlertAfter: 3 * time.Minute,
		Meaning: "A master or chunk server runs, but some mounts or daemons cannot reach it, or only with small packets. Mounts write around such a chunk server, and reach the leader through another master. A leader that most of them cannot reach hands over.",
		Next:    "run 'dfs doctor' on both ends; check the firewalls, routes and MTU between them",
	},
	{
		Name: "MASTER_FEW", Severity: Warning, AlertAfter: 15 * time.Minute,
		Meaning: "The cluster has fewer masters than expected, so fewer of them may fail.",
		Next:    "start the missing masters with --join",
	},
	{
		Name: "METADATA_OLD", Severity: Critical, AlertAfter: time.Minute, StopsRestarts: true,
		Meaning: "A chunk server knows changes that the masters lack: they run on older copies of their folders. The leader changes and deletes nothing, so programs wait and fail. If programs have written on the older copies too, there are two histories, and only one can go on.",
		Next:    "stop the masters, move their folders aside, put their newest folders back, and start them; only if those are lost or get this status too, run 'dfs master recover --renumber --dir DIR' on one stopped master",
	},
	{
		Name: "DELETIONS_STOPPED", Severity: Warning, AlertAfter: 15 * time.Minute,
		Meaning: "The leader doubts the clocks or the metadata, so it frees no space, and trash, snapshots and uploads do not expire. Programs go on while there is free space.",
		Next:    "mend the cause that dfs status names; deletions then go on by themselves",
	},
	{
		Name: "CLOCK_WRONG", Severity: Warning, AlertAfter: 5 * time.Minute,
		Meaning: "The clock of a master or a chunk server differs from the majority by more than a minute. Files get the time of the majority. A master with such a clock hands leadership over, and deletions stop.",
		Next:    "set that clock, for example with 'timedatectl set-ntp true' on its machine",
	},
	{
		Name: "CLOCK_JUMPED", Severity: Note, AlertAfter: 5 * time.Minute,
		Meaning: "Most clocks of the cluster have jumped together, or the cluster was off for more than 30 days. Files get the new time. Trash and snapshots have not aged by the jump.",
		Next:    "nothing if the new time is right; else set the clocks",
	},
	{
		Name: "NO_CHUNK_SERVERS", Severity: Critical, AlertAfter: time.Minute,
		Meaning: "No chunk server has joined. Names and folders work, but programs cannot write data.",
		Next:    "start dfs-chunk with --masters on at least as many machines as the policy has copies",
	},
	{
		Name: "CHUNKS_UNREADABLE", Severity: Critical, AlertAfter: time.Minute, StopsRestarts: true,
		Meaning: "Some data has no copy on a server that is up (with erasure coding: too few fragments). Programs cannot read it until a server is back.",
		Next:    "start the servers that are down; 'dfs status' names them, and 'dfs check --lost' the files",
	},
	{
		Name: "REPAIRING", Severity: Warning, AlertAfter: time.Hour, StopsRestarts: true,
		Meaning: "Some data has fewer copies than its policy wants, or a restarted server is still checking that. The servers restore the copies, the most endangered data first.",
		Next:    "nothing; if data waits for a server that is down, start that server, or wait until other servers take over (repair-after)",
	},
	{
		Name: "SERVER_DOWN", Severity: Warning, AlertAfter: 3 * time.Minute, StopsRestarts: true,
		Meaning: "A chunk server does not answer, or does not find the leader. Programs use the other copies of its data.",
		Next:    "start dfs-chunk there again with its own folders",
	},
	{
		Name: "SERVER_MAINTENANCE", Severity: Warning, AlertAfter: 6 * time.Hour, StopsRestarts: true,
		Meaning: "A chunk server is down on purpose. No other server takes over its data before the announced time is over.",
		Next:    "start dfs-chunk there again in time; 'dfs servers maintenance NAME --end' ends the maintenance",
	},
	{
		Name: "SERVER_DRAINED", Severity: Warning, AlertAfter: time.Hour,
		Meaning: "A chunk server was drained, and is safe to remove.",
		Next:    "run 'dfs servers remove NAME', or 'dfs servers resume NAME' to keep it",
	},
	{
		Name: "SERVER_DRAINING", Severity: Warning, AlertAfter: 24 * time.Hour,
		Meaning: "A chunk server is being drained: its data moves to the other servers.",
		Next:    "wait; 'dfs servers resume NAME' cancels the drain",
	},
	{
		Name: "SERVER_COPIED", Severity: Warning, AlertAfter: 3 * time.Minute,
		Meaning: "Two chunk servers run on copies of the same folders, and the leader uses one. Each may have data that the other lacks.",
		Next:    "stop the copy, and keep its folders until 'dfs check --quick --repair' succeeds",
	},
	{
		Name: "SERVER_SLOW", Severity: Warning, AlertAfter: 15 * time.Minute,
		Meaning: "The disks of a chunk server are much slower than those of other servers, or (as a note) writers find it late again and again. Programs use the other servers where they can, and this one restores later what it missed.",
		Next:    "check its disks, what else uses them, and its link",
	},
	{
		Name: "DISK_HUNG", Severity: Warning, AlertAfter: 3 * time.Minute,
		Meaning: "A disk of a master or a chunk server does not answer. Another master leads in place of such a master. A chunk server uses its other disks. After 10 minutes (repair-after) the data of this disk is restored elsewhere.",
		Next:    "read the kernel's log there; replace the disk, or take its folder out of the settings, and reboot that machine; " + KeepOldDisk,
	},
	{
		Name: "DISK_UNREADABLE", Severity: Warning, AlertAfter: 3 * time.Minute,
		Meaning: "A disk of a chunk server fails, or is not mounted. Its data is restored from other servers: at once if the server started without this disk, else after 10 minutes (repair-after).",
		Next:    "read the log of dfs-chunk there; mount or replace the disk, and start dfs-chunk again; " + KeepOldDisk,
	},
	{
		Name: "SERVER_FULL", Severity: Warning, AlertAfter: 3 * time.Minute,
		Meaning: "A chunk server has no free space above its reserve. It takes no new data; reads and deletes work.",
		Next:    "delete files, or add servers or disks",
	},
	{
		Name: "CLASS_NEARLY_FULL", Severity: Warning, AlertAfter: 3 * time.Minute,
		Meaning: "The chunk servers of one class have less than a tenth of their space free. When they are full, writes to that class fail, even if other classes have room.",
		Next:    "delete files, add servers or disks to the class, or move files to another one with 'dfs policy age'",
	},
	{
		Name: "AGING_STUCK", Severity: Note, AlertAfter: time.Hour,
		Meaning: "Files that are due by an aging rule or an S3 transition could not be moved. They stay where they are, and the leader tries again.",
		Next:    "mend the cause that the message names",
	},
	{
		Name: "SPACE_KEPT", Severity: Note, AlertAfter: 3 * time.Minute,
		Meaning: "Space is short while a setting keeps bytes that no file needs. After a restore or a recovery, removing older files frees nothing (keep-unknown-until). The bytes of a backup file go when writers need the space (keep-dead-until).",
		Next:    "add space; 'dfs status' names the setting",
	},
	{
		Name: "WRITES_DROPPED", Severity: Note, AlertAfter: 3 * time.Minute,
		Meaning: "A mount has died before it reported its last writes, and no chunk server has them whole. After a power cut they were probably not synced yet; else all their copies were damaged or lost. The note stays for a week.",
		Next:    "check the files that this mount wrote last",
	},
	{
		Name: "WAITING_FOR_CLIENTS", Severity: Warning, AlertAfter: 3 * time.Minute, StopsRestarts: true,
		Meaning: "Programs wait for a mount. A new leader answers when all mounts of the last one have reported their changes, or their leases have expired. Or a mount is slow to write back a file that another client needs.",
		Next:    "nothing after a failover, which takes a few seconds; else check the mount that 'dfs status' names",
	},
	{
		Name: "OPEN_TO_ALL", Severity: Note, AlertAfter: time.Hour,
		Meaning: "The cluster gives certificates to its programs, and lets in programs that have none. Any program that reaches its ports can read and change everything.",
		Next:    "run 'dfs auth status' to see which programs have none, then 'dfs auth require'",
	},
	{
		Name: "OLD_AUTHORITY", Severity: Note, AlertAfter: 24 * time.Hour,
		Meaning: "'dfs auth enable --new-ca' has made a new CA. Certificates of the old one still count, also those that a thief may have made.",
		Next:    "run 'dfs auth status' to see which programs have no new certificate yet, then 'dfs auth require'",
	},
	{
		Name: "PG_DEGRADED", Severity: Warning, AlertAfter: 3 * time.Minute, StopsRestarts: true,
		Meaning: "Some placement groups have fewer servers than their policy wants. New data gets fewer copies.",
		Next:    "start the servers that are down",
	},
	{
		Name: "PG_UNWRITABLE", Severity: Critical, AlertAfter: time.Minute, StopsRestarts: true,
		Meaning: "Some placement groups have too few servers for writes. Programs that write there wait.",
		Next:    "start the servers that are down",
	},
	{
		Name: "POLICY_UNSATISFIED", Severity: Warning, AlertAfter: 15 * time.Minute,
		Meaning: "A policy in use needs more chunk servers than the cluster has.",
		Next:    "add chunk servers",
	},
	{
		Name: "QUOTA_NEAR", Severity: Note, AlertAfter: 3 * time.Minute,
		Meaning: "Some quota has a tenth or less left. At its limit, programs get \"Disk quota exceeded\".",
		Next:    "run 'dfs quota list'; remove files, or raise the limit with 'dfs quota set'",
	},
	{
		Name: "QUOTA_SOFT", Severity: Note, AlertAfter: 3 * time.Minute,
		Meaning: "Some use is above the soft limit of its quota. When the grace time is over, programs get \"Disk quota exceeded\".",
		Next:    "run 'dfs quota list'; remove files, or raise the limit with 'dfs quota set --soft'",
	},
	{
		Name: "HISTORY_SHORTENED", Severity: Note, AlertAfter: 3 * time.Minute,
		Meaning: "Too many chunk servers have less than a sixteenth of their space free, or the masters' disks are full. The leader frees scheduled snapshots and trash early where that ends the shortage, and creates no snapshots meanwhile. Lost files may not come back.",
		Next:    "delete files, remove snapshots that users have made, or add servers or disks",
	},
	{
		Name: "HISTORY_AT_FLOOR", Severity: Note, AlertAfter: 3 * time.Minute,
		Meaning: "Space is short, or the history of a folder is above its limit. Only the minimum retention (snapshot-floor) is left, which the leader does not free. Writers get \"No space left on device\" when the servers are full. A program may have overwritten or removed many files.",
		Next:    "look at 'dfs snapshot usage', and restore what you need; then add space, or run the 'dfs free-space' that 'dfs status' names",
	},
	{
		Name: "SNAPSHOT_INCOMPLETE", Severity: Note, AlertAfter: 3 * time.Minute,
		Meaning: "Hard links from before an upgrade cross the boundary of a subvolume that has its own schedule. Snapshots of only one side lack such files. So new scheduled snapshots above include the whole subvolume, which takes space, and a restore from them changes it too.",
		Next:    "give the folder its schedule again: 'dfs snapshot schedule' then lists the links to replace by copies",
	},
	{
		Name: "SNAPSHOT_OLD", Severity: Note, AlertAfter: 3 * time.Minute,
		Meaning: "Files have changed, and the schedule has missed three snapshots or more in a row. Space may be short. What programs have written since the newest snapshot cannot come back.",
		Next:    "free some space if it is short; else read the leader's log",
	},
	{
		Name: "BOUND_NEAR", Severity: Note, AlertAfter: 15 * time.Minute,
		Meaning: "The cluster uses four fifths or more of a fixed bound, such as that of sessions or of chunk servers. At the bound, the leader refuses the next one.",
		Next:    "dfs status names the bound, and what to do",
	},
	{
		Name: "SCRUB_LATE", Severity: Note, AlertAfter: time.Hour,
		Meaning: "A chunk server cannot read and check all its data within scrub-every. Damage in data that no program reads stays unnoticed for longer.",
		Next:    "raise or unset scrub-rate, or raise scrub-every, with 'dfs config set'; 'dfs jobs list' shows how far each scrub is",
	},
	{
		Name: "BACKUP_OLD", Severity: Warning, AlertAfter: 3 * time.Minute,
		Meaning: "The masters copy the metadata to chunk servers every hour (backup-every). No copy has succeeded for three times as long. If the disks of all masters were lost now, the changes since then would be lost too.",
		Next:    "read the reason in dfs status; 'dfs meta backup FILE' makes a copy by hand",
	},
	{
		Name: "BACKUP_LATE", Severity: Warning, AlertAfter: 3 * time.Minute,
		Meaning: "No dfs-mirror has run for three minutes, three tries in a row have failed or wait for an admin, or a round is two hours overdue. With an interval below an hour, and while a round goes on, the newest whole backup may be three intervals old, and at least ten minutes.",
		Next:    "read the reason in 'dfs backup list', mend it, and run 'dfs backup now'",
	},
	{
		Name: "BACKUP_DIFFERS", Severity: Warning, AlertAfter: 3 * time.Minute,
		Meaning: "A verification has found that a backup is damaged, or differs from the snapshot that it was made of.",
		Next:    "run 'dfs backup verify', which says how to mend the repository",
	},
	{
		Name: "MIRROR_LATE", Severity: Warning, AlertAfter: 3 * time.Minute,
		Meaning: "No dfs-mirror has run for three minutes, three tries in a row have failed or wait for an admin, or a round is two hours overdue. With an interval below an hour, and while a round goes on, the newest whole snapshot may be three intervals old, and at least ten minutes. The source shows a mirror that is too old, too.",
		Next:    "read the reason in 'dfs mirror list' at the target; if that follows no more, run 'dfs mirror remove' at the source",
	},
	{
		Name: "MIRROR_DIFFERS", Severity: Warning, AlertAfter: 3 * time.Minute,
		Meaning: "A verification has found that a snapshot of a mirror differs from that of its source. The next round compares all bytes, and repairs the folder.",
		Next:    "run 'dfs mirror verify' after that round, and report the message as a bug",
	},
	{
		Name: "MIRROR_REPLACED", Severity: Note, AlertAfter: 3 * time.Minute,
		Meaning: "One round has removed or replaced a quarter of a mirror's bytes, as ransomware or a wrong rm at the source would. The snapshot from before does not expire.",
		Next:    "if the change was meant, run 'dfs mirror accept'",
	},
	{
		Name: "WEBHOOK_LATE", Severity: Warning, AlertAfter: 3 * time.Minute,
		Meaning: "An event of a bucket has waited 30 seconds for its webhook, or no gateway has delivered to the webhook for two minutes. Uploads do not wait, and the events are posted later. If too many pile up, new objects are still announced, but removals are not.",
		Next:    "read the reason in 'dfs s3 webhook list'; mend the receiver, or correct its address with 'dfs s3 webhook add --replace'",
	},
	{
		Name: "WEBHOOK_GAP", Severity: Note, AlertAfter: 3 * time.Minute,
		Meaning: "Within the last day, a webhook that wants removals may have missed some. The masters no longer had the changes when a gateway asked for them, or a folder has left the bucket with its contents. New objects are announced all the same.",
		Next:    "if the receiver keeps a list of objects, compare that with the bucket",
	},
}

// Find returns a code by its name; nil when there is none.
func Find(name string) *Code {
	if i := slices.IndexFunc(Codes, func(c Code) bool { return c.Name == name }); i >= 0 {
		return &Codes[i]
	}
	return nil
}

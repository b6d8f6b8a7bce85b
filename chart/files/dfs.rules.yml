groups:
  - name: dfs
    rules:
      - alert: DfsMasterDown
        expr: (max by (job, code, severity) (dfs_health_reasons{code="MASTER_DOWN"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="MASTER_DOWN"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: A master does not answer. The other masters are a majority, so nothing is lost and the cluster works. It may stop working if another master fails.
          next: start dfs-master there again with its own folder; if its disk is lost, run 'dfs master remove NAME' and start a master with an empty folder
          summary: A master does not answer
      - alert: DfsNoLeader
        expr: (max by (job) (dfs_master_leading) or max by (job) (last_over_time(dfs_master_leading[1d])) * 0) == 0
        for: 60s
        labels:
          code: NO_LEADER
          severity: critical
        annotations:
          description: No master leads, because fewer than a majority of the masters reach each other. Programs wait, and fail after op-timeout. Nothing that was acknowledged is lost.
          next: start the masters that are down, and check the network between them; if most masters are lost for good, run 'dfs master recover' on one that is left
          summary: No master leads, because fewer than a majority of the masters reach each other
      - alert: DfsMasterFull
        expr: (max by (job, code, severity) (dfs_health_reasons{code="MASTER_FULL"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="MASTER_FULL"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: The disk of a master has less free space than its reserve. A leader hands over to a master with free space. If too few masters have any, programs cannot create or write files; reads and deletes work.
          next: free space on that disk, or delete files of the cluster
          summary: The disk of a master has less free space than its reserve
      - alert: DfsMasterDamaged
        expr: (max by (job, code, severity) (dfs_health_reasons{code="MASTER_DAMAGED"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="MASTER_DAMAGED"}[1m]))) > 0
        for: 30s
        labels: {}
        annotations:
          description: A master has a damaged file, runs on an old copy of its folder, or its metadata differs from the majority. It refills from the other masters by itself if they are a majority. The warning stays for a minute.
          next: start the masters that are down, and check the disk and the memory of that machine; for a single master, dfs status has the steps
          summary: A master has a damaged file, runs on an old copy of its folder, or its metadata differs from the majority
      - alert: DfsMasterRefilled
        expr: (max by (job, code, severity) (dfs_health_reasons{code="MASTER_REFILLED"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="MASTER_REFILLED"}[1m]))) > 0
        for: 900s
        labels: {}
        annotations:
          description: A master was damaged, and has got the metadata anew from the other masters. It keeps the damaged files for study.
          next: check the disk and the memory of that machine, then remove the folder 'damaged' in the master's folder
          summary: A master was damaged, and has got the metadata anew from the other masters
      - alert: DfsMastersDiffer
        expr: (max by (job, code, severity) (dfs_health_reasons{code="MASTERS_DIFFER"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="MASTERS_DIFFER"}[1m]))) > 0
        for: 60s
        labels: {}
        annotations:
          description: Masters have different metadata after the same changes, and no majority agrees. The cluster works with the leader's metadata, and deletes nothing by itself.
          next: start the masters that are down, so that a majority decides; if all run, keep their folders, and read 'A damaged master' in the manual
          summary: Masters have different metadata after the same changes, and no majority agrees
      - alert: DfsMasterCopied
        expr: (max by (job, code, severity) (dfs_health_reasons{code="MASTER_COPIED"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="MASTER_COPIED"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: A second process was started on a copy of a running master's folder. The leader has refused it.
          next: stop the copy; to add a master, start it with an empty folder
          summary: A second process was started on a copy of a running master's folder
      - alert: DfsMasterSlow
        expr: (max by (job, code, severity) (dfs_health_reasons{code="MASTER_SLOW"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="MASTER_SLOW"}[1m]))) > 0
        for: 900s
        labels: {}
        annotations:
          description: 'The disk of a master takes much longer for a sync than that of another master, or over a second. Each change waits for the leader''s disk, so a slow leader hands over to a faster master. As a note: its answers often reach the leader late.'
          next: check its disk, and what else uses it; for a note, check the load and the links of both machines
          summary: The disk of a master takes much longer for a sync than that of another master, or over a second
      - alert: DfsPeerUnreachable
        expr: (max by (job, code, severity) (dfs_health_reasons{code="PEER_UNREACHABLE"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="PEER_UNREACHABLE"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: A master or chunk server runs, but some mounts or daemons cannot reach it, or only with small packets. Mounts write around such a chunk server, and reach the leader through another master. A leader that most of them cannot reach hands over.
          next: run 'dfs doctor' on both ends; check the firewalls, routes and MTU between them
          summary: A master or chunk server runs, but some mounts or daemons cannot reach it, or only with small packets
      - alert: DfsMasterFew
        expr: (max by (job, code, severity) (dfs_health_reasons{code="MASTER_FEW"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="MASTER_FEW"}[1m]))) > 0
        for: 900s
        labels: {}
        annotations:
          description: The cluster has fewer masters than expected, so fewer of them may fail.
          next: start the missing masters with --join
          summary: The cluster has fewer masters than expected, so fewer of them may fail
      - alert: DfsMetadataOld
        expr: (max by (job, code, severity) (dfs_health_reasons{code="METADATA_OLD"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="METADATA_OLD"}[1m]))) > 0
        for: 60s
        labels: {}
        annotations:
          description: 'A chunk server knows changes that the masters lack: they run on older copies of their folders. The leader changes and deletes nothing, so programs wait and fail. If programs have written on the older copies too, there are two histories, and only one can go on.'
          next: stop the masters, move their folders aside, put their newest folders back, and start them; only if those are lost or get this status too, run 'dfs master recover --renumber --dir DIR' on one stopped master
          summary: 'A chunk server knows changes that the masters lack: they run on older copies of their folders'
      - alert: DfsDeletionsStopped
        expr: (max by (job, code, severity) (dfs_health_reasons{code="DELETIONS_STOPPED"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="DELETIONS_STOPPED"}[1m]))) > 0
        for: 900s
        labels: {}
        annotations:
          description: The leader doubts the clocks or the metadata, so it frees no space, and trash, snapshots and uploads do not expire. Programs go on while there is free space.
          next: mend the cause that dfs status names; deletions then go on by themselves
          summary: The leader doubts the clocks or the metadata, so it frees no space, and trash, snapshots and uploads do not expire
      - alert: DfsClockWrong
        expr: (max by (job, code, severity) (dfs_health_reasons{code="CLOCK_WRONG"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="CLOCK_WRONG"}[1m]))) > 0
        for: 300s
        labels: {}
        annotations:
          description: The clock of a master or a chunk server differs from the majority by more than a minute. Files get the time of the majority. A master with such a clock hands leadership over, and deletions stop.
          next: set that clock, for example with 'timedatectl set-ntp true' on its machine
          summary: The clock of a master or a chunk server differs from the majority by more than a minute
      - alert: DfsClockJumped
        expr: (max by (job, code, severity) (dfs_health_reasons{code="CLOCK_JUMPED"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="CLOCK_JUMPED"}[1m]))) > 0
        for: 300s
        labels: {}
        annotations:
          description: Most clocks of the cluster have jumped together, or the cluster was off for more than 30 days. Files get the new time. Trash and snapshots have not aged by the jump.
          next: nothing if the new time is right; else set the clocks
          summary: Most clocks of the cluster have jumped together, or the cluster was off for more than 30 days
      - alert: DfsNoChunkServers
        expr: (max by (job, code, severity) (dfs_health_reasons{code="NO_CHUNK_SERVERS"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="NO_CHUNK_SERVERS"}[1m]))) > 0
        for: 60s
        labels: {}
        annotations:
          description: No chunk server has joined. Names and folders work, but programs cannot write data.
          next: start dfs-chunk with --masters on at least as many machines as the policy has copies
          summary: No chunk server has joined
      - alert: DfsChunksUnreadable
        expr: (max by (job, code, severity) (dfs_health_reasons{code="CHUNKS_UNREADABLE"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="CHUNKS_UNREADABLE"}[1m]))) > 0
        for: 60s
        labels: {}
        annotations:
          description: 'Some data has no copy on a server that is up (with erasure coding: too few fragments). Programs cannot read it until a server is back.'
          next: start the servers that are down; 'dfs status' names them, and 'dfs check --lost' the files
          summary: 'Some data has no copy on a server that is up (with erasure coding: too few fragments)'
      - alert: DfsRepairing
        expr: (max by (job, code, severity) (dfs_health_reasons{code="REPAIRING"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="REPAIRING"}[1m]))) > 0
        for: 3600s
        labels: {}
        annotations:
          description: Some data has fewer copies than its policy wants, or a restarted server is still checking that. The servers restore the copies, the most endangered data first.
          next: nothing; if data waits for a server that is down, start that server, or wait until other servers take over (repair-after)
          summary: Some data has fewer copies than its policy wants, or a restarted server is still checking that
      - alert: DfsServerDown
        expr: (max by (job, code, severity) (dfs_health_reasons{code="SERVER_DOWN"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="SERVER_DOWN"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: A chunk server does not answer, or does not find the leader. Programs use the other copies of its data.
          next: start dfs-chunk there again with its own folders
          summary: A chunk server does not answer, or does not find the leader
      - alert: DfsServerMaintenance
        expr: (max by (job, code, severity) (dfs_health_reasons{code="SERVER_MAINTENANCE"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="SERVER_MAINTENANCE"}[1m]))) > 0
        for: 21600s
        labels: {}
        annotations:
          description: A chunk server is down on purpose. No other server takes over its data before the announced time is over.
          next: start dfs-chunk there again in time; 'dfs servers maintenance NAME --end' ends the maintenance
          summary: A chunk server is down on purpose
      - alert: DfsServerDrained
        expr: (max by (job, code, severity) (dfs_health_reasons{code="SERVER_DRAINED"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="SERVER_DRAINED"}[1m]))) > 0
        for: 3600s
        labels: {}
        annotations:
          description: A chunk server was drained, and is safe to remove.
          next: run 'dfs servers remove NAME', or 'dfs servers resume NAME' to keep it
          summary: A chunk server was drained, and is safe to remove
      - alert: DfsServerDraining
        expr: (max by (job, code, severity) (dfs_health_reasons{code="SERVER_DRAINING"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="SERVER_DRAINING"}[1m]))) > 0
        for: 86400s
        labels: {}
        annotations:
          description: 'A chunk server is being drained: its data moves to the other servers.'
          next: wait; 'dfs servers resume NAME' cancels the drain
          summary: 'A chunk server is being drained: its data moves to the other servers'
      - alert: DfsServerCopied
        expr: (max by (job, code, severity) (dfs_health_reasons{code="SERVER_COPIED"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="SERVER_COPIED"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: Two chunk servers run on copies of the same folders, and the leader uses one. Each may have data that the other lacks.
          next: stop the copy, and keep its folders until 'dfs check --quick --repair' succeeds
          summary: Two chunk servers run on copies of the same folders, and the leader uses one
      - alert: DfsServerSlow
        expr: (max by (job, code, severity) (dfs_health_reasons{code="SERVER_SLOW"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="SERVER_SLOW"}[1m]))) > 0
        for: 900s
        labels: {}
        annotations:
          description: The disks of a chunk server are much slower than those of other servers, or (as a note) writers find it late again and again. Programs use the other servers where they can, and this one restores later what it missed.
          next: check its disks, what else uses them, and its link
          summary: The disks of a chunk server are much slower than those of other servers, or (as a note) writers find it late again and again
      - alert: DfsDiskHung
        expr: (max by (job, code, severity) (dfs_health_reasons{code="DISK_HUNG"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="DISK_HUNG"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: A disk of a master or a chunk server does not answer. Another master leads in place of such a master. A chunk server uses its other disks. After 10 minutes (repair-after) the data of this disk is restored elsewhere.
          next: read the kernel's log there; replace the disk, or take its folder out of the settings, and reboot that machine; keep the old disk until 'dfs status' is healthy and 'dfs check --quick' succeeds
          summary: A disk of a master or a chunk server does not answer
      - alert: DfsDiskUnreadable
        expr: (max by (job, code, severity) (dfs_health_reasons{code="DISK_UNREADABLE"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="DISK_UNREADABLE"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: 'A disk of a chunk server fails, or is not mounted. Its data is restored from other servers: at once if the server started without this disk, else after 10 minutes (repair-after).'
          next: read the log of dfs-chunk there; mount or replace the disk, and start dfs-chunk again; keep the old disk until 'dfs status' is healthy and 'dfs check --quick' succeeds
          summary: A disk of a chunk server fails, or is not mounted
      - alert: DfsServerFull
        expr: (max by (job, code, severity) (dfs_health_reasons{code="SERVER_FULL"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="SERVER_FULL"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: A chunk server has no free space above its reserve. It takes no new data; reads and deletes work.
          next: delete files, or add servers or disks
          summary: A chunk server has no free space above its reserve
      - alert: DfsClassNearlyFull
        expr: (max by (job, code, severity) (dfs_health_reasons{code="CLASS_NEARLY_FULL"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="CLASS_NEARLY_FULL"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: The chunk servers of one class have less than a tenth of their space free. When they are full, writes to that class fail, even if other classes have room.
          next: delete files, add servers or disks to the class, or move files to another one with 'dfs policy age'
          summary: The chunk servers of one class have less than a tenth of their space free
      - alert: DfsAgingStuck
        expr: (max by (job, code, severity) (dfs_health_reasons{code="AGING_STUCK"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="AGING_STUCK"}[1m]))) > 0
        for: 3600s
        labels: {}
        annotations:
          description: Files that are due by an aging rule or an S3 transition could not be moved. They stay where they are, and the leader tries again.
          next: mend the cause that the message names
          summary: Files that are due by an aging rule or an S3 transition could not be moved
      - alert: DfsSpaceKept
        expr: (max by (job, code, severity) (dfs_health_reasons{code="SPACE_KEPT"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="SPACE_KEPT"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: Space is short while a setting keeps bytes that no file needs. After a restore or a recovery, removing older files frees nothing (keep-unknown-until). The bytes of a backup file go when writers need the space (keep-dead-until).
          next: add space; 'dfs status' names the setting
          summary: Space is short while a setting keeps bytes that no file needs
      - alert: DfsWritesDropped
        expr: (max by (job, code, severity) (dfs_health_reasons{code="WRITES_DROPPED"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="WRITES_DROPPED"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: A mount has died before it reported its last writes, and no chunk server has them whole. After a power cut they were probably not synced yet; else all their copies were damaged or lost. The note stays for a week.
          next: check the files that this mount wrote last
          summary: A mount has died before it reported its last writes, and no chunk server has them whole
      - alert: DfsWaitingForClients
        expr: (max by (job, code, severity) (dfs_health_reasons{code="WAITING_FOR_CLIENTS"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="WAITING_FOR_CLIENTS"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: Programs wait for a mount. A new leader answers when all mounts of the last one have reported their changes, or their leases have expired. Or a mount is slow to write back a file that another client needs.
          next: nothing after a failover, which takes a few seconds; else check the mount that 'dfs status' names
          summary: Programs wait for a mount
      - alert: DfsOpenToAll
        expr: (max by (job, code, severity) (dfs_health_reasons{code="OPEN_TO_ALL"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="OPEN_TO_ALL"}[1m]))) > 0
        for: 3600s
        labels: {}
        annotations:
          description: The cluster gives certificates to its programs, and lets in programs that have none. Any program that reaches its ports can read and change everything.
          next: run 'dfs auth status' to see which programs have none, then 'dfs auth require'
          summary: The cluster gives certificates to its programs, and lets in programs that have none
      - alert: DfsOldAuthority
        expr: (max by (job, code, severity) (dfs_health_reasons{code="OLD_AUTHORITY"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="OLD_AUTHORITY"}[1m]))) > 0
        for: 86400s
        labels: {}
        annotations:
          description: '''dfs auth enable --new-ca'' has made a new CA. Certificates of the old one still count, also those that a thief may have made.'
          next: run 'dfs auth status' to see which programs have no new certificate yet, then 'dfs auth require'
          summary: '''dfs auth enable --new-ca'' has made a new CA'
      - alert: DfsPgDegraded
        expr: (max by (job, code, severity) (dfs_health_reasons{code="PG_DEGRADED"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="PG_DEGRADED"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: Some placement groups have fewer servers than their policy wants. New data gets fewer copies.
          next: start the servers that are down
          summary: Some placement groups have fewer servers than their policy wants
      - alert: DfsPgUnwritable
        expr: (max by (job, code, severity) (dfs_health_reasons{code="PG_UNWRITABLE"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="PG_UNWRITABLE"}[1m]))) > 0
        for: 60s
        labels: {}
        annotations:
          description: Some placement groups have too few servers for writes. Programs that write there wait.
          next: start the servers that are down
          summary: Some placement groups have too few servers for writes
      - alert: DfsPolicyUnsatisfied
        expr: (max by (job, code, severity) (dfs_health_reasons{code="POLICY_UNSATISFIED"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="POLICY_UNSATISFIED"}[1m]))) > 0
        for: 900s
        labels: {}
        annotations:
          description: A policy in use needs more chunk servers than the cluster has.
          next: add chunk servers
          summary: A policy in use needs more chunk servers than the cluster has
      - alert: DfsQuotaNear
        expr: (max by (job, code, severity) (dfs_health_reasons{code="QUOTA_NEAR"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="QUOTA_NEAR"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: Some quota has a tenth or less left. At its limit, programs get "Disk quota exceeded".
          next: run 'dfs quota list'; remove files, or raise the limit with 'dfs quota set'
          summary: Some quota has a tenth or less left
      - alert: DfsQuotaSoft
        expr: (max by (job, code, severity) (dfs_health_reasons{code="QUOTA_SOFT"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="QUOTA_SOFT"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: Some use is above the soft limit of its quota. When the grace time is over, programs get "Disk quota exceeded".
          next: run 'dfs quota list'; remove files, or raise the limit with 'dfs quota set --soft'
          summary: Some use is above the soft limit of its quota
      - alert: DfsHistoryShortened
        expr: (max by (job, code, severity) (dfs_health_reasons{code="HISTORY_SHORTENED"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="HISTORY_SHORTENED"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: Too many chunk servers have less than a sixteenth of their space free, or the masters' disks are full. The leader frees scheduled snapshots and trash early where that ends the shortage, and creates no snapshots meanwhile. Lost files may not come back.
          next: delete files, remove snapshots that users have made, or add servers or disks
          summary: Too many chunk servers have less than a sixteenth of their space free, or the masters' disks are full
      - alert: DfsHistoryAtFloor
        expr: (max by (job, code, severity) (dfs_health_reasons{code="HISTORY_AT_FLOOR"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="HISTORY_AT_FLOOR"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: Space is short, or the history of a folder is above its limit. Only the minimum retention (snapshot-floor) is left, which the leader does not free. Writers get "No space left on device" when the servers are full. A program may have overwritten or removed many files.
          next: look at 'dfs snapshot usage', and restore what you need; then add space, or run the 'dfs free-space' that 'dfs status' names
          summary: Space is short, or the history of a folder is above its limit
      - alert: DfsSnapshotIncomplete
        expr: (max by (job, code, severity) (dfs_health_reasons{code="SNAPSHOT_INCOMPLETE"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="SNAPSHOT_INCOMPLETE"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: Hard links from before an upgrade cross the boundary of a subvolume that has its own schedule. Snapshots of only one side lack such files. So new scheduled snapshots above include the whole subvolume, which takes space, and a restore from them changes it too.
          next: 'give the folder its schedule again: ''dfs snapshot schedule'' then lists the links to replace by copies'
          summary: Hard links from before an upgrade cross the boundary of a subvolume that has its own schedule
      - alert: DfsSnapshotOld
        expr: (max by (job, code, severity) (dfs_health_reasons{code="SNAPSHOT_OLD"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="SNAPSHOT_OLD"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: Files have changed, and the schedule has missed three snapshots or more in a row. Space may be short. What programs have written since the newest snapshot cannot come back.
          next: free some space if it is short; else read the leader's log
          summary: Files have changed, and the schedule has missed three snapshots or more in a row
      - alert: DfsBoundNear
        expr: (max by (job, code, severity) (dfs_health_reasons{code="BOUND_NEAR"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="BOUND_NEAR"}[1m]))) > 0
        for: 900s
        labels: {}
        annotations:
          description: The cluster uses four fifths or more of a fixed bound, such as that of sessions or of chunk servers. At the bound, the leader refuses the next one.
          next: dfs status names the bound, and what to do
          summary: The cluster uses four fifths or more of a fixed bound, such as that of sessions or of chunk servers
      - alert: DfsScrubLate
        expr: (max by (job, code, severity) (dfs_health_reasons{code="SCRUB_LATE"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="SCRUB_LATE"}[1m]))) > 0
        for: 3600s
        labels: {}
        annotations:
          description: A chunk server cannot read and check all its data within scrub-every. Damage in data that no program reads stays unnoticed for longer.
          next: raise or unset scrub-rate, or raise scrub-every, with 'dfs config set'; 'dfs jobs list' shows how far each scrub is
          summary: A chunk server cannot read and check all its data within scrub-every
      - alert: DfsBackupOld
        expr: (max by (job, code, severity) (dfs_health_reasons{code="BACKUP_OLD"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="BACKUP_OLD"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: The masters copy the metadata to chunk servers every hour (backup-every). No copy has succeeded for three times as long. If the disks of all masters were lost now, the changes since then would be lost too.
          next: read the reason in dfs status; 'dfs meta backup FILE' makes a copy by hand
          summary: The masters copy the metadata to chunk servers every hour (backup-every)
      - alert: DfsBackupLate
        expr: (max by (job, code, severity) (dfs_health_reasons{code="BACKUP_LATE"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="BACKUP_LATE"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: No dfs-mirror has run for three minutes, three tries in a row have failed or wait for an admin, or a round is two hours overdue. With an interval below an hour, and while a round goes on, the newest whole backup may be three intervals old, and at least ten minutes.
          next: read the reason in 'dfs backup list', mend it, and run 'dfs backup now'
          summary: No dfs-mirror has run for three minutes, three tries in a row have failed or wait for an admin, or a round is two hours overdue
      - alert: DfsBackupDiffers
        expr: (max by (job, code, severity) (dfs_health_reasons{code="BACKUP_DIFFERS"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="BACKUP_DIFFERS"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: A verification has found that a backup is damaged, or differs from the snapshot that it was made of.
          next: run 'dfs backup verify', which says how to mend the repository
          summary: A verification has found that a backup is damaged, or differs from the snapshot that it was made of
      - alert: DfsMirrorLate
        expr: (max by (job, code, severity) (dfs_health_reasons{code="MIRROR_LATE"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="MIRROR_LATE"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: No dfs-mirror has run for three minutes, three tries in a row have failed or wait for an admin, or a round is two hours overdue. With an interval below an hour, and while a round goes on, the newest whole snapshot may be three intervals old, and at least ten minutes. The source shows a mirror that is too old, too.
          next: read the reason in 'dfs mirror list' at the target; if that follows no more, run 'dfs mirror remove' at the source
          summary: No dfs-mirror has run for three minutes, three tries in a row have failed or wait for an admin, or a round is two hours overdue
      - alert: DfsMirrorDiffers
        expr: (max by (job, code, severity) (dfs_health_reasons{code="MIRROR_DIFFERS"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="MIRROR_DIFFERS"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: A verification has found that a snapshot of a mirror differs from that of its source. The next round compares all bytes, and repairs the folder.
          next: run 'dfs mirror verify' after that round, and report the message as a bug
          summary: A verification has found that a snapshot of a mirror differs from that of its source
      - alert: DfsMirrorReplaced
        expr: (max by (job, code, severity) (dfs_health_reasons{code="MIRROR_REPLACED"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="MIRROR_REPLACED"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: One round has removed or replaced a quarter of a mirror's bytes, as ransomware or a wrong rm at the source would. The snapshot from before does not expire.
          next: if the change was meant, run 'dfs mirror accept'
          summary: One round has removed or replaced a quarter of a mirror's bytes, as ransomware or a wrong rm at the source would
      - alert: DfsWebhookLate
        expr: (max by (job, code, severity) (dfs_health_reasons{code="WEBHOOK_LATE"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="WEBHOOK_LATE"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: An event of a bucket has waited 30 seconds for its webhook, or no gateway has delivered to the webhook for two minutes. Uploads do not wait, and the events are posted later. If too many pile up, new objects are still announced, but removals are not.
          next: read the reason in 'dfs s3 webhook list'; mend the receiver, or correct its address with 'dfs s3 webhook add --replace'
          summary: An event of a bucket has waited 30 seconds for its webhook, or no gateway has delivered to the webhook for two minutes
      - alert: DfsWebhookGap
        expr: (max by (job, code, severity) (dfs_health_reasons{code="WEBHOOK_GAP"}) or on (job, code) max by (job, code, severity) (last_over_time(dfs_health_reasons{code="WEBHOOK_GAP"}[1m]))) > 0
        for: 180s
        labels: {}
        annotations:
          description: Within the last day, a webhook that wants removals may have missed some. The masters no longer had the changes when a gateway asked for them, or a folder has left the bucket with its contents. New objects are announced all the same.
          next: if the receiver keeps a list of objects, compare that with the bucket
          summary: Within the last day, a webhook that wants removals may have missed some
      - alert: DfsSpaceLow
        expr: max by (job, server) (dfs_server_free_bytes / (dfs_server_bytes > 0)) < 0.15
        for: 900s
        labels:
          severity: warning
        annotations:
          description: Chunk server {{ $labels.server }} has less than 15 % of its space free. Below a sixteenth, scheduled snapshots and trash go early.
          next: delete files, or add servers or disks
          summary: Chunk server {{ $labels.server }} has less than 15 % of its space free
      - alert: DfsBadReads
        expr: increase(dfs_chunk_bad_reads_total[1h]) > 0
        for: 0s
        labels:
          severity: warning
        annotations:
          description: A disk of the chunk server at {{ $labels.instance }} has returned wrong bytes or an error. Programs have read another copy.
          next: run 'dfs doctor' there, and read the kernel's log
          summary: A disk of the chunk server at {{ $labels.instance }} has returned wrong bytes or an error

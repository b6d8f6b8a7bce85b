package server

import (
	"fmt"
	"slices"
	"time"

	"dfs"
	"dfs/gossip"
	"dfs/internal/daemon/health"
	"dfs/meta"
	"dfs/meta/data/classes"
	"dfs/meta/data/repair"
	"dfs/meta/tree/quota"
	"dfs/placement"
	"dfs/proto/adminpb"
)

// Severity and health of a cluster.
const (
	note     = health.Note
	warning  = health.Warning
	critical = health.Critical

	healthOK       = "ok"
	healthDegraded = "degraded"
	healthCritical = "critical"
)

func chunkCount(n uint64) string {
	if n == 1 {
		return "1 chunk"
	}
	return fmt.Sprintf("%d chunks", n)
}

// repairText says what is missing, and how long the repair takes.
func repairText(r *adminpb.Repair) string {
	text := "copies or fragments are missing for " + chunkCount(r.Chunks)
	if r.Critical > 0 {
		text += fmt.Sprintf(", %d of them cannot stand another loss", r.Critical)
	}
	if r.Bytes > 0 {
		text += fmt.Sprintf("; %d MiB to restore", (r.Bytes+1<<20-1)>>20)
		if r.BytesPerSecond > 0 {
			text += fmt.Sprintf(" at %.1f MiB/s, done in about %v", float64(r.BytesPerSecond)/(1<<20), time.Duration(r.Bytes/r.BytesPerSecond+1)*time.Second)
		}
	}
	return text
}

// diagnosis collects the reasons why a cluster is not healthy.
type diagnosis struct {
	*adminpb.StatusReply
	s *Server
}

// addReasons says why the cluster is not healthy, the worst first. Of equally bad reasons, causes come before their effects.
func (s *Server) addReasons(out *adminpb.StatusReply, snap *overview) {
	d := &diagnosis{out, s}
	if len(out.Servers) == 0 {
		d.say("NO_CHUNK_SERVERS", critical, "start dfs-chunk --masters "+s.Addr(), "no chunk server has joined: data cannot be written")
	}
	if h := s.hearing.Load(); h != nil {
		h.Say(d.say)
	}
	d.servers()
	d.copiedServers()
	d.disks()
	d.masterDisks()
	d.paths()
	d.scrubs()
	if len(out.Servers) > 0 {
		d.groups(snap.unused)
	}
	d.repair(out.Repair.GetLost() > 0 && s.keepsUnknown())
	if len(snap.unchecked) > 0 && out.Repair.GetChunks() == 0 {
		d.say("REPAIRING", warning, "wait a moment", "chunk server %s has rejoined, and is checking whether its disks lack data", snap.unchecked[0])
	}
	d.awayDisks()
	d.leader()
	s.scrubber.Reasons(out.Masters, d.say)
	d.masters()
	if len(out.Servers) > 0 {
		d.policies(snap)
	}
	d.security()
	d.keeping(snap.quotas)
	d.keptBytes(snap.m)
	d.droppedWrites(snap.m)
	d.bounds(snap)
	d.mute(snap.m.Settings)
	out.Health = healthOf(out.Reasons)
	order := []string{critical, warning, note}
	slices.SortStableFunc(out.Reasons, func(a, b *adminpb.HealthReason) int {
		return slices.Index(order, a.Severity) - slices.Index(order, b.Severity)
	})
}

// say adds a reason. next is what the admin can do.
func (d *diagnosis) say(code, severity, next, format string, args ...any) {
	d.Reasons = append(d.Reasons, &adminpb.HealthReason{Code: code, Severity: severity, Message: fmt.Sprintf(format, args...), Next: next})
}

func (d *diagnosis) policy(l dfs.Layout) string { return dfs.Classes(d.Classes).Policy(l) }

// healthOf is as bad as the worst reason.
func healthOf(reasons []*adminpb.HealthReason) string {
	state := healthOK
	for _, r := range reasons {
		switch r.Severity {
		case critical:
			return healthCritical
		case warning:
			state = healthDegraded
		}
	}
	return state
}

// security says what is left to do with 'dfs auth'.
func (d *diagnosis) security() {
	if g := (guard{d.s}); g.Open() && len(d.s.certs.Ring().All()) > 0 {
		d.say("OPEN_TO_ALL", note, "run 'dfs auth require'", "programs without a certificate are let in")
	}
	if len(d.s.mapNow().Security().Authorities) > 1 {
		d.say("OLD_AUTHORITY", note, "run 'dfs auth status', then 'dfs auth require'", "certificates of the authority that was replaced still count")
	}
}

// keeping looks for quotas that are nearly reached, and for snapshots and trash that have gone early.
func (d *diagnosis) keeping(quotas quota.Pressure) {
	d.sayQuotas(quotas)
	l := d.s.leading.Load()
	if l == nil {
		return
	}
	for _, r := range append(l.mirrors.Reasons(), l.webhooks.Reasons()...) {
		d.say(r.Code, health.Find(r.Code).Severity, r.Next, "%s", r.Message)
	}
	for _, class := range classes.NearlyFull(d.StatusReply) {
		d.say("CLASS_NEARLY_FULL", warning, "delete files, add servers or disks to it, or move files to another class with 'dfs policy age'", "%s, and its writes never go to another class", class)
	}
	if why := l.conversions.Aging.Trouble(); why != "" {
		d.say("AGING_STUCK", note, "mend that; the leader tries again by itself", "old files cannot be moved: %s", why)
	}
	if l.history.Shortened() {
		d.say("HISTORY_SHORTENED", note, "delete files, or add servers or disks", "space is short, or was within the last hour: in a shortage, scheduled snapshots and trash go early, and the schedule pauses")
	}
	for _, r := range l.history.AtMinRetention() {
		d.say("HISTORY_AT_FLOOR", note, r.Next, "%s", r.Message)
	}
	if message := l.history.Incomplete(); message != "" {
		d.say("SNAPSHOT_INCOMPLETE", note, "give the folder its schedule again: 'dfs snapshot schedule' then lists the links to replace by copies", "%s", message)
	}
	if n, many := l.history.Missed(); many {
		d.say("SNAPSHOT_OLD", note, "free some space if it is short; else read the leader's log", "the schedule has missed its last %d snapshots%s", n, d.newestAge())
	}
}

// newestAge continues a sentence with the age of the newest snapshot of the whole file system, if there is one.
func (d *diagnosis) newestAge() (text string) {
	_ = d.s.node.LocalRead(func(v meta.View) error { // without it, the sentence is shorter
		list, err := v.Snapshots()
		if len(list) > 0 {
			text = fmt.Sprintf(", and the newest is %v old", d.s.cfg.Now().Sub(list[len(list)-1].Time.Time()).Round(time.Second))
		}
		return err
	})
	return text
}

// sayQuotas looks for quotas that are nearly reached, or above a soft limit.
func (d *diagnosis) sayQuotas(quotas quota.Pressure) {
	if quotas.Near > 0 {
		d.say("QUOTA_NEAR", note, "run 'dfs quota list'", "quotas with a tenth or less left: %d", quotas.Near)
	}
	if quotas.Passed > 0 {
		d.say("QUOTA_SOFT", note, "run 'dfs quota list'", "quotas above a soft limit: %d, of which the grace time is over: %d", quotas.Passed, quotas.Over)
	}
}

// downAdvice says what to do about the servers that are down. A revoked one cannot come back.
func (d *diagnosis) downAdvice() string {
	var revoked, others bool
	for _, x := range d.Servers {
		if d.s.mapNow().Revoked(x.Id) {
			revoked = true
		} else if !x.Alive || x.State == dfs.ServerDown.String() {
			others = true
		}
	}
	switch {
	case !revoked:
		return "bring the servers that are down back"
	case others:
		return "bring the servers that are down back, except the revoked ones"
	}
	return "remove the revoked servers, and add new ones"
}

// groups looks for placement groups with too few servers.
func (d *diagnosis) groups(unused map[dfs.Layout]bool) {
	next := "add chunk servers; wait a moment if one has just joined"
	if slices.ContainsFunc(d.Servers, func(x *adminpb.Server) bool { return x.State == dfs.ServerDown.String() }) {
		next = d.downAdvice()
	}
	failed := slices.ContainsFunc(d.Servers, func(x *adminpb.Server) bool {
		return x.State == dfs.ServerUp.String() && (x.DiskHung || x.DiskUnreadable)
	})
	if l := d.s.leading.Load(); l != nil && failed {
		groups := l.keeper.Unwritable(d.s.mapNow(), nil)
		for _, g := range d.Groups {
			groups -= int(g.Unwritable)
		}
		if groups > 0 {
			d.say("PG_UNWRITABLE", critical, "mend the disks that 'dfs disks list' shows as failed, or add chunk servers", "%d placement groups have too few working disks for writes", groups)
		}
	}
	for _, g := range d.Groups {
		if unused[dfs.Layout(g.Layout)] {
			continue
		}
		if g.Unwritable > 0 {
			d.say("PG_UNWRITABLE", critical, next, "%d of %d placement groups of %s have too few servers for writes", g.Unwritable, g.Total, d.policy(dfs.Layout(g.Layout)))
		}
		if g.Degraded > 0 {
			d.say("PG_DEGRADED", warning, next, "%d of %d placement groups of %s have fewer servers than they should", g.Degraded, g.Total, d.policy(dfs.Layout(g.Layout)))
		}
	}
}

// repair looks for missing fragments. restored says that the metadata comes from a backup.
func (d *diagnosis) repair(restored bool) {
	down := slices.ContainsFunc(d.Servers, func(x *adminpb.Server) bool { return !x.Alive || x.State == dfs.ServerDown.String() })
	if r := d.Repair; r.GetLost() > 0 && down {
		d.say("CHUNKS_UNREADABLE", critical, d.downAdvice()+"; "+resumeAdvice(d.s.mapNow())+"dfs check --lost names the files", "%s cannot be read as long as servers are down", chunkCount(r.Lost))
	} else if r.GetLost() > 0 && restored {
		d.say("CHUNKS_UNREADABLE", critical, "if repair does not find them and no disk is missing, they were freed after the backup: restore a newer one; dfs check --lost names the files",
			"%s of the restored metadata cannot be read, although all servers are up", chunkCount(r.Lost))
	} else if r.GetLost() > 0 {
		d.say("CHUNKS_UNREADABLE", critical, resumeAdvice(d.s.mapNow())+"put back a disk that was replaced, removed or not mounted; if none was, dfs check --repair saves what can be read; dfs check --lost names the files", "%s cannot be read, although all servers are up", chunkCount(r.Lost))
	}
	if r := d.Repair; r.GetChunks() > 0 {
		next := "nothing: they are restored by themselves"
		if r.Lost > 0 && !down {
			next = "put a missing disk back, if there is one: only the chunks that can be read are restored by themselves"
		} else if down && (r.Waiting > 0 || r.Lost > 0) {
			next = d.downAdvice()
		} else if slices.ContainsFunc(d.Servers, isFull) {
			next = "make room on the full servers: what they lack waits for that"
		} else if slices.ContainsFunc(d.Servers, func(x *adminpb.Server) bool { return x.DiskHung || x.DiskUnreadable }) {
			next = "mend or replace the failed disks, unless other disks take their data after repair-after"
		}
		d.say("REPAIRING", warning, next, "%s", repairText(r))
	}
}

// awayDisks looks for data that depends on disks which their servers still wait for.
func (d *diagnosis) awayDisks() {
	l, m := d.s.leading.Load(), d.s.mapNow()
	if l == nil || m == nil || d.Repair.GetLost() > 0 {
		return
	}
	away := l.keeper.AwayDisks(m)
	if n := len(l.keeper.Dependent(away)); n > 0 {
		d.say("CHUNKS_UNREADABLE", critical, "bring back the failed disks, or the servers that are down; "+resumeAdvice(d.s.mapNow())+"dfs check --lost names the files",
			"the data of %d placement groups may be unreadable, because it depends on chunk servers with a failed disk, such as %s", n, m.Server(away[0]).Name)
	}
}

// draining says how far a drain is, and why it waits.
func (d *diagnosis) draining(l *leadership, x *adminpb.Server) {
	next, why := "wait", ""
	if l != nil {
		why = l.keeper.Waits().Drains[dfs.NodeID(x.Id)].Why
	}
	if why == repair.WaitsForChunks {
		next = "bring back the servers or disks with the files that dfs check --lost names; purge these files only if that is impossible"
	}
	if why != "" {
		why = "; they wait, because " + why
	}
	d.say("SERVER_DRAINING", warning, next+", then dfs servers remove "+x.Name, "chunk server %s is drained: %d placement groups are still to be moved off it%s", x.Name, x.Groups, why)
}

// servers looks at the state and the space of the chunk servers.
func (d *diagnosis) servers() {
	l := d.s.leading.Load()
	for _, x := range d.Servers {
		switch {
		case x.State == dfs.ServerDown.String() && d.s.mapNow().Revoked(x.Id):
			d.say("SERVER_DOWN", warning, "dfs servers remove "+x.Name+"; if 'dfs check --lost --quick=false' lists no file, its machine can join again with empty folders and a token",
				"chunk server %s at %s is revoked for good", x.Name, x.Addr)
		case x.State == dfs.ServerDrain.String() && x.Groups > 0:
			d.draining(l, x)
		case x.State == dfs.ServerDrain.String() && l != nil && (d.Repair.GetLost() > 0 || len(l.keeper.Dependent(l.keeper.AwayDisks(d.s.mapNow()))) > 0):
			d.say("SERVER_DRAINED", warning, "leave it running until all data can be read, then dfs servers remove "+x.Name,
				"chunk server %s is drained; keep its disks, because some data cannot be read now, and they may have its last copies", x.Name)
		case x.State == dfs.ServerDrain.String() && d.s.keepsUnknown():
			d.say("SERVER_DRAINED", warning, "dfs servers remove "+x.Name, "chunk server %s has no data of today's files; keep its disks until %s if you may still need what was there before the last restore or recovery",
				x.Name, d.s.mapNow().Settings["keep-unknown-until"])
		case x.State == dfs.ServerDrain.String():
			d.say("SERVER_DRAINED", warning, "dfs servers remove "+x.Name, "chunk server %s has no data that is needed: it is safe to remove", x.Name)
		case x.State == dfs.ServerDown.String() && x.Until > d.s.cfg.Now().Unix():
			d.say("SERVER_MAINTENANCE", warning, "start dfs-chunk there again with its own folders in time, or dfs servers maintenance "+x.Name+" --end", "chunk server %s is down on purpose, until %s", x.Name, time.Unix(x.Until, 0).Format(time.RFC3339))
		case x.State == dfs.ServerDown.String() && x.Alive && (x.DiskHung || x.DiskUnreadable): // reasons below say so
		case x.State == dfs.ServerDown.String():
			d.say("SERVER_DOWN", warning, "start dfs-chunk there again with its own folders", "chunk server %s at %s does not answer", x.Name, x.Addr)
		case !x.Alive && l != nil && l.silent.TooLong(dfs.NodeID(x.Id), time.Now()):
			d.say("SERVER_DOWN", warning, "give it the addresses of the masters with 'dfs setup addresses', or restart it with --masters; open the port of gossip", "chunk server %s at %s runs, and has not found the leader", x.Name, x.Addr)
		case isFull(x):
			d.say("SERVER_FULL", warning, "delete files, or add servers or disks", "chunk server %s has no free space above its reserve", x.Name)
		}
	}
}

// isFull reports whether a chunk server has room for less than a record, which is what a stream leaves.
func isFull(x *adminpb.Server) bool {
	return x.Alive && x.TotalBytes > 0 && x.FreeBytes < uint64(dfs.RecordSpace(dfs.RecordBytes)) && !x.DiskHung && !x.DiskUnreadable
}

// disks looks for disks that fail or are slow.
func (d *diagnosis) disks() {
	for _, x := range d.Servers {
		if !x.Alive {
			continue
		}
		if x.DiskHung {
			d.say("DISK_HUNG", warning, "'dfs disks list' names it; look into the kernel's log there; replace the disk, or take its folder out of the settings, and then reboot that machine, because dfs-chunk cannot end while a disk hangs; "+health.KeepOldDisk, "a disk of chunk server %s does not answer", x.Name)
		}
		if x.DiskUnreadable {
			d.say("DISK_UNREADABLE", warning, "'dfs disks list' names it; is the disk mounted, and has it free inodes? Read the log of dfs-chunk there; mount or replace the disk, and restart dfs-chunk; "+health.KeepOldDisk, "a disk of chunk server %s fails or is not mounted", x.Name)
		}
		if usual, slow := slower(d.Servers, x); slow && d.s.gossipNode().SlowFor(dfs.NodeID(x.Id)) >= slowFor {
			d.say("SERVER_SLOW", warning, "look at its disks and what else uses them", "chunk server %s takes %v for a sync that takes the others %v", x.Name, time.Duration(x.SyncNanos).Round(time.Millisecond), usual.Round(time.Microsecond))
		} else if time.Duration(x.SyncNanos) >= slowAlone {
			d.say("SERVER_SLOW", warning, "look at its disks and what else uses them", "chunk server %s takes %v for a sync", x.Name, time.Duration(x.SyncNanos).Round(time.Millisecond))
		} else if !x.DiskHung && !x.DiskUnreadable {
			d.skipped(x)
		}
	}
}

// scrubs looks for servers that cannot check their data once in each scrub-every. One reason stands for all, because
// they have the same settings.
func (d *diagnosis) scrubs() {
	l := d.s.leading.Load()
	if l == nil {
		return
	}
	late, worst, name := 0, uint64(0), ""
	for _, x := range d.Servers {
		seconds := l.keeper.ScrubOf(dfs.NodeID(x.Id)).GetLateSeconds()
		if seconds > 0 {
			late++
		}
		if seconds > worst {
			worst, name = seconds, x.Name
		}
	}
	if late > 0 {
		d.say("SCRUB_LATE", note, "raise or unset scrub-rate, or raise scrub-every, with 'dfs config set'",
			"chunk servers whose scrub ends late: %d; that of %s by %v at least", late, name, time.Duration(min(worst, 1<<32))*time.Second)
	}
}

// leader looks at what only the leader knows: the metadata backups, and the grace period.
func (d *diagnosis) leader() {
	l := d.s.leading.Load()
	if l == nil {
		return
	}
	if last, why, late := l.autoBackups.Late(); late && len(d.Servers) > 0 {
		text := "no copy of the metadata is known to be on chunk servers"
		if !last.IsZero() {
			text = fmt.Sprintf("the last copy of the metadata on chunk servers is of %s", last.UTC().Format(time.RFC3339))
		}
		if why != nil {
			text += ": " + why.Error()
		}
		d.say("BACKUP_OLD", warning, "dfs meta backup FILE, and bring chunk servers back", "%s", text)
	}
	if n := l.leases.AwaitedCount(); !d.stuckSessions(l) && n > 0 {
		d.say("WAITING_FOR_CLIENTS", warning, "nothing: it is over in some seconds", "%d clients of the last leader have not attached to this one: the rest wait", n)
	}
	d.lateReturn(l)
}

// masters looks for masters that are down, full, or missing.
func (d *diagnosis) masters() {
	for _, m := range d.Masters {
		if !m.DiskLow {
			continue
		}
		severity, text := warning, ""
		if d.s.space.full.Load() {
			severity, text = critical, ": nothing can be created or written"
		}
		d.say("MASTER_FULL", severity, "make room on that disk, or delete files", "the disk of master %s is full up to its reserve%s", m.Name, text)
	}
	for _, m := range d.Masters {
		if !m.Alive && d.s.fitness.Master(dfs.NodeID(m.Id)).Answers {
			d.say("MASTER_DOWN", warning, "read its log, and run 'dfs doctor' there", "master %s at %s does not keep up with the leader", m.Name, m.Addr)
		} else if !m.Alive {
			d.say("MASTER_DOWN", warning, "start dfs-master there again with its own folder; if it runs, run 'dfs doctor' there", "master %s at %s does not answer", m.Name, m.Addr)
		}
	}
	if have := len(d.Masters); have < d.s.cfg.Expected {
		join := d.s.Addr()
		if !(guard{d.s}).Open() {
			join = "TOKEN@" + join + ", with a token of 'dfs auth token --role master'"
		}
		d.say("MASTER_FEW", warning, "start the missing masters with --join "+join, "%d of %d masters have joined", have, d.s.cfg.Expected)
	}
	for _, m := range d.Masters {
		if m.Role == "learner" {
			d.say("MASTER_FEW", warning, "wait, or look at its log", "master %s has no vote yet: it is catching up", m.Name)
		}
	}
}

// policies looks for policies in use that the servers cannot satisfy.
func (d *diagnosis) policies(snap *overview) {
	for _, l := range snap.layouts {
		if snap.unused[l] {
			d.say("POLICY_UNSATISFIED", note, "nothing, unless writes wait in an older folder: then add chunk servers, or give it another policy",
				"the cluster has too few chunk servers for %s, which was in use earlier", d.policy(l))
		} else if err := placement.HoldsIn(d.Classes, snap.m.Servers, l); err != nil {
			d.say("POLICY_UNSATISFIED", warning, "add chunk servers", "%v", err)
		}
	}
}

// A server is slow when a sync takes at least slowSync, and slowFactor times as long as usual on at least
// slowOthers servers.
const (
	slowSync   = gossip.SlowSync
	slowFor    = 15 * time.Second // load slows all servers down at once, but their figures follow one by one
	slowFactor = 10
	slowOthers = 2
	slowAlone  = 2 * time.Second // counts even if all are so slow, as on one sick storage array
)

// slower reports whether a server is slow, and what is usual for the rest of its class.
func slower(all []*adminpb.Server, x *adminpb.Server) (usual time.Duration, slow bool) {
	if time.Duration(x.SyncNanos) < slowSync {
		return 0, false // most servers end here, so a status does not compare each with all
	}
	var others []int64
	for _, o := range all {
		if o != x && o.Class == x.Class && o.Alive && o.SyncNanos > 0 {
			others = append(others, o.SyncNanos)
		}
	}
	if len(others) < slowOthers {
		return 0, false
	}
	slices.Sort(others)
	usual = time.Duration(others[len(others)/2])
	return usual, time.Duration(x.SyncNanos) >= max(slowSync, slowFactor*usual)
}

package doctor

import (
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"braid/cmd/internal/server/diagnose/health"
	"braid/cmd/internal/server/limit/limitpb"
)

// entry describes a finding in the manual. Its severities and areas are those that findingCases produce.
type entry struct {
	code      string
	meaning   string
	threshold string // empty if the finding has none; a figure comes from the check's constant
	action    string // empty if the finding's own next steps say everything
}

type section struct {
	title   string
	entries []entry
}

func percent(share float64) string { return fmt.Sprintf("%.0f%%", 100*share) }

func period(d time.Duration) string {
	switch {
	case d%time.Hour == 0:
		return Count(int(d/time.Hour), "hour")
	case d%time.Minute == 0:
		return Count(int(d/time.Minute), "minute")
	case d < time.Second:
		return fmt.Sprintf("%d ms", d.Milliseconds())
	}
	return fmt.Sprintf("%g s", d.Seconds())
}

var stallTime = period(health.DefaultLimits(time.Second).Stalled)

var sections = []section{
	{"Quorum and network", []entry{{
		code:    "no-quorum",
		meaning: "Some regions lack a majority of running voters, or no running voter has their data. Writes there fail. A member with a stalled disk counts as down.",
		action:  "Start the members that are down. If they are gone for good, [recover](lost-quorum.md); the finding says whether that can be done online.",
	}, {
		code:    "pd-no-quorum",
		meaning: "[PD](regions.md#pd) lacks a majority of running voters. All writes and linearizable reads fail.",
		action:  "Start the members that are down. If they are gone for good, [recover offline](lost-quorum.md#offline).",
	}, {
		code:      "no-leader",
		meaning:   "PD or some regions have no leader, although enough voters are up.",
		threshold: "No running voter knew a leader at either end of the observation.",
	}, {
		code:    "two-generations",
		meaning: "Some nodes hold another history of this cluster, as after a recovery or a restore. Clients may read and write both.",
		action:  "[Choose one history](lost-quorum.md#two-generations), and stop the nodes of the other. Keep their data directories.",
	}, {
		code:    "node-down",
		meaning: "A member sent no report, and no reporting node hears from it.",
		action:  "Read its log and start it. If it is gone for good, [replace it](lost-disk.md). Resolve `two-generations` first if that is reported too.",
	}, {
		code: "no-spare-voter",
		meaning: "Voters are down, and PD or some regions would lose their quorum with one more. The finding names the members that must keep running, " +
			"and says when the missing replicas are rebuilt on other members.",
		action: "Start the members that are down, or [replace](lost-disk.md) them. Run `braid store ok-to-stop` before you stop another.",
	}, {
		code:    "no-report",
		meaning: "A member runs, but its report is missing or incomplete, so the doctor may miss its problems. It may be overloaded.",
	}, {
		code:    "node-starting",
		meaning: "A member runs, but does not serve clients yet. It is waiting for a quorum, or for its replicas to catch up.",
		action:  "If this lasts, look up its log's [messages](troubleshooting.md#node-messages).",
	}, {
		code:      "partition",
		meaning:   "Two running members have no direct connection. The cluster may still serve through other members. The finding names the end that is more likely at fault.",
		threshold: "The connection worked at no time during the observation.",
		action:    "Check routes, firewalls, the MTU and certificates. If the member does not listen at its listed peer URL, [correct that](grow.md#change-a-peer-url).",
	}, {
		code:    "large-packets-lost",
		meaning: "Connections to a member open, but large packets never arrive. The member usually counts as down too.",
	}, {
		code:    "blocked-data",
		meaning: "A member's probes pass, but its Raft entries have not reached some peers for seconds.",
	}, {
		code: "unfit-member",
		meaning: "A fault has made a member a last choice for leadership: it is much slower to reach than the others, could not commit its entries, or keeps crashing. " +
			"It votes and serves, but leads only if no other member can.",
		threshold: "`braid_probation_remaining_seconds` is above zero. The member applies the [rules for a last choice](standings.md#last-choice).",
	}, {
		code: "transfer-undone",
		meaning: "Leadership was transferred to a member whose flags make it a [last choice](standings.md#last-choice), as by `etcdctl move-leader`, " +
			"and that member has passed it on. The finding ends after ten minutes.",
		action: "Nothing needs repair. If this member is to lead, restart it without `--last-choice` and with the others' `--election-timeout`.",
	}}},

	{"Replicas", []entry{{
		code:      "apply-stalled",
		meaning:   "Replicas on a member have work, and apply nothing.",
		threshold: "No progress for " + stallTime + ", or longer with an election timeout above one second.",
	}, {
		code:    "corrupt-region",
		meaning: "A region is corrupt, and cannot be repaired from other replicas.",
		action:  "Follow the [runbook for corruption](corruption.md).",
	}, {
		code:    "replicas-differ",
		meaning: "The replicas of a region hold different data, so clients may read wrong values. The finding ends when all voters agree.",
		action:  "A replica that is known to be wrong is repaired automatically. Otherwise see what the [verdict](corruption.md#differences) requires.",
	}, {
		code: "too-few-voters",
		meaning: "Regions have fewer voters than configured, for the reason that the finding gives. A voter that is down still counts. " +
			"The finding is critical if a region has a single voter, and no member can take another.",
		action: "Stop no member. `braid store list` says what each region waits for. You may have to start members, free disk space or [add a member](grow.md).",
	}, {
		code:      "replica-lag",
		meaning:   "Voters on a member are far behind their leaders, which is normal after a restart.",
		threshold: "A voter is more than " + humanize.Comma(lagEntries) + " entries behind where its leader was when the observation began.",
	}, {
		code:      "ordering-stalled",
		meaning:   "Committed writes on a member get no revisions, although PD has a quorum.",
		threshold: "They have waited for the whole observation of " + period(Observation) + ".",
	}, {
		code:      "operator-stuck",
		meaning:   "Changes of placement are not completing.",
		threshold: "A move's target is down, or an automatic change has run for " + period(operatorPatience) + ".",
	}, {
		code:    "replica-rebuilding",
		meaning: "A member has voters without data, and is rebuilding them from its peers.",
		action:  "The [repair](corruption.md#automatic-repair) is automatic. If the member's log reports corruption, look for hardware errors.",
	}, {
		code:      "replica-catching-up",
		meaning:   "Voters on a member have old data, and wait for their leaders' entries or snapshots.",
		threshold: "A snapshot is arriving, or a voter has waited for " + stallTime + ", or longer with an election timeout above one second.",
		action:    "Wait, and stop no member meanwhile. `--region-snapshot-rate` limits the speed.",
	}, {
		code:    "learner-partial",
		meaning: "A learner is not a full copy of the cluster. It receives every region only while there are at most `--region-replicas` voters.",
		action:  "If it is still receiving copies, wait before you promote it or rely on it. Otherwise promote it, and rely on [backups](backup.md).",
	}, {
		code:    "zone-down",
		meaning: "No member of the named zone responds. A zone is named only if a running node has heard from its members since its own start.",
	}, {
		code:    "zone-risk",
		meaning: "Losing the named zone would cost PD or some regions their quorum.",
		action:  "The finding says whether the scheduler can fix that, or members must be started or added. See [zones](zones.md#check-the-placement).",
	}, {
		code:    "zone-unknown",
		meaning: "The chart expects Kubernetes to label its pods with their zone, and some have no label. Replicas are placed without regard to those zones, and `zone-risk` cannot be found.",
		action:  "Set [`zones.source`](helm.md#zones) to `node`, or to `none` if the nodes have no zones.",
	}, {
		code:    "scheduler-paused",
		meaning: "The scheduler is paused. It starts no repair, split, merge or balancing.",
	}}},

	{"Resources", []entry{{
		code:    "alarm",
		meaning: "The `NOSPACE` or `CORRUPT` alarm is raised for some members, so the cluster refuses writes.",
		action:  "Follow the runbook for [NOSPACE](disk-space.md#recover-from-nospace) or [CORRUPT](corruption.md#the-corrupt-alarm).",
	}, {
		code:      "data-deleted",
		meaning:   "A running member's files were deleted. It acknowledges no write and gives no vote.",
		threshold: "A file that the next start needs [no longer exists](monitoring.md#deleted-data).",
		action:    "If a majority is intact, [replace the member](lost-disk.md). Otherwise save a snapshot from it before it stops, and [restore that](backup.md).",
	}, {
		code:      "disk-stalled",
		meaning:   "Disk writes of a member do not complete. The other members treat it as down.",
		threshold: "The member has detected a [disk stall](monitoring.md#disk-stalls).",
	}, {
		code:      "disk-nearly-full",
		meaning:   "A member's file system is running out of space or inodes. The cluster refuses puts once the member raises `NOSPACE`.",
		threshold: "The free space is below the [limit at which replicas move away](disk-space.md).",
	}, {
		code:      "slow-disk",
		meaning:   "A member's disk is slow. A lack of CPU can look the same, and the finding says so if the member is busy.",
		threshold: fmt.Sprintf("At least %d recent WAL syncs average %s, or a write has waited for %s.", syncsMin, period(slowSync), period(slowWrite)),
	}, {
		code:      "write-stall",
		meaning:   "LSM flushes or compactions on a member do not keep up.",
		threshold: "The storage engine was blocking writes at both ends of the observation.",
	}, {
		code:      "quota-nearly-full",
		meaning:   "Members are near their storage quotas, or over them. Once one of them has raised `NOSPACE`, the finding `alarm` lists them instead.",
		threshold: percent(quotaShare) + " of `--quota-backend-bytes` is used.",
		action:    "See what takes the space with `braid usage`. Then compact, delete keys, or raise the [quota](configuration.md#quota).",
	}, {
		code:    "no-compaction",
		meaning: "The history grows, and nothing compacts it.",
		threshold: fmt.Sprintf("The history has at least %s revisions, and %d for each key. Automatic compaction is off, and no client has compacted for %s.",
			humanize.Comma(historyRevisions), historyPerKey, period(compactionAge)),
		action: "Run the suggested `etcdctl compact`, and set up [compaction](configuration.md#compaction).",
	}, {
		code:    "misread-settings",
		meaning: "A member has [ignored a setting](configuration.md), or uses a value with a stray character. Its log names them.",
	}, {
		code:    "settings-differ",
		meaning: "Members disagree on a setting that [`braid.yaml`](braid.yaml) says must be the same. Members of release 0.9 are not compared, nor are those that leave out `--region-replicas` or `--region-split-keys`.",
		action:  "Correct the members that differ, and restart each when it is [ok to stop](monitoring.md#stop-a-member-safely).",
	}, {
		code:    "compaction-retention",
		meaning: "A member's `--auto-compaction-retention` was probably meant for the other `--auto-compaction-mode`, so it almost never compacts.",
		action:  "[Correct the flags](configuration.md#compaction), and restart the member.",
	}, {
		code:      "memory-pressure",
		meaning:   "A member refuses requests whose responses exceed its memory budget.",
		threshold: "It has recently refused at least one.",
		action:    "Have clients page their large lists, or raise the [memory budget](limits.md#memory-budget).",
	}, {
		code:      "certificate-expiry",
		meaning:   "A certificate of a member expires soon. The finding is critical once it has expired: open connections continue, but new ones fail. That of `--auto-tls` stays a warning, and files that no connection verifies are not checked.",
		threshold: "The same as that of the [alert](alerts.md#availability) `BraidCertificateExpiring`.",
		action:    "[Replace the file](security.md#certificates). New connections use it without a restart.",
	}, {
		code:    "certificate-file",
		meaning: "A running member fails to reload a certificate, key or CA file. It keeps the previous content, but would not start again. An unreadable revocation list is critical, because new connections are refused.",
		action:  "[Correct the file](security.md#certificates) before any restart. Replace a certificate and its key together.",
	}, {
		code:    "certificate-untrusted",
		meaning: "A member's peer certificate does not come from a CA that its peers list, or its own CA file lacks theirs. Open connections continue, but new ones fail, so `braid store ok-to-stop` does not count it.",
		action:  "Restart no member. Add the missing CA to `--peer-trusted-ca-file`, or [replace the certificate](security.md#certificates).",
	}}},

	{"Load", []entry{{
		code:    "overloaded",
		meaning: "Writes wait in the members' queues, or are refused. The finding names the key prefix with the longest queue.",
		threshold: fmt.Sprintf("For a quarter of the observation, writes on a member wait for %s. Or writes wait, and the member refuses %d requests during the observation.",
			period(overloadWait), overloadRefusals),
		action: "The finding says whether more members would help. See [overload](troubleshooting.md#overload).",
	}, {
		code:      "hot-key",
		meaning:   "One key takes much of the load, and no split can spread it. The check ignores range requests and cross-region transactions.",
		threshold: fmt.Sprintf("The key gets %d requests per second and %s of the cluster's load.", hotRate, percent(hotShare)),
	}, {
		code:      "slow-watcher",
		meaning:   "A client reads its watch events too slowly. The check misses clients that buffer events themselves, as etcd's Go client does.",
		threshold: "A watch stream has been behind for " + period(watchPatience) + " and is not gaining.",
	}, {
		code:    "lease-storm",
		meaning: "Leases are being granted or are expiring in great numbers.",
		threshold: fmt.Sprintf("In the whole cluster, %s leases are overdue, or recently %s have expired or %s were granted.",
			humanize.Comma(stormOverdue), humanize.Comma(stormExpired), humanize.Comma(stormGranted)),
	}}},

	{"Tenants", []entry{{
		code:    "prefix-full",
		meaning: "A prefix has reached its [quota](sharing.md#quotas), and refuses new keys.",
	}, {
		code:      "prefix-nearly-full",
		meaning:   "A prefix is close to its [quota](sharing.md#quotas).",
		threshold: percent(nearLimit) + " of the quota is used.",
	}, {
		code:    "tenant-throttled",
		meaning: "A tenant's [rate](sharing.md#rates) delays or refuses its requests.",
		threshold: fmt.Sprintf("The rate refuses %g requests per second; or the tenant is %d s behind its rate; or it uses %s of the rate, and at least %s per second must wait.",
			limitpb.Noticeable, behindMax, percent(nearLimit), Count(waitsMin, "request")),
	}, {
		code:    "malformed-limit",
		meaning: "The cluster ignores some stored [limits](sharing.md#limit-a-tenant), because they are malformed or too many.",
	}, {
		code:      "audit-records-dropped",
		meaning:   "A member's [audit log](sharing.md#audit-log) is incomplete.",
		threshold: "It has dropped a record within " + period(auditLossAge) + ".",
	}}},

	{"Migration", []entry{{
		code:    "fenced",
		meaning: "A standby's [cut-over](migration.md#3-cut-over) has fenced this cluster with a `CORRUPT` alarm that names no member, so it refuses writes.",
		action: "Do not disarm the alarm, or both clusters may take writes. If the standby is promoted, send the clients there. If not, run `braid standby abort` on it. " +
			"If there never was a standby, the [alarm](corruption.md#the-corrupt-alarm) is that of a removed member.",
	}, {
		code:    "standby-failed",
		meaning: "The standby has stopped following its source for good.",
		action:  "[Start a new standby](migration.md#2-start-the-standby) on empty data directories.",
	}, {
		code:      "standby-lagging",
		meaning:   "The standby does not keep up with its source.",
		threshold: fmt.Sprintf("It is more than %d s behind, or cannot read its source.", standbyLagSecondsMax),
	}, {
		code:    "standby-refuses-clients",
		meaning: "The standby has not loaded its source's data, or some members lack the source's current users. They refuse all clients, and fail `/health`.",
	}, {
		code:    "standby-cutover",
		meaning: "A cut-over is running, so the source refuses writes.",
	}, {
		code:    "standby-clients-switched",
		meaning: "A cut-over was aborted while it switched the clients. They may still use the standby, which refuses writes.",
		action:  "[Switch the clients back](migration.md#if-the-cut-over-fails), and record that with `braid standby abort --switched-back`.",
	}}},
}

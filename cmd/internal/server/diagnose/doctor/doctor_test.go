package doctor

import (
	"bytes"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"unicode"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/rpc/standbypb"
	pb "braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/limit/limitpb"
	"braid/pd/placement"
)

// fixture has five nodes. The placement group and region 2 are on n1 to n3, region 3 is on n3 to n5.
type fixture struct{ *pb.Survey }

func healthy() fixture {
	s := fixture{&pb.Survey{ClusterId: 1}}
	for id := uint64(1); id <= 5; id++ {
		s.Members = append(s.Members, &pb.Member{Id: id, Name: fmt.Sprint("n", id), State: "voter", Report: &pb.NodeReport{
			Serving: true, Reachable: []uint64{1, 2, 3, 4, 5}, Revision: 100, Disk: &pb.Disk{Capacity: 100, Available: 50}, Storage: &pb.Storage{CompactRevision: -1},
			Recent: &pb.Activity{Seconds: 30, Syncs: 100, SyncSeconds: 0.5},
		}})
	}
	group := func(id uint64, start, end string, stores ...uint64) *pb.Group {
		g := &pb.Group{Id: id, StartKey: []byte(start), EndKey: []byte(end)}
		for i, store := range stores {
			g.Peers = append(g.Peers, &adminpb.Peer{Store: store})
			s.node(store).Replicas = append(s.node(store).Replicas, &pb.Replica{Group: id, Term: 2, Leading: i == 0, Before: at(10, 9, 8), Positions: at(30, 20, 10)})
		}
		return g
	}
	s.Pd, s.Regions = group(1, "", "", 1, 2, 3), []*pb.Group{group(2, "", "m", 1, 2, 3), group(3, "m", "", 3, 4, 5)}
	return s
}

func at(committed, ordered, applied uint64) *pb.Positions {
	return &pb.Positions{Committed: committed, Ordered: ordered, Applied: applied}
}

func (s fixture) node(id uint64) *pb.NodeReport { return s.Members[id-1].Report }

func (s fixture) replica(group, store uint64) *pb.Replica {
	return NewCluster(s.Survey).Replica(group, store)
}

func (s fixture) each(change func(*pb.NodeReport)) {
	for _, m := range s.Members {
		if m.Report != nil {
			change(m.Report)
		}
	}
}

func (s fixture) kill(ids ...uint64) {
	for _, id := range ids {
		s.Members[id-1].Report = nil
	}
	s.each(func(r *pb.NodeReport) {
		r.Reachable = slices.DeleteFunc(r.Reachable, func(id uint64) bool { return slices.Contains(ids, id) })
	})
}

type findingCase struct {
	name, want string // want is the status, then each finding's code, node and regions
	change     func(fixture)
}

// findingCases must produce each finding with each of its severities and areas, because the manual lists those.
func findingCases() []findingCase {
	history := func(storage *pb.Storage) func(fixture) {
		return func(s fixture) { s.each(func(r *pb.NodeReport) { r.Revision, r.Storage = 500_000, storage }) }
	}
	backlog := func(seconds float64, before, after int64) func(fixture) {
		return func(s fixture) {
			s.node(2).WatchBacklogs = []*pb.WatchBacklog{{Seconds: seconds, RevisionsBefore: before, Revisions: after}}
		}
	}
	key := func(rate float64, total float32) func(fixture) {
		return func(s fixture) {
			s.replica(3, 3).Load = total
			s.node(3).HotKeys = []*pb.KeyLoad{{Key: []byte("m"), Writes: rate / 2}}
			s.node(4).HotKeys = []*pb.KeyLoad{{Key: []byte("m"), Reads: rate / 2}}
		}
	}
	fault := func(kind pb.ReplicaFault_Kind) func(fixture) {
		return func(s fixture) { s.node(4).Faults = []*pb.ReplicaFault{{Group: 3, Kind: kind}} }
	}
	operator := func(o *adminpb.Operator) func(fixture) {
		return func(s fixture) {
			s.node(1).Scheduler = &adminpb.SchedulerStatusResponse{Operators: []*adminpb.Operator{o}}
		}
	}
	standby := func(status *standbypb.StatusResponse, phase standbypb.Phase, switched bool) func(fixture) {
		status.State = &standbypb.State{Phase: phase, Loaded: true, ClientsSwitched: switched}
		return func(s fixture) { s.each(func(r *pb.NodeReport) { r.Standby = status }) }
	}
	alarm := func(member uint64, kind string) func(fixture) {
		return func(s fixture) {
			s.each(func(r *pb.NodeReport) { r.Alarms = []*pb.Alarm{{Member: member, Type: kind}} })
		}
	}
	return []findingCase{
		{"writes in flight", "healthy", func(fixture) {}},
		{"dead node", "warning node-down@n5 no-spare-voter[3]", func(s fixture) { s.kill(5) }},
		{"region without quorum", "critical no-quorum[3] node-down@n4 node-down@n5", func(s fixture) { s.kill(4, 5) }},
		{"PD without quorum", "critical pd-no-quorum no-quorum[2] node-down@n1 node-down@n2", func(s fixture) { s.kill(1, 2) }},
		{"old half of a joint configuration", "critical no-quorum[3] node-down@n4 node-down@n5", func(s fixture) {
			g := s.Regions[1]
			g.Peers[2].Role, g.Peers = adminpb.Peer_DEMOTING, append(g.Peers, &adminpb.Peer{Store: 1, Role: adminpb.Peer_INCOMING})
			s.kill(4, 5)
		}},
		{"members not asked", "healthy", func(s fixture) { s.Members[2].Report, s.Members[3].Report = nil, nil }},
		{"silent member", "warning no-report@n3", func(s fixture) { s.Members[2].Report, s.Members[2].Error = nil, "timeout" }},
		{"starting member", "warning node-starting@n3", func(s fixture) { s.node(3).Serving = false }},
		{"broken link", "warning partition@n1", func(s fixture) { s.node(1).Reachable = []uint64{1, 2, 3, 4} }},
		{"one follower without a leader", "healthy", func(s fixture) { s.replica(3, 4).Leaderless = true }},
		{"no leader", "critical no-leader[3]", func(s fixture) {
			s.replica(3, 3).Leaderless, s.replica(3, 4).Leaderless, s.replica(3, 5).Leaderless = true, true, true
		}},
		{"lagging voter and learner", "warning replica-lag@n4[3]", func(s fixture) {
			s.replica(3, 3).Positions = at(9000, 9000, 9000)
			s.replica(3, 3).Before, s.Regions[1].Peers[2].Role = at(9000, 9000, 9000), adminpb.Peer_LEARNER
		}},
		{"no order items", "warning ordering-stalled@n4[3]", func(s fixture) { s.replica(3, 4).Positions = at(30, 9, 9) }},
		{"long apply", "healthy", func(s fixture) { s.replica(3, 4).Positions = at(30, 9, 8) }},
		{"stalled apply", "critical apply-stalled@n4[3]", fault(pb.ReplicaFault_STALLED)},
		{"corruption", "critical corrupt-region[3]", func(s fixture) {
			s.each(func(r *pb.NodeReport) { r.Faults = []*pb.ReplicaFault{{Group: 3, Kind: pb.ReplicaFault_CORRUPT}} })
		}},
		{"different replicas", "critical replicas-differ[3]", fault(pb.ReplicaFault_DIFFERS)},
		{"rebuild", "warning replica-rebuilding@n4[3]", fault(pb.ReplicaFault_REBUILDING)},
		{"snapshot", "warning replica-catching-up@n4[3]", fault(pb.ReplicaFault_CATCHING_UP)},
		{"only copy is down", "critical no-quorum[3] node-down@n5 replica-rebuilding@n3[3] replica-rebuilding@n4[3]", func(s fixture) {
			fault(pb.ReplicaFault_REBUILDING)(s)
			s.node(3).Faults = s.node(4).Faults
			s.kill(5)
		}},
		{"learner without some regions", "warning learner-partial@n5[2]", func(s fixture) { s.Members[4].State = "learner" }},
		{"learner with everything", "healthy", func(s fixture) { s.Members[2].State = "learner" }},
		{"slow disk", "warning slow-disk@n2", func(s fixture) { s.node(2).Recent.SyncSeconds = 10 }},
		{"one slow sync", "healthy", func(s fixture) { s.node(2).Observed = &pb.Activity{Syncs: 1, SyncSeconds: 0.2} }},
		{"stalled disk and dead node", "critical disk-stalled@n4 no-quorum[3] node-down@n5", func(s fixture) {
			s.node(4).Disk = &pb.Disk{Stalled: true, WaitSeconds: 9}
			s.kill(5)
		}},
		{"filling disk", "warning disk-nearly-full@n2", func(s fixture) { s.node(2).Disk.Filling = true }},
		{"quota", "warning quota-nearly-full@n2", func(s fixture) { s.node(2).Storage = &pb.Storage{LogicalBytes: 90, QuotaBytes: 100} }},
		{"write stall", "warning write-stall@n2", func(s fixture) { s.node(2).Storage.WriteStalled = true }},
		{"memory", "warning memory-pressure@n2", func(s fixture) { s.node(2).Recent.MemoryRefusals = 3 }},
		{"alarm", "critical alarm@n2", alarm(2, "NOSPACE")},
		{"corruption alarm", "critical alarm@n2", alarm(2, "CORRUPT")},
		{"fence", "critical fenced", alarm(99, "CORRUPT")},
		{"never compacted", "warning no-compaction", history(&pb.Storage{LiveKeys: 100_000})},
		{"compactions stopped", "warning no-compaction", history(&pb.Storage{CompactRevision: 5, CompactAgeSeconds: 7200})},
		{"compacted by a client", "healthy", history(&pb.Storage{CompactRevision: 5, CompactAgeSeconds: 300})},
		{"automatic compaction", "healthy", history(&pb.Storage{AutoCompaction: true})},
		{"bulk load", "healthy", history(&pb.Storage{LiveKeys: 300_000})},
		{"slow watcher", "warning slow-watcher@n2", backlog(9, 50, 50)},
		{"watcher catching up", "healthy", backlog(9, 50, 40)},
		{"watcher in a burst", "healthy", backlog(3, 50, 60)},
		{"mass expiry", "warning lease-storm", func(s fixture) { s.each(func(r *pb.NodeReport) { r.Recent.LeasesExpired = 1000 }) }},
		{"overdue leases", "warning lease-storm", func(s fixture) { s.node(1).LeasesOverdue = 1000 }},
		{"many quiet leases", "healthy", func(s fixture) { s.node(1).Leases, s.node(1).Recent.LeasesExpired = 1e6, 1000 }},
		{"hot key", "warning hot-key[3]", key(800, 1000)},
		{"one of many busy keys", "healthy", key(800, 50_000)},
		{"only key of a quiet cluster", "healthy", key(100, 100)},
		{"pause", "warning scheduler-paused", func(s fixture) { s.node(1).Scheduler = &adminpb.SchedulerStatusResponse{Paused: true} }},
		{"full prefix", "warning prefix-full", func(s fixture) { s.node(2).FullPrefixes = []string{`"/a/" holds 2 GiB`} }},
		{"throttled tenant", "warning tenant-throttled", func(s fixture) {
			s.node(1).Tenants = []*limitpb.Tenant{{Prefix: "/a/", Rate: 100, UnitsPerSecond: 50, WaitedPerSecond: 40}}
			s.node(2).Tenants = []*limitpb.Tenant{{Prefix: "/a/", Rate: 100, UnitsPerSecond: 50, WaitedPerSecond: 40}}
		}},
		{"refused tenant", "warning tenant-throttled", func(s fixture) {
			s.node(2).Tenants = []*limitpb.Tenant{{Prefix: "/a/", Rate: 100, RefusedPerSecond: 1}}
		}},
		{"tenant in debt", "warning tenant-throttled", func(s fixture) {
			s.node(2).Tenants = []*limitpb.Tenant{{Prefix: "/a/", Rate: 100, BacklogUnits: 30_000}}
		}},
		{"tenant with bursts", "healthy", func(s fixture) {
			s.node(2).Tenants = []*limitpb.Tenant{{Prefix: "/a/", Rate: 100, UnitsPerSecond: 50, WaitedPerSecond: 40, Size: 100, LiveBytes: new(int64(70))}}
		}},
		{"nearly full tenant", "warning prefix-nearly-full", func(s fixture) {
			s.node(2).Tenants = []*limitpb.Tenant{{Prefix: "/a/", Size: 100, LiveBytes: new(int64(90))}}
		}},
		{"malformed limit", "warning malformed-limit", func(s fixture) { s.node(2).IgnoredLimits = []string{`"/a": no slash`} }},
		{"dropped audit records", "warning audit-records-dropped@n2", func(s fixture) { s.node(2).AuditLoss = &pb.AuditLoss{Records: 3, AgeSeconds: 60} }},
		{"audit records dropped long ago", "healthy", func(s fixture) { s.node(2).AuditLoss = &pb.AuditLoss{Records: 3, AgeSeconds: 7200} }},
		{"certificate without its key", "warning certificate-file@n2", func(s fixture) { s.node(2).UnusableTlsFiles = []*pb.UnusableFile{{Error: "a"}} }},
		{"unreadable revocation list", "critical certificate-file@n2", func(s fixture) {
			s.node(2).UnusableTlsFiles = []*pb.UnusableFile{{Error: "a"}, {Error: "b", Refusing: true}}
		}},
		{"old CA removed too early", "warning certificate-untrusted@n2", func(s fixture) { s.certify("b:b", "a:b", "b:b", "b:b", "b:b") }},
		{"expiring certificate", "warning certificate-expiry@n2", func(s fixture) {
			s.node(2).ExpiringCertificates = []*pb.Certificate{{Flag: "cert-file", Path: "/a", SecondsLeft: 3600}}
		}},
		{"expired certificate of --auto-tls", "warning certificate-expiry@n2", func(s fixture) {
			s.node(2).ExpiringCertificates = []*pb.Certificate{{Flag: "auto-tls", Path: "/a", SecondsLeft: -1}}
		}},
		{"peer URL behind a proxy", "healthy", func(s fixture) { s.node(2).AdvertisedPeerUrls = []string{"http://elsewhere:2380"} }},
		{"expired certificate", "critical certificate-expiry@n2", func(s fixture) {
			s.node(2).ExpiringCertificates = []*pb.Certificate{{Flag: "cert-file", Path: "/a", SecondsLeft: 3600}, {Flag: "peer-cert-file", Path: "/b", SecondsLeft: -1}}
		}},
		{"far member", "warning unfit-member@n2", func(s fixture) {
			s.node(2).Values = map[string]float64{`braid_probation_remaining_seconds{cause="slow"}`: 60}
		}},
		{"declared last choice", "healthy", func(s fixture) {
			s.node(2).Values = map[string]float64{`braid_last_choice_configured{cause="declared"}`: 1, "braid_last_choice_transfer_undone": 0}
		}},
		{"transfer to a declared last choice", "warning transfer-undone@n2", func(s fixture) {
			s.node(2).Values = map[string]float64{`braid_last_choice_configured{cause="declared"}`: 1, "braid_last_choice_transfer_undone": 1}
		}},
		{"transfer to a member that is normal again", "healthy", func(s fixture) {
			s.node(2).Values = map[string]float64{"braid_last_choice_transfer_undone": 1}
		}},
		{"member is normal again", "healthy", func(s fixture) {
			s.node(2).Values = map[string]float64{`braid_probation_remaining_seconds{cause="slow"}`: 0}
		}},
		{"unread metrics", "warning no-report@n2", func(s fixture) { s.node(2).ValuesError = "no result" }},
		{"blocked data", "warning blocked-data@n2", func(s fixture) { s.node(2).BlockedTo = []uint64{1, 3} }},
		{"wrong MTU", "warning large-packets-lost@n3", func(s fixture) {
			s.node(1).LargePacketsLost, s.node(2).LargePacketsLost, s.node(3).LargePacketsLost = []uint64{3}, []uint64{3}, []uint64{1}
		}},
		{"wrong MTU on one path", "warning large-packets-lost@n1", func(s fixture) { s.node(2).LargePacketsLost = []uint64{1} }},
		{"deleted data", "critical data-deleted@n2 no-spare-voter[2]", func(s fixture) { s.node(2).Disk.Stalled, s.node(2).Disk.Gone = true, "wal/1.wal was deleted" }},
		{"no inodes", "warning disk-nearly-full@n2", func(s fixture) { s.node(2).Disk.Filling, s.node(2).Disk.LacksInodes = true, true }},
		{"old operator", "warning operator-stuck[2]", operator(&adminpb.Operator{Region: 2, AgeSeconds: 3600})},
		{"finished operator", "healthy", operator(&adminpb.Operator{Region: 2, AgeSeconds: 3600, Result: "done"})},
		{"misread settings", "warning misread-settings@n2", func(s fixture) { s.node(2).Values = map[string]float64{"braid_config_misread_settings": 1} }},
		{"unequal settings", "warning settings-differ", func(s fixture) {
			s.node(1).SharedSettings, s.node(2).SharedSettings = map[string]string{"region-leaders": "apart"}, map[string]string{"region-leaders": "together"}
		}},
		{"settings of one member, beside older releases", "healthy", func(s fixture) { s.node(1).SharedSettings = map[string]string{"region-leaders": "apart"} }},
		{"--single-group after a conversion", "healthy", func(s fixture) {
			s.node(1).SharedSettings, s.node(2).SharedSettings = map[string]string{"single-group": "true"}, map[string]string{"single-group": "false"}
		}},
		{"zone down", "warning zone-down node-down@n5 no-spare-voter[3]", func(s fixture) { s.Members[4].Zone = "c"; s.kill(5) }},
		{"part of a zone down", "warning node-down@n5 no-spare-voter[3]", func(s fixture) { s.node(4).Zone, s.Members[4].Zone = "c", "c"; s.kill(5) }},
		{"misread retention", "warning compaction-retention@n2", func(s fixture) { s.node(2).Storage.RetentionWarning = "read as hours" }},
		{"waiting writes", "warning overloaded", func(s fixture) { s.node(2).Overload = &pb.Overload{Waiting: 9, WaitSeconds: 1} }},
		{"rival", "critical two-generations", func(s fixture) { s.node(2).Rivals = []*pb.Rival{{Node: "http://old", Generation: "1"}} }},
		{"missing voter", "warning too-few-voters[3]", func(s fixture) { s.RegionVoters, s.Regions[1].Peers = 3, s.Regions[1].Peers[:2] }},
		{"single voter", "critical too-few-voters[3]", func(s fixture) {
			s.RegionVoters, s.Regions[1].Peers = 3, s.Regions[1].Peers[:1]
			s.node(1).Scheduler = &adminpb.SchedulerStatusResponse{Waits: []*adminpb.Wait{{Group: 3, Reason: placement.WaitNoSpace}}}
		}},
		{"two voters in one zone", "warning zone-risk[3]", func(s fixture) {
			for i, zone := range []string{"a", "b", "c", "a", "a"} {
				s.Members[i].Report.Zone = zone
			}
		}},
		{"a pod without its zone", "warning zone-unknown", func(s fixture) { s.node(2).Values = map[string]float64{"braid_zone_unknown": 1} }},
		{"no zones on purpose", "healthy", func(s fixture) { s.node(2).Values = map[string]float64{"braid_zone_unknown": 0} }},
		{"lagging standby", "warning standby-lagging", standby(&standbypb.StatusResponse{LagSeconds: 31}, standbypb.Phase_FOLLOWING, false)},
		{"failed standby", "critical standby-failed", standby(&standbypb.StatusResponse{}, standbypb.Phase_FAILED, false)},
		{"cut-over", "warning standby-cutover", standby(&standbypb.StatusResponse{}, standbypb.Phase_CUTOVER, true)},
		{"aborted cut-over", "warning standby-clients-switched", standby(&standbypb.StatusResponse{}, standbypb.Phase_FOLLOWING, true)},
		{"outdated users", "warning standby-refuses-clients", standby(&standbypb.StatusResponse{UsersOutdated: true}, standbypb.Phase_FOLLOWING, false)},
		{"sparse report", "healthy", func(s fixture) { s.node(1).Disk, s.node(1).Storage, s.node(1).Recent = nil, nil, nil }},
	}
}

func TestFindings(t *testing.T) {
	for _, tc := range findingCases() {
		s := healthy()
		tc.change(s)
		d := Diagnose(s.Survey)
		got := string(d.Status)
		for _, f := range d.Findings {
			got += " " + strings.TrimSuffix(f.Code+"@"+f.Node, "@") + strings.TrimSuffix(fmt.Sprint(f.Regions), "[]")
			if len(f.Evidence) == 0 || len(f.Next) == 0 || f.Next[0].Command == "" {
				t.Errorf("%s: incomplete finding %+v", tc.name, f)
			}
		}
		if got != tc.want {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}

func TestMemberThatNeverStartedIsNotReplaced(t *testing.T) {
	for state, want := range map[string]string{"unstarted": "--join", "voter": "braid store replace"} {
		s := healthy()
		s.kill(5)
		s.Members[4].State = state
		steps := fmt.Sprint(Diagnose(s.Survey).Findings[0].Next)
		if !strings.Contains(steps, want) || strings.Contains(steps, "--join") == strings.Contains(steps, "store replace") {
			t.Errorf("the steps for a member in the state %s should name only %q: %s", state, want, steps)
		}
	}
}

func TestKeysSurviveTheShell(t *testing.T) {
	for _, key := range []string{"/a/b", "a b", "it's", "$(echo x)", "`echo x`; echo y", "a\nb", "\x1b[2J", "--help", "0x41", "a,b", `a\`, "*", "~", `"`, "\xff\u202e"} {
		s := healthy()
		s.Regions[0].EndKey, s.Regions[1].StartKey = []byte(key), []byte(key)
		s.node(1).HotKeys = []*pb.KeyLoad{{Key: []byte(key), Writes: 1000}}
		f := Diagnose(s.Survey).Findings[0]
		if text := fmt.Sprint(f); strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
			t.Errorf("unprintable finding %q", text)
		}
		out, err := exec.Command("sh", "-c", `braid() { [ $# = 3 ] && printf %s "$3"; }; `+f.Next[0].Command).Output()
		if err != nil {
			t.Fatalf("%s: %v", f.Next[0].Command, err)
		}
		if keys, err := config.ParseSplitKeys(string(out)); err != nil || len(keys) != 1 || !bytes.Equal(keys[0], []byte(key)) || out[0] == '-' {
			t.Errorf("%s passes %q (%v), want %q", f.Next[0].Command, keys, err, key)
		}
	}
}

func TestLongKeysInFindings(t *testing.T) {
	for _, tc := range []struct {
		unit, text string
		kept       int
	}{{"k", "k", 120}, {"\xfe", `\xfe`, 30}} {
		if got := quoteKey(bytes.Repeat([]byte(tc.unit), 200)); got != `"`+strings.Repeat(tc.text, tc.kept)+`..."` {
			t.Errorf("got %s", got)
		}
	}
}

func TestPartitionNamesTheMemberAtFault(t *testing.T) {
	for _, tc := range []struct {
		name      string
		reachable [][]uint64 // by member; the rest of the fixture's members are left out
		want      string     // the nodes, with a star if the advice is to update that node's URL
	}{
		{"one wrong URL", [][]uint64{{1, 2}, {1, 2}, {1, 2, 3}}, "n3*"},
		{"two wrong URLs", [][]uint64{{1}, {1, 2}, {1, 3}}, "n2* n3*"},
		{"wrong URL in a pair", [][]uint64{{1}, {1, 2}}, "n2*"},
		{"URL that one other machine can use", [][]uint64{{1, 2, 3}, {1, 2, 3}, {1, 2, 3, 4}, {1, 2, 3, 4}}, "n4*"},
		{"no outgoing connections", [][]uint64{{1}, {1, 2, 3}, {1, 2, 3}}, "n1"},
		{"one link down", [][]uint64{{1, 2}, {1, 2, 3}, {2, 3}}, "n1 n3"},
		{"isolated", [][]uint64{{1, 2}, {1, 2}, {3}}, "n3*"},
	} {
		s := healthy()
		s.Members, s.Pd, s.Regions = s.Members[:len(tc.reachable)], nil, nil
		for i, m := range s.Members {
			m.Report.Reachable, m.Report.Replicas = tc.reachable[i], nil
		}
		var got []string
		for _, f := range Diagnose(s.Survey).Findings {
			switch {
			case f.Code != "partition":
			case strings.Contains(fmt.Sprint(f.Next), "member update "+f.Node[1:]):
				got = append(got, f.Node+"*")
			default:
				got = append(got, f.Node)
			}
		}
		if strings.Join(got, " ") != tc.want {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}

// Until they are admitted, the members that have moved cannot connect to the one that has not either.
func TestPartitionSparesTheMemberThatHasNotMoved(t *testing.T) {
	s := healthy()
	s.Members, s.Pd, s.Regions = s.Members[:3], nil, nil
	for i, m := range s.Members {
		m.PeerUrls = []string{fmt.Sprint("http://old:", i)}
		m.Report.Reachable, m.Report.Replicas, m.Report.AdvertisedPeerUrls = []uint64{m.Id}, nil, []string{fmt.Sprint("http://new:", i)}
	}
	s.Members[0].Report.AdvertisedPeerUrls = s.Members[0].PeerUrls
	var got []string
	for _, f := range Diagnose(s.Survey).Findings {
		if f.Code == "partition" {
			got = append(got, f.Node+": "+f.Evidence[len(f.Evidence)-1])
		}
	}
	if want := "[n2: it advertises http://new:1 n3: it advertises http://new:2]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestMergeTellsPartitionFromDeath(t *testing.T) {
	majority, minority := healthy(), healthy()
	majority.kill(5)
	minority.kill(1, 2, 3, 4)
	majority.DirectoryVersion, minority.Regions = 2, minority.Regions[:1]
	merged, err := Merge([]*pb.Survey{minority.Survey, majority.Survey})
	if err != nil {
		t.Fatal(err)
	}
	d := Diagnose(merged)
	if d.Regions != 2 || len(d.Findings) != 1 || d.Findings[0].Code != "partition" || d.Findings[0].Node != "n5" {
		t.Fatalf("got %+v", d)
	}
	if next := d.Findings[0].Next; next[len(next)-1].Command != "etcdctl member update 5 --peer-urls PEER_URL" {
		t.Errorf("no step corrects a wrong peer URL: %+v", next)
	}
	if _, err := Merge([]*pb.Survey{merged, {ClusterId: 2}}); err == nil {
		t.Error("merged two clusters")
	}
}

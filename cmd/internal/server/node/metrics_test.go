package node

import (
	"io"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/base/disk/diskspace"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

var (
	metricSelector = regexp.MustCompile(`\b((?:braid|etcd|grpc_server|process)_\w+)(\{[^}]*\})?`)
	labelEquality  = regexp.MustCompile(`\w+="[^"$]*"`) // without dashboard variables
)

func (c *testCluster) manualFile(name string) string {
	data, err := os.ReadFile("../../../../docs/operations/" + name)
	c.noError(err)
	return strings.ReplaceAll(string(data), `\"`, `"`)
}

// alertGroups returns the text of some groups of the shipped alert rules.
func (c *testCluster) alertGroups(keep func(name string) bool) (text string) {
	for group := range strings.SplitSeq(c.manualFile("prometheus-alerts.yaml"), "  - name: ") {
		if name, _, _ := strings.Cut(group, "\n"); keep(name) {
			text += group
		}
	}
	return text
}

// awaitSeries waits until each selector in text has matched a series of some node.
func (c *testCluster) awaitSeries(text string, nonzero bool) {
	c.t.Helper()
	missing := metricSelector.FindAllStringSubmatch(text, -1)
	if len(missing) == 0 {
		c.t.Fatal("no selectors found")
	}
	defer func() {
		for _, m := range missing {
			c.t.Errorf("no series for %s", m[0])
		}
	}()
	c.eventually("all series are exported", func() bool {
		for _, n := range c.nodes {
			for line := range strings.Lines(n.probePage("/metrics").Body.String()) {
				if nonzero && strings.HasSuffix(line, " 0\n") {
					continue
				}
				name := line[:strings.IndexAny(line, "{ ")]
				absent := func(label string) bool { return !strings.Contains(line, label) }
				missing = slices.DeleteFunc(missing, func(m []string) bool {
					return m[1] == name && !slices.ContainsFunc(labelEquality.FindAllString(m[2], -1), absent)
				})
			}
		}
		if len(missing) > 0 {
			time.Sleep(100 * time.Millisecond) // scrapes are expensive
		}
		return len(missing) == 0
	})
}

// expectDeclaredSeries checks that reports carry the series that the doctor's checks read. A misspelled one would be
// unknown forever.
func (c *testCluster) expectDeclaredSeries() {
	c.t.Helper()
	survey, err := c.nodes[0].n.survey.Examine(within(c.t), &doctorpb.ExamineRequest{})
	c.noError(err)
	for _, series := range doctor.Series() {
		reports := func(m *doctorpb.Member) bool {
			_, ok := m.Report.GetValues()[series]
			return ok
		}
		if !slices.ContainsFunc(survey.Members, reports) {
			c.t.Errorf("no member reports %s", series)
		}
	}
}

func TestClusterMetrics(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a cluster")
	}
	t.Parallel()
	c := newCluster(t, 4, threeReplicas)
	for i, n := range c.nodes {
		n.cfg.Zone = []string{"a", "b"}[i/2] // only a zone that the cluster would not survive has a series
		n.cfg.ClientTLS.CertFile, n.cfg.ClientTLS.KeyFile = writeCertificate(t, t.TempDir(), issueCertificate(t, "member", nil))
		n.cfg.ListenMetricsURLs = []url.URL{{Scheme: "https", Host: "127.0.0.1:0"}} // only a certificate in use has series
	}
	c.start(c.nodes...)
	first := c.nodes[0]
	c.eventually("the scheduler is paused", func() bool { return first.n.membership.PauseScheduler(within(t), true) == nil })
	holders, outsider := first.holders("a")
	first.moveReplica("a", holders[2], outsider)
	c.awaitSeries(`etcd_snap_db_save_total_duration_seconds_sum etcd_snap_db_fsync_duration_seconds_sum
		etcd_network_peer_round_trip_time_seconds_sum braid_placement_round_duration_seconds_sum
		braid_scheduler_active braid_scheduler_paused braid_region_replicas`, true)

	// Alarms have series only while they are raised.
	for _, alarm := range []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT} {
		c.eventually("the alarm is raised", func() bool {
			_, _, err := first.n.users.SetAlarm(within(t), &pb.AlarmMember{MemberID: 1, Alarm: alarm}, true)
			return err == nil
		})
	}
	c.awaitSeries(c.manualFile("grafana-dashboard.json"), false)
	// Only a continuous backup, a standby and a cluster with limits have the series of those groups; their tests check them.
	alerts := c.alertGroups(func(name string) bool {
		return name != "braid-backup" && name != "braid-standby" && name != "braid-limits"
	})
	// Likewise the recovery suite, which has a region with too few voters.
	c.awaitSeries(strings.ReplaceAll(alerts, "braid_region_missing_voters", ""), false)

	c.expectDeclaredSeries()

	expectDown := func(count float64) {
		t.Helper()
		c.eventually("the placement metrics follow", func() bool {
			n := holders[0]
			return n.scrapeValue(`braid_members{state="down"}`) == count && n.scrapeValue("braid_regions_underreplicated") == count &&
				n.scrapeValue("braid_groups_without_spare_voter") == 2*count // the region, and PD with its four voters
		})
	}
	expectDown(0)
	c.stop(outsider)
	expectDown(1)
}

func TestEtcdMetricsHaveValues(t *testing.T) {
	t.Parallel()
	const available, headroom = 500 << 30, 1 << 30
	c := newCluster(t, 1)
	c.tune.diskUsage = func(string) (diskspace.Usage, error) {
		return diskspace.Usage{Capacity: 2 * available, Available: available}, nil
	}
	c.start(c.nodes...)
	n := c.nodes[0]
	cli, maintenance, ctx := n.client(), pb.NewMaintenanceClient(n.conn), within(t)
	succeeds := func(_ any, err error) { t.Helper(); c.noError(err) }

	succeeds(cli.Grant(ctx, 2))
	lease, err := cli.Grant(ctx, 3600)
	c.noError(err)
	succeeds(cli.KeepAliveOnce(ctx, lease.ID))
	succeeds(cli.Revoke(ctx, lease.ID))
	succeeds(cli.Put(ctx, "a", "12"))
	<-cli.Watch(ctx, "a", clientv3.WithRev(1))
	txn, err := cli.Txn(ctx).If(clientv3.Compare(clientv3.Version("a"), "=", 0)).
		Then(clientv3.OpPut("a", "not executed")).
		Else(clientv3.OpGet("a"), clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut("a", "123")}, nil)).Commit()
	c.noError(err)
	n.get("a")
	n.compact(txn.Header.Revision, true)
	succeeds(maintenance.Hash(ctx, &pb.HashRequest{}))
	succeeds(maintenance.Defragment(ctx, &pb.DefragmentRequest{}))
	snapshot, err := cli.SnapshotWithVersion(ctx)
	c.noError(err)
	succeeds(io.Copy(io.Discard, snapshot.Snapshot))
	c.noError(snapshot.Snapshot.Close())

	c.awaitSeries(`etcd_debugging_server_lease_expired_total etcd_debugging_lease_ttl_total_sum
		etcd_debugging_mvcc_db_compaction_keys_total etcd_debugging_mvcc_db_compaction_last
		etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds_sum
		etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_sum
		etcd_debugging_server_watch_send_loop_control_stream_duration_seconds_sum
		etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds_sum
		etcd_disk_backend_commit_duration_seconds_sum etcd_disk_backend_defrag_duration_seconds_sum
		etcd_disk_backend_snapshot_duration_seconds_sum etcd_disk_wal_write_duration_seconds_sum
		etcd_mvcc_hash_duration_seconds_sum etcd_server_apply_duration_seconds_sum
		etcd_server_range_duration_seconds_sum{success="true"} braid_order_read_point_duration_seconds_sum`, true)
	for name, want := range map[string]float64{
		"etcd_debugging_lease_granted_total":           2,
		"etcd_debugging_lease_renewed_total":           1,
		"etcd_debugging_lease_revoked_total":           2,
		"etcd_debugging_mvcc_db_compaction_keys_total": 1,
		"etcd_debugging_mvcc_total_put_size_in_bytes":  7,
		"etcd_disk_defrag_inflight":                    0,
	} {
		if got := n.scrapeValue(name); got != want {
			t.Errorf("%s is %v, want %v", name, got, want)
		}
	}
	// etcd's default of 2 GiB would trip its quota alerts on a larger database.
	if got := n.scrapeValue("etcd_server_quota_backend_bytes"); got < available-2*headroom || got >= available {
		t.Errorf("without a quota, the quota metric is %v; want about %d", got, int64(available-headroom))
	}
	st, err := maintenance.Status(ctx, &pb.StatusRequest{})
	c.noError(err)
	if got := st.DbSizeQuota; got < available-2*headroom || got >= available {
		t.Errorf("without a quota, Status reports one of %d; want about %d", got, int64(available-headroom))
	}
}

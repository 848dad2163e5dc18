package doctor

import (
	"context"
	"errors"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	tc "braid/cmd/tests/testcluster"
)

// expectQuiet also rules out pending alerts, because most would take longer to fire than the test runs.
func (p *prometheus) expectQuiet() {
	p.t.Helper()
	p.expect("pending")
	p.expect("firing")
}

func TestMonitoringHealthy(t *testing.T) {
	for _, flag := range []string{"--region-split-keys=k3,k6", "--single-group"} {
		t.Run(flag, func(t *testing.T) {
			c := newCluster(t, 3, flag).onVolumes().start()
			p := c.monitor()
			stop := c.load(1, 100*time.Millisecond, func(ctx context.Context, i int) error {
				return errors.Join(c.putMany(ctx, i), tc.ErrOf(c.client.Get(ctx, "k1")), tc.ErrOf(c.client.Grant(ctx, 2)))
			})
			checked := 0
			for _, query := range dashboardQueries(t) {
				// A single group has neither an ordering round nor a scheduler.
				if flag != "--single-group" || !strings.Contains(query, "braid_pd_cut_duration") && !strings.Contains(query, "braid_scheduler_store") {
					p.await(query)
					checked++
				}
			}
			t.Logf("%d dashboard queries return data", checked)
			p.await("sum(etcd_debugging_server_lease_expired_total) > 50")
			p.expectQuiet()
			stop()
			// An idle cluster makes no cuts, which must not look like a stall.
			p.await("sum(braid_leases + braid_order_lag_entries) == 0")
			p.await(`absent_over_time(ALERTS{alertstate="firing"}[1h])`)
		})
	}
}

func TestMonitoringLostQuorum(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 5, "--region-replicas=3", "--region-split-keys=b,c,d,e").onVolumes().start()
	p := c.monitor()
	p.expectQuiet()

	// The placement group keeps three of its five voters, so only regions lose their quorum.
	tc.Must(t, errors.Join(c.Nodes[3].Kill(), c.Nodes[4].Kill()))
	p.expect("firing", "BraidRegionsUnavailable")
	p.expect("pending", "BraidNoSpareVoter", "BraidNodeDown", "BraidRegionsUnderreplicated")

	tc.Must(t, c.Nodes[2].Kill())
	p.expect("firing", "BraidMajorityDown", "BraidNoPDLeader", "BraidRegionsUnavailable")

	for _, n := range c.Nodes[2:] {
		tc.Must(t, n.Launch())
	}
	p.expectQuiet()
}

func TestMonitoringZones(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3).inZones("a", "a", "b").onVolumes().start()
	p := c.monitor()
	p.await(`ALERTS{alertname="BraidZoneRisk", zone="a", remedy="add-zone"}`)
	p.await(`count(braid_zone_vulnerable_groups) == 1 and sum(braid_zone_vulnerable_groups) == 2`)
}

func TestMonitoringDisk(t *testing.T) {
	t.Parallel()
	c := threeNodes(t)
	p := c.monitor()
	c.load(1, 200*time.Millisecond, c.putMany)
	stop := c.inject(func(ctx context.Context) error { return c.Nodes[1].StallDisk(ctx, patience) })
	p.await(`ALERTS{alertname="BraidDiskStalled", alertstate="firing", instance="` + c.Nodes[1].Endpoint() + `"}`)
	stop()

	tc.Must(t, c.volumes[2].Fill(volumeBytes/20))
	p.expect("firing", "BraidNoSpaceAlarm")
	p.await(`ALERTS{alertname="BraidDiskNearlyFull"}`)
}

// TestMonitoringRules gives each rule 70 minutes of synthetic series, on which it must fire and no other may.
func TestMonitoringRules(t *testing.T) {
	if !*enable {
		t.Skip("run by make monitoring")
	}
	type series = map[string]string
	const zero, one, rising = "0+0x70", "1+0x70", "0+10x70"
	slow := func(name string) series {
		return series{name + `_bucket{le="1"}`: zero, name + `_bucket{le="+Inf"}`: rising}
	}
	cases := map[string]series{
		"NodeDown":               {`up{instance="a"}`: zero, `up{instance="b"}`: one, `up{instance="c"}`: one},
		"MajorityDown":           {"up{}": "1+0x67 0 0 0"},
		"RegionsUnavailable":     {"braid_regions_unavailable{}": one},
		"NoSpareVoter":           {"braid_groups_without_spare_voter{}": one},
		"ReplicasBehind":         {"braid_replicas_catching_up{}": one},
		"ReplicasStalled":        {"braid_replicas_stalled{}": one},
		"MemberOnProbation":      {`braid_probation_remaining_seconds{cause="restarts"}`: "60+0x62 stale 0 60+0x4"}, // it restarts again
		"PeerLatencyHigh":        slow("etcd_network_peer_round_trip_time_seconds"),
		"NoPDLeader":             {"etcd_server_has_leader{}": zero},
		"OrderingStalled":        {"braid_order_lag_entries{}": one, "braid_order_cut{}": one},
		"OrderingSlow":           slow("braid_pd_cut_duration_seconds"),
		"RegionsUnderreplicated": {"braid_regions_underreplicated{}": one},
		"RegionLacksVoters":      {`braid_region_missing_voters{region="5",reason="copying data"}`: "1+0x64 stale 1+0x4"},
		"PlacementStuck":         {"braid_placement_waiting_groups{}": one, `braid_raftstore_snapshots_total{result="installed"}`: one},
		"OperatorsFailing":       {`braid_scheduler_operators_total{result="aborted"}`: rising, `braid_scheduler_operators_total{result="done"}`: one},
		"ZoneRisk":               {`braid_zone_vulnerable_groups{zone="a",remedy="add-zone"}`: "1+0x64 stale 1+0x4"}, // PD changes its leader
		"SchedulerPaused":        {"braid_scheduler_paused{}": one},
		"DiskStalled":            {"braid_disk_wait_seconds{}": rising},
		"DiskSlow":               slow("braid_raftstore_wal_sync_duration_seconds"),
		"DiskNearlyFull":         {"braid_disk_space_level{}": one},
		"QuotaNearlyFull":        {"etcd_mvcc_db_total_size_in_use_in_bytes{}": "0.9+0x70", "etcd_server_quota_backend_bytes{}": one},
		"TenantThrottled":        {`braid_tenant_rate_refused_per_second{tenant="/a/"}`: one},
		"TenantNearlyFull":       {`braid_tenant_quota_used_ratio{tenant="/a/"}`: one},
		"PrefixNearlyFull":       {`braid_limit_used_bytes{limit="/a/"}`: "0.9+0x70", `braid_limit_size_bytes{limit="/a/"}`: one},
		"NoSpaceAlarm":           {`etcd_debugging_server_alarms{alarm_type="NOSPACE"}`: one},
		"AuditRecordsDropped":    {"braid_audit_dropped_total{}": rising},
		"CertificateExpiring":    {`braid_certificate_expiring{flag="cert-file"}`: one},
		"WriteStalls":            {"braid_mvcc_engine_write_stalls_total{}": rising},
		"Overloaded":             {`braid_admission_refused_total{reason="waited"}`: rising, `braid_admission_refused_total{reason="full"}`: zero},
		"MemoryPressure":         {"braid_memory_pool_refused_total{}": rising},
		"Corruption":             {"braid_regions_corrupt{}": zero, `etcd_debugging_server_alarms{alarm_type="CORRUPT"}`: one},
		"ReplicasDiffer":         {"braid_regions_differing{}": one},
		"CorruptionRepaired":     {"braid_quarantined_states{}": zero, "braid_last_repair_timestamp_seconds{}": one},
		"StandbyLagging":         {"braid_standby_lag_seconds{}": rising, `braid_standby_phase{phase="loading"}`: zero},
		"StandbyFailed":          {"braid_standby_lag_seconds{}": rising, `braid_standby_phase{phase="failed"}`: one},
		"BackupStale":            {"braid_backup_age_seconds{}": rising},
		"BackupGone":             {"braid_backup_revision{}": "1+0x55 stale"},
		"BackupFullFailing":      {`braid_backup_failures_total{operation="full"}`: rising},
		"BackupPointsLost":       {"braid_backup_last_loss_timestamp_seconds{}": one},
	}
	path := shipped(t, "prometheus-alerts.yaml")
	rules, err := os.ReadFile(path)
	tc.Must(t, err)
	var tests []object
	for _, match := range regexp.MustCompile(`alert: (Braid(\w+))`).FindAllStringSubmatch(string(rules), -1) {
		var input []object
		for name, values := range cases[match[2]] {
			input = append(input, object{"series": strings.Replace(name, "{", `{job="braid",`, 1), "values": values})
		}
		delete(cases, match[2])
		tests = append(tests, object{"name": match[1], "interval": "1m", "input_series": input, "promql_expr_test": []object{{
			"expr": `count by (alertname) (ALERTS{alertstate="firing"})`, "eval_time": "70m",
			"exp_samples": []object{{"labels": `{alertname="` + match[1] + `"}`, "value": 1}},
		}}})
	}
	if len(cases) > 0 {
		t.Errorf("no rules for %v", slices.Sorted(maps.Keys(cases)))
	}
	// One fault makes a member a last choice for eight minutes at most, which needs no operator.
	tests = append(tests, object{
		"name": "one fault is silent", "interval": "1m",
		"input_series":     []object{{"series": `braid_probation_remaining_seconds{job="braid",cause="restarts"}`, "values": "480-60x8 0+0x61"}},
		"promql_expr_test": []object{{"expr": `count_over_time(ALERTS{alertstate="firing"}[70m])`, "eval_time": "70m", "exp_samples": []object{}}},
	})
	for due, text := range map[string]string{"90": "Repair begins within 1m 30s.", "0": "Repair has begun.", "-1": "No repair is planned."} {
		tests = append(tests, object{
			"name": text, "interval": "1m",
			"input_series": []object{
				{"series": `braid_groups_without_spare_voter{job="braid"}`, "values": one},
				{"series": `braid_scheduler_repair_due_seconds{job="braid"}`, "values": due + "+0x70"},
			},
			"alert_rule_test": []object{{"alertname": "BraidNoSpareVoter", "eval_time": "5m", "exp_alerts": []object{{
				"exp_labels": object{"job": "braid", "severity": "warning"},
				"exp_annotations": object{
					"summary": "1 group(s) of braid would lose their quorum with one more member.", "description": text,
					"runbook_url": "file:///usr/share/doc/braid/manual/operations/alerts.md#availability",
				},
			}}}},
		})
	}
	file := writeYAML(t, object{"rule_files": []string{path}, "tests": tests})
	if out, err := exec.CommandContext(t.Context(), "promtool", "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}

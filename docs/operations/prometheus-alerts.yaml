# Prometheus alert rules. Each cluster needs a scrape job of its own, with "braid" in the name. See alerts.md.
groups:
  - name: braid-availability
    rules:
      - alert: BraidNodeDown
        expr: up{job=~".*braid.*", job!~".*braid-backup"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} serves no metrics."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#availability
      - alert: BraidMajorityDown
        expr: avg by (job) (up{job=~".*braid.*", job!~".*braid-backup"}) <= 0.5
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Half or more of the nodes of {{ $labels.job }} serve no metrics."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#availability
      - alert: BraidRegionsUnavailable
        expr: max by (job) (braid_regions_unavailable) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} region(s) of {{ $labels.job }} have no quorum or no working leader."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#availability
      - alert: BraidNoSpareVoter
        expr: max by (job) (braid_groups_without_spare_voter) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} group(s) of {{ $labels.job }} would lose their quorum with one more member."
          description: >-
            {{ with printf "max(braid_scheduler_repair_due_seconds{job=%q}) >= 0" $labels.job | query }}
            {{- with . | first | value }}Repair begins within {{ humanizeDuration . }}.{{ else }}Repair has begun.{{ end }}
            {{- else }}No repair is planned.{{ end }}
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#availability
      - alert: BraidReplicasStalled
        expr: max by (job) (braid_replicas_stalled) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Replicas of {{ $labels.job }} have stopped applying."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#availability
      - alert: BraidReplicasBehind
        expr: braid_replicas_catching_up > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Replicas on {{ $labels.instance }} have been catching up for a long time."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#availability
      - alert: BraidCertificateExpiring
        expr: braid_certificate_expiring > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate in --{{ $labels.flag }} of {{ $labels.instance }} has expired or soon will."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#availability
      - alert: BraidMemberOnProbation
        # The range bridges restarts, and the seconds in which a member with a narrow link leads again.
        expr: max without (cause) (max_over_time(braid_probation_remaining_seconds[5m])) > 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is slow, is blocked or keeps crashing, so it is a last choice for leadership."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#availability
      - alert: BraidPeerLatencyHigh
        expr: histogram_quantile(0.9, rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~".*braid.*"}[5m])) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Pings from {{ $labels.instance }} to member {{ $labels.To }} take {{ $value | humanizeDuration }}."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#availability

  - name: braid-ordering
    rules:
      - alert: BraidNoPDLeader
        expr: etcd_server_has_leader{job=~".*braid.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader of the placement group."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#ordering
      - alert: BraidOrderingStalled
        expr: braid_order_lag_entries > 0 and changes(braid_order_cut[2m]) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Committed writes on {{ $labels.instance }} wait, and PD gives them no revisions."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#ordering
      - alert: BraidOrderingSlow
        expr: histogram_quantile(0.99, sum by (job, le) (rate(braid_pd_cut_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Ordering rounds of {{ $labels.job }} take {{ $value | humanizeDuration }}."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#ordering

  - name: braid-placement
    rules:
      - alert: BraidRegionsUnderreplicated
        expr: max by (job) (braid_regions_underreplicated) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} region(s) of {{ $labels.job }} lack a reachable voter."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#placement
      - alert: BraidRegionLacksVoters
        # The range bridges a change of PD's leader, and of a copy's target.
        expr: max by (job, region, reason) (max_over_time(braid_region_missing_voters[2m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} of {{ $labels.job }} lacks {{ $value }} voter(s): {{ $labels.reason }}."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#placement
      - alert: BraidZoneRisk
        # The range bridges a change of PD's leader.
        expr: max by (job, zone, remedy) (max_over_time(braid_zone_vulnerable_groups[2m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} would not survive the loss of zone {{ $labels.zone }}. Remedy: {{ $labels.remedy }}."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#placement
      - alert: BraidPlacementStuck
        expr: |
          max by (job) (braid_placement_waiting_groups) > 0
          unless sum by (job) (increase(braid_raftstore_snapshots_total{result="installed"}[15m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} Raft group(s) of {{ $labels.job }} wait for a change, and no copy completes."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#placement
      - alert: BraidOperatorsFailing
        expr: |
          sum by (job, kind) (increase(braid_scheduler_operators_total{result="aborted"}[15m]))
          > 3 + sum by (job, kind) (increase(braid_scheduler_operators_total{result="done"}[15m]))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Most {{ $labels.kind }} operators of {{ $labels.job }} are aborted."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#placement
      - alert: BraidSchedulerPaused
        expr: max by (job) (braid_scheduler_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The scheduler of {{ $labels.job }} is paused, so lost replicas are not replaced."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#placement

  - name: braid-resources
    rules:
      - alert: BraidDiskStalled
        expr: braid_disk_wait_seconds > 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A disk write on {{ $labels.instance }} has waited {{ $value | humanizeDuration }}."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#resources
      - alert: BraidAuditRecordsDropped
        expr: increase(braid_audit_dropped_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has dropped audit records in the last hour."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#resources
      - alert: BraidDiskSlow
        expr: histogram_quantile(0.99, rate(braid_raftstore_wal_sync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "WAL syncs on {{ $labels.instance }} take {{ $value | humanizeDuration }}."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#resources
      - alert: BraidDiskNearlyFull
        expr: braid_disk_space_level > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#resources
      - alert: BraidQuotaNearlyFull
        expr: etcd_mvcc_db_total_size_in_use_in_bytes{job=~".*braid.*"} / etcd_server_quota_backend_bytes > 0.85
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota or usable disk space."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#resources
      - alert: BraidNoSpaceAlarm
        expr: max by (job, server_id) (etcd_debugging_server_alarms{job=~".*braid.*", alarm_type="NOSPACE"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "Member {{ $labels.server_id }} raised NOSPACE, so {{ $labels.job }} refuses puts."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#resources
      - alert: BraidWriteStalls
        # The counter stands still while writes stay throttled, which a read amplification of 24 implies.
        expr: increase(braid_mvcc_engine_write_stalls_total[5m]) > 0 or braid_mvcc_engine_read_amplification >= 24
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The storage engine of {{ $labels.instance }} keeps blocking writes."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#resources
      - alert: BraidOverloaded
        expr: sum without (reason) (increase(braid_admission_refused_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps refusing requests because the cluster does not keep up."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#resources
      - alert: BraidMemoryPressure
        expr: increase(braid_memory_pool_refused_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps refusing requests for lack of memory."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#resources

  - name: braid-corruption
    rules:
      - alert: BraidCorruption
        expr: |
          max by (job) (braid_regions_corrupt) > 0
          or max by (job) (etcd_debugging_server_alarms{job=~".*braid.*", alarm_type="CORRUPT"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has corruption that it cannot repair."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#corruption
      - alert: BraidReplicasDiffer
        expr: max by (job) (braid_regions_differing) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has replicas that hold different data."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#corruption
      - alert: BraidCorruptionRepaired
        expr: |
          braid_quarantined_states > 0
          or (braid_last_repair_timestamp_seconds > 0) > time() - 24 * 3600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rebuilding corrupt data, or did so in the last day."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#corruption

  - name: braid-backup
    rules:
      - alert: BraidBackupStale
        expr: min by (job) (braid_backup_age_seconds) > 60
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The newest restore point of {{ $labels.job }} is more than a minute old."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#continuous-backup
      - alert: BraidBackupGone
        # The second part is for a target that service discovery has removed.
        expr: |
          (
            max by (job) (up{job=~".*braid-backup"})
            or max by (job) (max_over_time(braid_backup_revision[7d]))
          ) unless on (job) braid_backup_revision
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The backup process of {{ $labels.job }} is not running."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#continuous-backup
      - alert: BraidBackupFullFailing
        expr: increase(braid_backup_failures_total{operation="full"}[30m]) > 0
        for: 45m
        labels: {severity: warning}
        annotations:
          summary: "The full backups of {{ $labels.job }} keep failing."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#continuous-backup
      - alert: BraidBackupPointsLost
        expr: braid_backup_last_loss_timestamp_seconds > 0 and braid_backup_last_loss_timestamp_seconds > time() - 24 * 3600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} recorded a hole or found a damaged object in the last day."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#continuous-backup

  - name: braid-limits
    rules:
      - alert: BraidTenantThrottled
        expr: sum by (job, tenant) (braid_tenant_rate_refused_per_second) > 0.1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The rate of the tenant {{ $labels.tenant }} refuses {{ $value | humanize }} requests a second."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#resources
      - alert: BraidTenantNearlyFull
        # BraidPrefixNearlyFull comes earlier, but names the limit, which may be a pattern for many tenants.
        expr: max by (job, tenant) (max_over_time(braid_tenant_quota_used_ratio[1m])) > 0.9
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The tenant {{ $labels.tenant }} uses {{ $value | humanizePercentage }} of its quota."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#resources
      - alert: BraidPrefixNearlyFull
        # The range bridges a change of PD's leader.
        expr: |
          max by (job, limit) (max_over_time(braid_limit_used_bytes[1m]))
          / max by (job, limit) (max_over_time(braid_limit_size_bytes[1m])) > 0.8
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A prefix of the limit {{ $labels.limit }} uses {{ $value | humanizePercentage }} of its quota."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#resources

  - name: braid-standby
    rules:
      - alert: BraidStandbyLagging
        expr: |
          min by (job) (braid_standby_lag_seconds) > 60
          unless on (job) braid_standby_phase{phase=~"loading|failed"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The standby {{ $labels.job }} is more than a minute behind its source."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#standby
      - alert: BraidStandbyFailed
        expr: max by (job) (braid_standby_phase{phase="failed"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "The standby {{ $labels.job }} can no longer follow its source."
          runbook_url: file:///usr/share/doc/braid/manual/operations/alerts.md#standby

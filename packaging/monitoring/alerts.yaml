# Prometheus alert rules for Holdfast. docs/operations/monitoring.md explains them.
#
# The rules assume one scrape job per cluster, with every node as a target. Test changes with
# `promtool test rules alerts_test.yaml`.
#
# A counter with labels first appears with a value above 0, which increase() does not count. Rules on such counters
# therefore also match a series that is new: `X unless X offset 5m`.
groups:
  # These rules recognize a cluster by its job, because a replaced pod is another instance, or no target at all.
  - name: holdfast-availability
    rules:
      - alert: HoldfastNodeDown
        expr: up == 0 and on (job) last_over_time(holdfast_build_info[1d])
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped. Check the process and its network."
          runbook: docs/operations/health.md#a-node-is-down
      - alert: HoldfastClusterUnavailable
        expr: |
          count by (job) (last_over_time(holdfast_build_info[1d]))
          unless on (job) (
            holdfast_sealed == 0 and on (job, instance) holdfast_leader_known == 1
            unless on (job, instance) holdfast_ready == 0
          )
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} is ready. Run `holdfast status` at each node."
          runbook: docs/operations/health.md#a-node-is-not-ready
      - alert: HoldfastNodeNotReady
        expr: holdfast_ready == 0 and holdfast_sealed == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is unsealed but cannot serve. Run `holdfast status` at that node."
          runbook: docs/operations/health.md#a-node-is-not-ready
      - alert: HoldfastWritesRejected
        expr: max by (job, reason) (holdfast_service_reason{reason=~"disk_low|fenced|primary_.+"}) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} rejects writes ({{ $labels.reason }}). Run `holdfast status` at the leader."
          runbook: docs/operations/health.md#writes-are-rejected
      - alert: HoldfastLeaderUnreachable
        expr: holdfast_service_reason{reason="leader_unreachable"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is ready but cannot forward writes. Run `holdfast status` at that node."
          runbook: docs/operations/health.md#writes-are-rejected
      - alert: HoldfastCheckFailing
        expr: holdfast_failed_checks > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails its {{ $labels.check }} check. Run `holdfast status` at that node."
          runbook: docs/operations/health.md#a-check-fails
      - alert: HoldfastQuorumContactLost
        expr: holdfast_quorum_contact_age_seconds > 10 and holdfast_sealed == 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no leader, and seals itself if it is isolated. Check network and disks."
          runbook: docs/operations/automatic-sealing.md
      - alert: HoldfastNodeSealed
        expr: holdfast_sealed == 1 and holdfast_initialized == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is sealed. Run `holdfast operator unseal --cluster`."
          runbook: docs/operations/start.md#unseal-the-cluster
      - alert: HoldfastMemberUnhealthy
        expr: min by (job, node_id) (holdfast_autopilot_node_healthy) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.node_id }} is unhealthy. See `holdfast operator raft autopilot state`."
          runbook: docs/operations/members.md#autopilot
      - alert: HoldfastNoFailureTolerance
        expr: max by (job) (holdfast_autopilot_failure_tolerance == 0 and holdfast_peers >= 3)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} may stop serving if another voter fails. Pause maintenance."
          runbook: docs/operations/health.md#failure-tolerance
      - alert: HoldfastAutoUnsealFailing
        expr: holdfast_seal_provider_healthy == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use the seal provider {{ $labels.name }}. Repair it before a restart."
          runbook: docs/operations/auto-unseal-failures.md
      - alert: HoldfastSealProviderDiffers
        expr: holdfast_seal_provider_differs == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The seal provider {{ $labels.name }} is not as {{ $labels.instance }} declares it ({{ $labels.setting }}). Keep the old key enabled."
          runbook: docs/operations/auto-unseal.md#if-a-difference-remains

  - name: holdfast-clients
    rules:
      - alert: HoldfastRateLimitRejections
        expr: sum by (job, quota) (rate(holdfast_rate_limit_refusals_total[2m])) > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The rate limit quota {{ $labels.quota }} rejects requests. Raise it, or limit each client separately."
          runbook: docs/concepts/quotas.md
      - alert: HoldfastLeaseQuotaRejections
        expr: |
          sum by (job, quota) (
            increase(holdfast_lease_quota_refusals_total[5m]) > 0
            or (holdfast_lease_quota_refusals_total unless holdfast_lease_quota_refusals_total offset 5m)
          )
        labels: {severity: warning}
        annotations:
          summary: "The lease count quota {{ $labels.quota }} rejects new leases. Raise it, or revoke leases."
          runbook: docs/concepts/quotas.md
      - alert: HoldfastStagedNetworkRuleViolated
        expr: |
          sum by (job, rule) (
            increase(holdfast_network_rule_refusals_total{mode="staged"}[5m]) > 0
            or (
              holdfast_network_rule_refusals_total{mode="staged"}
              unless holdfast_network_rule_refusals_total{mode="staged"} offset 5m
            )
          )
        labels: {severity: warning}
        annotations:
          summary: "The staged network rule {{ $labels.rule }} would reject clients. See `holdfast network-rule report`."
          runbook: docs/concepts/network-rules.md
      - alert: HoldfastNetworkRuleRejections
        expr: sum by (job, rule) (rate(holdfast_network_rule_refusals_total{mode="enforced"}[2m])) > 0.1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The network rule {{ $labels.rule }} rejects clients. See `holdfast network-rule report`."
          runbook: docs/concepts/network-rules.md#clients-are-cut-off
      - alert: HoldfastBreakGlassActive
        expr: max by (job) (holdfast_break_glass_until_timestamp_seconds) > time()
        labels: {severity: warning}
        annotations:
          summary: "Network rules are suspended. Correct them, then run `holdfast network-rule close`."
          runbook: docs/concepts/network-rules.md#clients-are-cut-off
      - alert: HoldfastRequestsFailing
        expr: |
          sum by (job) (rate(holdfast_requests_total{outcome=~"INTERNAL|UNAVAILABLE|NO_LEADER|AUDIT_FAILED|NO_SPACE|OUTCOME_UNKNOWN"}[5m]))
          / sum by (job) (rate(holdfast_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than 5 % of the requests to {{ $labels.job }} fail with a server error. Check the logs."
          runbook: docs/operations/troubleshooting.md
      - alert: HoldfastEventLoopStalls
        expr: increase(holdfast_event_loop_stalls_total[10m]) > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} stalls repeatedly. The log event event_loop_stalled names the cause."
          runbook: docs/operations/monitoring.md#overload-and-stalls

  - name: holdfast-data
    rules:
      - alert: HoldfastDiskSpaceLow
        expr: holdfast_disk_room_bytes < 1e9
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has less than 1 GB above its disk reserve. Free space before writes fail."
          runbook: docs/operations/troubleshooting.md#low-disk-space
      - alert: HoldfastDiskSlow
        expr: avg_over_time(holdfast_slow_disk[5m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes over 100 ms to sync its log. Check the disk of its data directory."
          runbook: docs/operations/troubleshooting.md#slow-disk
      - alert: HoldfastAuditDeviceFailing
        expr: |
          sum by (job, device) (
            increase(holdfast_audit_failures_total[5m]) > 0
            or (holdfast_audit_failures_total unless holdfast_audit_failures_total offset 5m)
          )
        labels: {severity: critical}
        annotations:
          summary: "The audit device {{ $labels.device }} is failing. Requests fail if no device records them."
          runbook: docs/operations/operation-token.md#replace-a-failed-audit-device
      - alert: HoldfastReplicasDiffer
        expr: max by (job) (holdfast_state_differing) > 0
        labels: {severity: critical}
        annotations:
          summary: "The state of a member of {{ $labels.job }} differs from the leader's. Keep its data until a majority has decided."
          runbook: docs/operations/damaged-node.md#replicas-that-differ
      - alert: HoldfastHistoriesDiffer
        expr: max by (job) (holdfast_foreign_peers) > 0
        labels: {severity: critical}
        annotations:
          summary: "Nodes of {{ $labels.job }} hold the data of separately founded clusters. Keep every data directory."
          runbook: docs/operations/damaged-node.md#nodes-with-different-histories
      - alert: HoldfastSnapshotsFailing
        expr: sum by (job) (increase(holdfast_snapshot_failures_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "A scheduled snapshot of {{ $labels.job }} failed in the last hour. Check the snapshot target."
          runbook: docs/operations/backup.md#scheduled-snapshots
      # Any node's interval counts, because the leader may be the one without a schedule.
      - alert: HoldfastSnapshotsStopped
        expr: |
          time() - max by (job) (
            holdfast_snapshot_last_found_timestamp_seconds > holdfast_snapshot_last_success_timestamp_seconds
            or holdfast_snapshot_last_success_timestamp_seconds
          ) > 2 * max by (job) (holdfast_snapshot_interval_seconds > 0) + 300
          unless on (job) holdfast_drill == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has saved no snapshot for two intervals. Check the leader's node.yaml and log."
          runbook: docs/operations/backup.md#scheduled-snapshots
      - alert: HoldfastSettingsDiffer
        expr: max by (job, setting) (holdfast_setting_differs) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Members of {{ $labels.job }} differ in {{ $labels.setting }}. `holdfast status` names them."
          runbook: docs/operations/members.md#cluster-settings
      - alert: HoldfastSecondaryUnaudited
        expr: max by (job, secondary) (holdfast_replication_secondary_unaudited) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The secondary {{ $labels.secondary }} has no audit device, although its primary has one."
          runbook: docs/operations/performance-replication.md#audit-devices
      - alert: HoldfastClockSkew
        expr: abs(holdfast_clock_skew_seconds) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the leader's. See docs/operations/clock-skew.md."
          runbook: docs/operations/clock-skew.md
      - alert: HoldfastPurgesHeld
        expr: max by (job) (holdfast_purges_held) == 1
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "The time of {{ $labels.job }} is in doubt, so purges wait. Check the clocks: a step is accepted after 24 hours."
          runbook: docs/operations/clock-skew.md#if-a-hold-lasts
      - alert: HoldfastInDrill
        expr: max by (job) (holdfast_drill) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} is in a drill, so it revokes, rotates and saves nothing. Discard it or end the drill."
          runbook: docs/operations/drills.md#the-drill-state
      - alert: HoldfastInconsistentRecords
        expr: |
          max by (job) (holdfast_inconsistent_records) > 0
          or sum by (job) (increase(holdfast_requests_total{outcome="INCONSISTENT"}[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has stored records that cannot be used. Run holdfast operator inconsistency list."
          runbook: docs/operations/inconsistent-records.md
      - alert: HoldfastBackgroundJobFailing
        expr: sum by (job, work) (increase(holdfast_leader_work_failures_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The background job {{ $labels.work }} keeps failing. See the log event leader_work_failed."
          runbook: docs/operations/monitoring.md#conditions-to-watch
      - alert: HoldfastReplicationBehind
        expr: |
          max by (job, secondary) (holdfast_replication_secondary_connected) == 0
          or min by (job, secondary) (holdfast_replication_secondary_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The secondary {{ $labels.secondary }} is disconnected or over a minute behind. Check its network."
          runbook: docs/operations/replication.md#monitor-replication
      - alert: HoldfastPromotionCheckFailing
        expr: min by (job) (holdfast_replication_check_passed) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The secondary {{ $labels.job }} fails its readiness check, so a promotion may not work."
          runbook: docs/operations/replication.md#check-that-a-promotion-would-work

  - name: holdfast-credentials
    rules:
      - alert: HoldfastNodeCertificateExpiring
        expr: holdfast_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.port }} certificate of {{ $labels.instance }} expires within 14 days. Renew it."
          runbook: docs/operations/configure.md#renew-a-certificate
      - alert: HoldfastPkiCertificatesExpiring
        expr: max by (job) (holdfast_pki_certificates_expiring + holdfast_pki_certificates_expired) > 0
        labels: {severity: warning}
        annotations:
          summary: "PKI issuers or managed certificates have expired or expire within 30 days. Renew or delete them."
          runbook: docs/operations/attention.md
      - alert: HoldfastRotationsFailing
        expr: max by (job) (holdfast_rotations_failing) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Rotations are failing or overdue. Run holdfast operator attention."
          runbook: docs/operations/attention.md
      - alert: HoldfastCredentialsExpiring
        expr: sum by (job, kind) (holdfast_attention_items{reason=~"expiring|expired", kind!~"issuer|certificate"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.kind }} has expired or expires within 30 days. Run holdfast operator attention."
          runbook: docs/operations/attention.md
      - alert: HoldfastRevocationsFailing
        expr: max by (job, kind) (holdfast_attention_items{reason="not_revoked"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Revocations are failing, so credentials may still work. Run holdfast operator attention."
          runbook: docs/concepts/leases.md#failed-revocations
      - alert: HoldfastObjectsNeedAttention
        expr: max by (job, reason) (holdfast_attention_items{reason=~"near_limit|name_conflict"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A secret or key nears its version limit, or two keys have one name. Run holdfast operator attention."
          runbook: docs/reference/azure-guarantees.md
      - alert: HoldfastDuplicateKeys
        expr: max by (job) (holdfast_attention_items{reason="duplicate"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Several transit keys have the same private key. Run holdfast operator attention."
          runbook: docs/operations/duplicate-keys.md
      - alert: HoldfastPeriodicWorkSkipped
        expr: max by (job) (holdfast_attention_items{reason="skipped"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A renewal, rotation, purge or tidy keeps failing. Run holdfast operator attention."
          runbook: docs/operations/attention.md#skipped-work
      - alert: HoldfastNotificationsFailing
        expr: max by (job) (holdfast_notification_subscriptions{state="failing"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A subscription's messages do not arrive. Run holdfast operator attention."
          runbook: docs/operations/notifications.md#a-receiver-fails
      - alert: HoldfastRestoreNotRepaired
        expr: max by (job) (holdfast_attention_items{reason="restored"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "External systems may differ from a restored snapshot. Run holdfast operator raft snapshot repair."
          runbook: docs/operations/restore-reference.md#the-repair
      - alert: HoldfastLeasesNotRevoked
        expr: max by (job) (holdfast_lease_revocation_overdue_seconds > 600 or holdfast_leases_irrevocable > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Expired leases are not being revoked, so their credentials may still work. Check the external system."
          runbook: docs/concepts/leases.md#failed-revocations
      - alert: HoldfastUsageGaugesIncomplete
        expr: max by (job) (holdfast_usage_incomplete_mounts) > 0
        labels: {severity: warning}
        annotations:
          summary: "The usage gauges omit mounts that cannot be read. See the log event usage_report_failed."
          runbook: docs/operations/monitoring.md#usage-gauges

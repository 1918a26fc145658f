# Unit tests for alerts.yaml: `promtool test rules alerts_test.yaml`. Samples are one minute apart.
# Each check lists all firing alerts, so it also shows that no other alert fires.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: "incident-seal: provider maintenance takes one node, then the quorum; the nodes return sealed"
    interval: 1m
    input_series:
      - {series: 'up{job="h", instance="a"}', values: "1x30"}
      - {series: 'up{job="h", instance="b"}', values: "1x4 0x14 1x10"}
      - {series: 'up{job="other", instance="x"}', values: "0x30"}
      - {series: 'holdfast_build_info{job="h", instance="a"}', values: "1x30"}
      - {series: 'holdfast_build_info{job="h", instance="b"}', values: "1x4 stale _x14 1x10"}
      - {series: 'holdfast_peers{job="h", instance="a"}', values: "3x30"}
      - {series: 'holdfast_initialized{job="h", instance="a"}', values: "1x30"}
      - {series: 'holdfast_autopilot_node_healthy{job="h", instance="a", node_id="b"}', values: "1x4 0x4 stale"}
      - {series: 'holdfast_autopilot_failure_tolerance{job="h", instance="a"}', values: "1x4 0x4 stale"}
      - {series: 'holdfast_leader_known{job="h", instance="a"}', values: "1x9 0x9 1x10"}
      - {series: 'holdfast_quorum_contact_age_seconds{job="h", instance="a"}', values: "0x9 20+60x9 0x10"}
      - {series: 'holdfast_sealed{job="h", instance="a"}', values: "0x10 1x14 0x4"}
    promql_expr_test:
      - &quiet {expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="HoldfastNodeDown"}', value: 1}
          - {labels: '{alertname="HoldfastMemberUnhealthy"}', value: 1}
          - {labels: '{alertname="HoldfastNoFailureTolerance"}', value: 1}
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="HoldfastNodeDown"}', value: 1}
          - {labels: '{alertname="HoldfastQuorumContactLost"}', value: 1}
      - expr: *firing
        eval_time: 24m
        exp_samples:
          - {labels: '{alertname="HoldfastClusterUnavailable"}', value: 1}
          - {labels: '{alertname="HoldfastNodeSealed"}', value: 1}
      - {expr: *firing, eval_time: 28m, exp_samples: []}

  - name: "incident-throttling: a deployment exceeds a shared rate limit, until the quota is changed"
    interval: 1m
    input_series:
      - {series: 'holdfast_rate_limit_refusals_total{job="h", instance="a", quota="all"}', values: "_x5 600+600x9 6000x10"}
      - {series: 'holdfast_rate_limit_refusals_total{job="h", instance="a", quota="rare"}', values: "0+1x25"}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 8m, exp_samples: [{labels: '{alertname="HoldfastRateLimitRejections"}', value: 1}]}
      - {expr: *firing, eval_time: 20m, exp_samples: []}
    alert_rule_test:
      - eval_time: 8m
        alertname: HoldfastRateLimitRejections
        exp_alerts:
          - exp_labels: {job: h, quota: all, severity: warning}
            exp_annotations:
              summary: The rate limit quota all rejects requests. Raise it, or limit each client separately.
              runbook: docs/concepts/quotas.md

  - name: "incident-isolation: a staged rule is violated once, promoted, and suspended; a certificate is about to expire"
    interval: 1m
    input_series:
      - {series: 'holdfast_network_rule_refusals_total{job="h", instance="a", rule="vpn", mode="staged"}', values: "_x5 1x30"}
      - {series: 'holdfast_network_rule_refusals_total{job="h", instance="a", rule="vpn", mode="enforced"}', values: "_x11 60+60x5 360x19"}
      - {series: 'holdfast_break_glass_until_timestamp_seconds{job="h", instance="a"}', values: "0x16 1500x19"}
      - {series: 'holdfast_certificate_expiry_timestamp_seconds{job="h", instance="a", port="api"}', values: "1211040x36"}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 5m, exp_samples: [{labels: '{alertname="HoldfastStagedNetworkRuleViolated"}', value: 1}]}
      - {expr: *firing, eval_time: 14m, exp_samples: [{labels: '{alertname="HoldfastNetworkRuleRejections"}', value: 1}]}
      - {expr: *firing, eval_time: 20m, exp_samples: [{labels: '{alertname="HoldfastBreakGlassActive"}', value: 1}]}
      - {expr: *firing, eval_time: 27m, exp_samples: []}
      - {expr: *firing, eval_time: 32m, exp_samples: [{labels: '{alertname="HoldfastNodeCertificateExpiring"}', value: 1}]}

  - name: an unsealed leader rejects writes, then cannot serve at all, then recovers
    interval: 1m
    input_series:
      - {series: 'holdfast_build_info{job="h", instance="a"}', values: "1x20"}
      - {series: 'holdfast_sealed{job="h", instance="a"}', values: "0x20"}
      - {series: 'holdfast_leader_known{job="h", instance="a"}', values: "1x20"}
      - {series: 'holdfast_service_reason{job="h", instance="a", reason="disk_low"}', values: "0x4 1x4 0x10"}
      - {series: 'holdfast_ready{job="h", instance="a"}', values: "1x9 0x4 1x5"}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 9m, exp_samples: [{labels: '{alertname="HoldfastWritesRejected"}', value: 1}]}
      - expr: *firing
        eval_time: 14m
        exp_samples:
          - {labels: '{alertname="HoldfastClusterUnavailable"}', value: 1}
          - {labels: '{alertname="HoldfastNodeNotReady"}', value: 1}
      - {expr: *firing, eval_time: 18m, exp_samples: []}

  - name: all nodes are down
    interval: 1m
    input_series:
      - {series: 'up{job="h", instance="a"}', values: "1x4 0x20"}
      - {series: 'holdfast_build_info{job="h", instance="a"}', values: "1x4 stale"}
      - {series: 'holdfast_sealed{job="h", instance="a"}', values: "0x4 stale"}
      - {series: 'holdfast_leader_known{job="h", instance="a"}', values: "1x4 stale"}
      - {series: 'holdfast_peers{job="h", instance="a"}', values: "1x4 stale"}
      - {series: 'holdfast_autopilot_failure_tolerance{job="h", instance="a"}', values: "0x4 stale"}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="HoldfastClusterUnavailable"}', value: 1}
          - {labels: '{alertname="HoldfastNodeDown"}', value: 1}

  - name: all pods are replaced; those of one cluster never start, and those of another never get an address
    interval: 1m
    input_series:
      - {series: 'up{job="crashing", instance="old"}', values: "1x4 stale"}
      - {series: 'up{job="crashing", instance="new"}', values: "_x6 0x20"}
      - {series: 'holdfast_build_info{job="crashing", instance="old"}', values: "1x4 stale"}
      - {series: 'up{job="pending", instance="old"}', values: "1x4 stale"}
      - {series: 'holdfast_build_info{job="pending", instance="old"}', values: "1x4 stale"}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="HoldfastClusterUnavailable"}', value: 2}
          - {labels: '{alertname="HoldfastNodeDown"}', value: 1}

  - name: the remaining conditions are healthy for 20 minutes, then all fail
    interval: 1m
    input_series:
      - {series: 'holdfast_seal_provider_healthy{job="h", name="kms"}', values: "1x20 0x20"}
      - {series: 'holdfast_lease_quota_refusals_total{job="h", quota="q"}', values: "_x21 1+1x20"}
      - {series: 'holdfast_requests_total{job="h", outcome="OK"}', values: "0+100x41"}
      - {series: 'holdfast_requests_total{job="h", outcome="NOT_FOUND"}', values: "0+100x41"}
      - {series: 'holdfast_requests_total{job="h", outcome="AUDIT_FAILED"}', values: "0x20 50+50x20"}
      - {series: 'holdfast_event_loop_stalls_total{job="h"}', values: "0x20 5+5x20"}
      - {series: 'holdfast_disk_room_bytes{job="h"}', values: "5000000000x20 500000000x20"}
      - {series: 'holdfast_audit_failures_total{job="h", device="file/"}', values: "_x38 1x3"}
      - {series: 'holdfast_slow_disk{job="h"}', values: "0x20 1x20"}
      - {series: 'holdfast_foreign_peers{job="h"}', values: "0x20 1x20"}
      - {series: 'holdfast_state_differing{job="h"}', values: "0x20 1x20"}
      - {series: 'holdfast_snapshot_failures_total{job="h"}', values: "0x20 1x20"}
      - {series: 'holdfast_clock_skew_seconds{job="h"}', values: "0.2x20 -120x20"}
      - {series: 'holdfast_drill{job="h"}', values: "0x20 1x20"}
      - {series: 'holdfast_inconsistent_records{job="h"}', values: "0x20 1x20"}
      - {series: 'holdfast_leader_work_failures_total{job="h", work="leases"}', values: "_x21 1+1x20"}
      - {series: 'holdfast_replication_secondary_connected{job="h", secondary="lost"}', values: "1x20 0x20"}
      - {series: 'holdfast_replication_secondary_lag_seconds{job="h", secondary="slow"}', values: "1x20 90x20"}
      - {series: 'holdfast_replication_check_passed{job="h"}', values: "1x20 0x20"}
      - {series: 'holdfast_pki_certificates_expiring{job="h"}', values: "0x20 1x9 0x10"}
      - {series: 'holdfast_pki_certificates_expired{job="h"}', values: "0x30 1x10"}
      - {series: 'holdfast_rotations_failing{job="h"}', values: "0x20 2x20"}
      - {series: 'holdfast_lease_revocation_overdue_seconds{job="h"}', values: "5x41"}
      - {series: 'holdfast_leases_irrevocable{job="h"}', values: "0x20 1x20"}
      - {series: 'holdfast_usage_incomplete_mounts{job="h"}', values: "0x20 1x20"}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: []}
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="HoldfastAuditDeviceFailing"}', value: 1}
          - {labels: '{alertname="HoldfastAutoUnsealFailing"}', value: 1}
          - {labels: '{alertname="HoldfastBackgroundJobFailing"}', value: 1}
          - {labels: '{alertname="HoldfastClockSkew"}', value: 1}
          - {labels: '{alertname="HoldfastDiskSpaceLow"}', value: 1}
          - {labels: '{alertname="HoldfastEventLoopStalls"}', value: 1}
          - {labels: '{alertname="HoldfastInconsistentRecords"}', value: 1}
          - {labels: '{alertname="HoldfastLeaseQuotaRejections"}', value: 1}
          - {labels: '{alertname="HoldfastInDrill"}', value: 1}
          - {labels: '{alertname="HoldfastLeasesNotRevoked"}', value: 1}
          - {labels: '{alertname="HoldfastPkiCertificatesExpiring"}', value: 1}
          - {labels: '{alertname="HoldfastPromotionCheckFailing"}', value: 1}
          - {labels: '{alertname="HoldfastDiskSlow"}', value: 1}
          - {labels: '{alertname="HoldfastHistoriesDiffer"}', value: 1}
          - {labels: '{alertname="HoldfastReplicasDiffer"}', value: 1}
          - {labels: '{alertname="HoldfastReplicationBehind"}', value: 2}
          - {labels: '{alertname="HoldfastRequestsFailing"}', value: 1}
          - {labels: '{alertname="HoldfastRotationsFailing"}', value: 1}
          - {labels: '{alertname="HoldfastSnapshotsFailing"}', value: 1}
          - {labels: '{alertname="HoldfastUsageGaugesIncomplete"}', value: 1}

  - name: a key nears its expiry until it is rotated; the deletion of a cloud account keeps failing
    interval: 1m
    input_series:
      - {series: 'holdfast_attention_items{job="h", kind="key", reason="expiring"}', values: "0x9 1x9 0x20"}
      - {series: 'holdfast_attention_items{job="h", kind="external_account", reason="not_revoked"}', values: "0x9 1x30"}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="HoldfastCredentialsExpiring"}', value: 1}]}
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="HoldfastRevocationsFailing"}', value: 1}]}

  - name: a periodic task skips an item
    interval: 1m
    input_series:
      - {series: 'holdfast_attention_items{job="h", kind="task", reason="skipped"}', values: "0x9 1x30"}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="HoldfastPeriodicWorkSkipped"}', value: 1}]}

  - name: the receiver of a subscription is dead
    interval: 1m
    input_series:
      - {series: 'holdfast_notification_subscriptions{job="h", state="failing"}', values: "0x9 1x30"}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="HoldfastNotificationsFailing"}', value: 1}]}

  - name: a secret nears its version limit
    interval: 1m
    input_series:
      - {series: 'holdfast_attention_items{job="h", kind="secret", reason="near_limit"}', values: "0x9 1x30"}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="HoldfastObjectsNeedAttention"}', value: 1}]}

  - name: two keys are equal
    interval: 1m
    input_series:
      - {series: 'holdfast_attention_items{job="h", kind="key", reason="duplicate"}', values: "0x9 2x30"}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="HoldfastDuplicateKeys"}', value: 1}]}

  - name: a restore is not repaired
    interval: 1m
    input_series:
      - {series: 'holdfast_attention_items{job="h", kind="lease", reason="restored"}', values: "0x9 2x30"}
    promql_expr_test:
      - *quiet
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="HoldfastRestoreNotRepaired"}', value: 1}]}

  - name: snapshots stop under a leader without a schedule; a restarted cluster, a drill and no schedule are quiet
    interval: 1m
    input_series:
      - {series: 'holdfast_snapshot_interval_seconds{job="h", instance="a"}', values: "600x60"}
      - {series: 'holdfast_snapshot_last_success_timestamp_seconds{job="h", instance="a"}', values: "0x9 600x50"}
      - {series: 'holdfast_snapshot_interval_seconds{job="h", instance="b"}', values: "0x60"}
      - {series: 'holdfast_snapshot_last_success_timestamp_seconds{job="h", instance="b"}', values: "0x60"}
      - {series: 'holdfast_snapshot_interval_seconds{job="restarted"}', values: "600x60"}
      - {series: 'holdfast_snapshot_last_success_timestamp_seconds{job="restarted"}', values: "0x60"}
      - {series: 'holdfast_snapshot_last_found_timestamp_seconds{job="restarted"}', values: "0x29 1800x30"}
      - {series: 'holdfast_snapshot_interval_seconds{job="drill"}', values: "600x60"}
      - {series: 'holdfast_snapshot_last_success_timestamp_seconds{job="drill"}', values: "0x60"}
      - {series: 'holdfast_drill{job="drill"}', values: "1x60"}
      - {series: 'holdfast_snapshot_interval_seconds{job="none"}', values: "0x60"}
      - {series: 'holdfast_snapshot_last_success_timestamp_seconds{job="none"}', values: "0x60"}
    promql_expr_test:
      - expr: &stopped count by (alertname, job) (ALERTS{alertname="HoldfastSnapshotsStopped", alertstate="firing"})
        eval_time: 45m
        exp_samples: []
      - expr: *stopped
        eval_time: 55m
        exp_samples: [{labels: '{alertname="HoldfastSnapshotsStopped", job="h"}', value: 1}]

  - name: a rolling change ends in time; another difference and an unaudited secondary remain
    interval: 1m
    input_series:
      - {series: 'holdfast_setting_differs{job="h", member="b", setting="ui"}', values: "_x20 1x10"}
      - {series: 'holdfast_setting_differs{job="h", member="b", setting="audit.devices"}', values: "_x10 1x20"}
      - {series: 'holdfast_replication_secondary_unaudited{job="h", secondary="rome"}', values: "_x10 1x20"}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="HoldfastSecondaryUnaudited"}', value: 1}
          - {labels: '{alertname="HoldfastSettingsDiffer"}', value: 1}

  - name: a seal provider differs for longer than a rolling restart
    interval: 1m
    input_series:
      - {series: 'holdfast_seal_provider_differs{job="h", name="kms", setting="key_id"}', values: "_x10 1x20"}
      - {series: 'holdfast_seal_provider_differs{job="h", name="hsm", setting="key"}', values: "_x20 1x10"}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="HoldfastSealProviderDiffers"}', value: 1}

  - name: a follower's calls to the leader fail
    interval: 1m
    input_series:
      - {series: 'holdfast_service_reason{job="h", instance="a", reason="leader_unreachable"}', values: "0x4 1x10"}
      - {series: 'holdfast_failed_checks{job="h", instance="a", check="calls"}', values: "0x4 1x10"}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="HoldfastLeaderUnreachable"}', value: 1}
          - {labels: '{alertname="HoldfastCheckFailing"}', value: 1}
  - name: a long hold on purges
    interval: 1m
    input_series:
      - {series: 'holdfast_purges_held{job="h"}', values: "1x400 0x20"}
    promql_expr_test:
      - {expr: *firing, eval_time: 5h, exp_samples: []}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing", alertname="HoldfastPurgesHeld"})'
        eval_time: 390m
        exp_samples:
          - {labels: '{alertname="HoldfastPurgesHeld"}', value: 1}
      - {expr: *firing, eval_time: 410m, exp_samples: []}

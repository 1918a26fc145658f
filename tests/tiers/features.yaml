# For each feature, a file or a test below tests/ that exercises it on real node processes.
# tests/unit/project/test_ci_selection.py checks that CI runs it, and that no engine, method, device or protocol is missing.
engines:
  aws: integration/engines/test_aws_gcp_ldap_rabbitmq_clients.py::test_aws_engine_with_hvac
  database: integration/engines/database/test_database_cli.py
  gcp: integration/engines/test_aws_gcp_ldap_rabbitmq_clients.py::test_gcp_and_rabbitmq_engines_with_hvac
  kubernetes: integration/engines/test_kubernetes_engine.py::test_cluster_issues_and_revokes_a_service_account
  kv: integration/engines/test_kv_search_move_restore.py
  ldap: integration/engines/test_aws_gcp_ldap_rabbitmq_clients.py::test_ldap_engine_with_hvac
  pki: integration/engines/test_pki_with_openssl.py
  rabbitmq: integration/engines/test_rabbitmq_engine.py::test_cluster_issues_and_revokes_a_user
  ssh: integration/differential/test_ssh.py
  totp: integration/differential/test_transit.py::test_totp
  transform: integration/engines/test_transform_cluster.py
  transit: integration/differential/test_transit.py::test_transit
  ACME: integration/engines/test_acme_client.py
  Azure vaults: integration/gateways/azure/test_azure_deployment.py
  managed certificate versions: integration/engines/test_managed_certificate_upgrade.py
  HSM keys: integration/gateways/azure/test_azure_hsm.py
  regional failover of a secret: integration/gateways/aws/test_aws_regional_failover.py
  secret rotation: integration/gateways/aws/test_aws_rotation_leader_kill.py
  outbound calls: integration/core/outbound/test_capacity_command.py
  binary plugins: integration/core/plugin/test_plugin_mounts.py
  Python plugins: integration/core/plugin/test_plugins.py
auth:
  approle: integration/auth/test_userpass_approle_login.py
  aws: e2e/test_provider_pages.py::test_aws_page_examples_log_in_and_create_iam_user
  azure: integration/auth/test_provider_logins.py::test_azure_login
  cert: integration/auth/test_certificate_login.py
  gcp: integration/auth/test_provider_logins.py::test_gcp_login
  github: integration/auth/test_provider_logins.py::test_github_login
  jwt: integration/differential/test_auth_methods.py
  kerberos: integration/auth/test_kerberos_login.py::test_spnego_login_over_http
  kubernetes: integration/differential/test_auth_methods.py
  ldap: integration/differential/test_auth_methods.py
  oidc: integration/auth/test_oidc_login.py::test_cli_login_waits_for_browser_callback
  radius: integration/auth/test_provider_logins.py::test_radius_login
  userpass: integration/auth/test_userpass_approle_login.py
audit_devices:
  file: integration/audit_devices/test_audit_file_cluster.py
  http: integration/audit_devices/test_audit_syslog_socket_http.py::test_socket_and_http_devices_deliver_complete_hash_chains
  socket: integration/audit_devices/test_audit_syslog_socket_http.py::test_socket_and_http_devices_deliver_complete_hash_chains
  syslog: integration/audit_devices/test_audit_syslog_socket_http.py::test_syslog_receives_hash_chain_of_every_node
gateways:
  aws: integration/gateways/aws/test_aws_clients.py
  azure: integration/gateways/azure/test_azure_clients.py
  azure managed identities and failovers: integration/gateways/azure/test_azure_continuity.py
  grpc: integration/client/test_python_doc_examples.py
  gRPC service configuration: integration/gateways/test_grpc_service_config.py
  http: integration/gateways/test_load_balancers.py
  ui: ui/test_secrets.py
  vault: integration/gateways/vault/test_vault_hvac.py
access control:
  filtered lists: integration/core/test_filtered_lists.py
  policies and tokens: integration/core/test_policies_and_tokens.py
  identity: integration/core/test_identity_cluster.py
  removal of a person: integration/core/test_person_removal.py::test_single_sign_on_user_loses_their_open_postgresql_session
  MFA: integration/core/test_mfa_agent_oidc_control_groups.py::test_single_phase_mfa_login
  control groups: integration/core/test_mfa_agent_oidc_control_groups.py::test_node_operation_runs_after_approval
  OIDC provider: integration/core/test_mfa_agent_oidc_control_groups.py::test_oidc_provider_works_with_standard_client
  namespaces: integration/core/test_namespaces.py
  network rules: integration/core/test_network_rules.py
  notifications: integration/core/test_notifications.py::test_command_manages_tests_and_rotates_a_subscription
  rate limits: integration/core/test_quotas.py
  lease quotas: integration/core/test_lease_quotas.py
  leases: integration/core/test_leases.py::test_leases_survive_node_kills_and_expire_on_time
  response wrapping: integration/core/test_leases.py::test_cli_wraps_and_unwraps_response_once
  audit search and access analysis: integration/core/test_audit_search.py::test_audit_search_covers_all_nodes_and_reports_unreachable_ones
  client count: integration/core/test_client_count_cluster.py
cluster:
  leader kills: integration/cluster/raft/test_node_kill_under_load.py
  power loss: integration/chaos/test_chaos_disks_and_clocks.py::test_a_power_loss_of_all_nodes_loses_no_acknowledged_write
  full disks: integration/server/test_disk_full.py
  wrong clocks: integration/chaos/test_chaos_disks_and_clocks.py::test_leader_whose_wall_clock_jumps_hands_over_and_the_time_stays
  slow disks: integration/chaos/test_chaos_disks_and_clocks.py::test_leader_with_a_slow_disk_reports_it_and_hands_over
  joining: integration/server/test_join_by_token.py
  autopilot: integration/cluster/raft/test_autopilot.py
  catching up by snapshot: integration/cluster/raft/test_snapshot_install.py
  quorum recovery: integration/cluster/raft/test_quorum_recovery.py
  different histories: integration/cluster/raft/test_histories.py
  restore: integration/cluster/snapshot/test_snapshot_restore.py
  scheduled snapshots: integration/cluster/snapshot/test_snapshot_schedule.py
  replication: integration/cluster/replication/test_replication.py
  failover: integration/cluster/replication/test_failover.py
  rebuilding a primary: integration/cluster/replication/test_rebuild_primary.py
  recovery drills: integration/cluster/replication/test_recovery_drills.py
  workers: integration/server/test_workers.py
  racing requests: integration/server/test_racing_requests.py
  upgrade and downgrade: integration/server/test_feature_level.py
  upgrade check: integration/server/test_upgrade_check.py
  released data: integration/project/test_released.py::test_released_primary_data_works
  released clients: integration/project/test_released.py::test_released_client_and_cli_work_with_current_nodes
keys:
  auto-unseal: integration/cluster/seal/test_seal_providers.py
  self-initialization: integration/server/test_unattended_installation.py::test_restore_after_all_volumes_are_lost
  rekey and rotation: integration/cluster/seal/test_key_operations.py
  root key rotation: integration/cluster/seal/test_root_key_rotation.py
  sealing without a quorum: integration/cluster/seal/test_seal_on_quorum_loss.py
  no sealing on stalled storage: integration/cluster/seal/test_stalled_storage.py
  no keys in a sealed node: integration/cluster/seal/test_seal_memory.py
  no plaintext on disk: integration/server/test_no_plaintext.py
  replacing the CA: integration/server/test_replace_ca.py
migration:
  from AWS: integration/client/migration/test_migrate_aws.py
  from Azure: integration/client/migration/test_migrate_azure.py
  through Vault's API: integration/client/migration/test_migrate_vault.py
  from Vault's snapshot: integration/client/migration/test_migrate_vault_snapshot.py
  from Consul storage: integration/client/migration/test_migrate_consul.py::test_export_and_snapshot_are_interchangeable_and_later_writes_are_detected
  verification: integration/client/migration/test_migrate_verify.py
  replay: integration/client/migration/test_migrate_replay.py
  rehearsal: integration/client/migration/test_migrate_rehearse.py::test_verdict_is_ready_without_differences
  execution in a rehearsal: integration/client/migration/test_rehearsal_execution.py::test_every_role_and_key_is_executed
  older versions of Vault: integration/client/migration/test_vault_versions.py::test_cutover_from_the_oldest_version_finds_no_difference
  preflight: integration/client/migration/test_migrate_preflight.py::test_each_node_reaches_each_system
  cutover: integration/client/migration/test_cutover.py
  preflight comparison: integration/client/migration/test_preflight_comparison.py
  rollback of changed fields: integration/server/rollback/test_rollback_aged.py::test_changed_fields_are_merged_into_vaults_object
  rollback: integration/server/rollback/test_rollback_round_trip.py
  rollback of machine credentials and leases: integration/server/rollback/test_rollback_records.py
  rollback of renewed tokens and leases: integration/server/rollback/test_rollback_lifetimes.py
  Vault's configuration files: integration/server/test_vault_config_startup.py
clients:
  CLI: integration/client/cli/test_cli_commands.py
  printed policies: integration/client/cli/test_cli_output_policy.py::test_every_example_changes_nothing_and_prints_or_declines
  macOS and Windows: integration/client/test_other_systems.py::test_everyday_commands_work
  run: integration/client/cli/test_run_command.py
  agent: integration/client/agent/test_agent_leader_kill.py
  watches: integration/core/test_watching.py
  event stream: integration/gateways/vault/test_event_stream.py
  Terraform: integration/gateways/vault/test_terraform.py
deployment:
  wheels: installation/test_installation.py::test_server_wheel_runs_node_and_client_only_install_connects
  demo cluster: e2e/test_readme.py
  Helm chart: integration/packaging/test_helm_chart.py::test_install_upgrade_and_lose_a_volume
  metrics: integration/gateways/test_public_metrics.py
  readiness: integration/server/test_readiness.py
  repair after a restore: integration/core/test_restore_repair_command.py
  cluster settings: integration/server/test_cluster_settings.py
  attention: integration/core/test_attention_command.py
  diagnose: integration/server/test_diagnose.py
  production checklist: integration/server/test_production_checklist.py
  fault drills: integration/chaos/test_operator_drill.py::test_rehearsal_follows_runbook
  chaos harness, with the health signals: integration/chaos/test_chaos_smoke.py::test_smoke
  benchmarks: integration/benchmarks/test_benchmarks_run.py
  inconsistent records: integration/server/test_inconsistent_records.py

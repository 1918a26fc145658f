- requests: ["* sys/health", GET sys/seal-status, GET sys/leader]
  fields: [version, build_date, echo_duration_ms, replication_primary_canary_age_ms, active_time,
    performance_standby_last_remote_wal]
  difference: The version is the API version followed by Holdfast's. Vault's build date and internal timers are omitted, except for the
    clock skew in `sys/health`.
  reason: Holdfast has no equivalent values.
- requests: [GET sys/seal-status, GET sys/leader, "* sys/generate-root/attempt", "* sys/rekey/init"]
  fields: [t, n, required, storage_type, ha_enabled, is_self, leader_address, leader_cluster_address]
  difference: These values describe the server that responds.
  reason: The tests compare a Raft cluster with an in-memory Vault that has one key share.
- requests: ["* sys/generate-root/attempt"]
  fields: [otp_length]
  difference: A one-time password has 47 characters instead of 28.
  reason: It must be as long as a Holdfast token. Vault's clients read the length from this field.
- requests: [GET sys/rotate/config]
  fields: [data.interval, data.max_operations]
  difference: An interval of zero is `"0s"`, and the data key is rotated after fewer encryptions.
  reason: The interval always has one type, and the lower limit leaves a wider margin for random nonces.
- requests: [GET sys/auth/*/tune]
  fields: [data.default_lease_ttl]
  difference: The default TTL is reported as at most the mount's maximum TTL.
  reason: That is the TTL that tokens get.
- requests: [GET sys/mounts*, GET sys/internal/ui/mounts*]
  fields: ["*passthrough_request_headers", "*seal_wrap"]
  difference: The built-in mounts have no passed-through headers and no seal wrapping.
  reason: Engines receive the headers that they need, and all stored data is encrypted in the same way.
- requests: [GET sys/mounts, GET sys/internal/ui/mounts, GET sys/internal/ui/mounts/secret/*]
  fields: [data.secret/.description, data.secret.secret/.description, data.description]
  difference: A new cluster has an empty KV version 2 mount at `secret/`. Enabling an engine there replaces it if it is unused.
  reason: The AWS and Azure APIs and the `holdfast kv` commands use that mount by default.
- requests: [GET sys/internal/ui/mounts, GET sys/internal/ui/mounts/auth/*]
  fields: [status, data.path]
  difference: Listing mounts requires a token, and the path of an auth method includes `auth/`.
  reason: Only Vault's web interface lists mounts without a token.
- requests: [GET sys/quotas/rate-limit/*]
  fields: [data.inheritable]
  difference: "`inheritable` is omitted."
  reason: A namespace's quota always applies to its descendants.

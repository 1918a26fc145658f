mount: sys
known: [system]
paths: [auth/*, mounts/*, config/*, quotas/*, rotate/config, policy/*, policies/*, loggers*, internal/counters/config]
setup:
  mounts/tuned: {type: transit}
  auth/tuned: {type: userpass}
  auth/roles: {type: approle}
objects:
  mounts/sample/tune:
    path: mounts/tuned/tune
    values: &values
      "*_lease_ttl": 30m
      identity_token_key: default
      listing_visibility: unauth
      token_type: batch
      user_lockout_config: {lockout_threshold: "7", lockout_duration: 20m}
      config: {default_lease_ttl: 30m, listing_visibility: unauth, audit_non_hmac_request_keys: [Two, one]}
    skip:
      <<: &versions {plugin_version: it must be the version of an external plug-in}
      token_type: only for auth methods
      user_lockout_config: only for auth methods
  mounts/auth/sample/tune: {path: mounts/auth/tuned/tune, values: *values, skip: *versions}
  auth/sample/tune: {path: auth/tuned/tune, values: *values, skip: *versions}
  mounts/sample: {base: {type: transit}, values: *values}
  auth/sample: {base: {type: userpass}, values: *values}
  config/cors: {base: {allowed_origins: ["https://app.example"]}}
  config/ui/headers/sample: {base: {values: [Two, one]}}
  quotas/rate-limit/sample:
    base: {rate: 900000}
    values: {path: tuned, group_by: ip}
    beside: {role: {path: auth/roles}}
    skip: {secondary_rate: only in Vault Enterprise}
  rotate/config:
    values: {interval: 48h, max_operations: 3000000000, enabled: false}
    beside: {enabled: {interval: 96h}}  # Vault stores it only together with another change
  loggers: {read: loggers/core, values: {level: warn}}  # the products have different sets of loggers
  loggers/sample: {path: loggers/core, values: {level: error}}
  policies/password/sample:
    base: {policy: "length = 20\nrule \"charset\" { charset = \"abc\" }"}
    values: {entropy_source: seal}
  internal/counters/config: {values: {enabled: disable}}
  polic*:
    base: {policy: 'path "secret/*" { capabilities = ["read"] }'}

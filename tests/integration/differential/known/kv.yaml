- requests: [GET kv/*]
  fields: [lease_duration]
  difference: In version 1, `lease_duration` is 0 instead of 32 days unless the secret has a `ttl` key or a default TTL is configured.
  reason: Clients that poll by this value would otherwise not see a change for weeks.
- requests: [GET */metadata/*]
  fields: [data.last_updated_by, data.versions.*.created_by, data.versions.*.deleted_by]
  difference: Metadata does not name who changed a secret.
  reason: The audit log has that information.

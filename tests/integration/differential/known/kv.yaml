- requests: [GET */data/*]
  fields: [data.data is empty for null]
  difference: A KV version that was written with `data` set to `null` reads as `{}`.
  reason: "Necessity: the gRPC API serves the same version, and can represent only an object."
- requests: [GET */metadata/few]
  fields: [data.oldest_version, "data.versions*"]
  difference: A secret's own `max_versions` applies even if the mount's is higher, unless it comes from a Vault snapshot.
  reason: "Security: Vault accepts the lower limit and ignores it, so old values stay readable."

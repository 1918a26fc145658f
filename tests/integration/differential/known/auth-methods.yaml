- requests: [GET auth/*]
  fields: [data.connection_timeout, data.disable_automated_rotation, data.identity_token_ttl,
    data.max_retries, data.max_retry_delay, data.retry_delay, data.root_password_ttl, data.environment, data.password_policy,
    data.rotation_url,
    data.gce_metadata, data.iam_metadata, data.add_group_aliases,
    data.use_sts_region_from_client, data.bound_iam_principal_id]
  difference: Settings that have no effect in Holdfast are not returned.
  reason: They are not stored; see [Vault parameters](vault-parameters.md).
- requests: [GET auth/*/config*]
  fields: [data.userfilter, data.groupfilter, data.request_timeout, data.tls_max_version]
  difference: A default LDAP filter is returned as an empty string, timeouts are shorter, and LDAP can use TLS 1.3.
  reason: A slow provider must not hold a login until its deadline.
- requests: [GET auth/*/config, GET auth/github/map/*]
  fields: [status]
  difference: A record that was never written returns 404 where Vault returns defaults.
  reason: Programs written for Holdfast use the status to tell whether the record exists.
- requests: [POST auth/azure/config, POST auth/gcp/config, POST auth/ldap/config, POST auth/gcp/role/*]
  fields: [status]
  difference: A write returns 200 instead of 204 if it has a warning, and the reverse. Holdfast warns of a missing cloud endpoint and of insecure settings.
  reason: Logins fail without the endpoint. Clients accept both statuses.
- requests: [GET identity/entity/id/*]
  fields: [data.aliases.*.metadata*]
  difference: Alias metadata lacks LDAP's spellings of the name.
  reason: They repeat the alias name.
- requests: [POST auth/ldap/login/*]
  fields: [data]
  difference: "`data` of a login is `null` instead of `{}`."
  reason: The result of a login is in `auth`.

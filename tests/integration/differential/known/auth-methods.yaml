- requests: [GET auth/*]
  fields: [data.connection_timeout, data.dial_timeout, data.disable_automated_rotation, data.identity_token_ttl,
    data.max_retries, data.max_retry_delay, data.retry_delay, data.root_password_ttl, data.environment, data.password_policy,
    data.rotation_url, data.verbose_oidc_logging, data.unsupported_critical_cert_extensions, data.oidc_response_*,
    data.gce_metadata, data.iam_metadata, data.add_group_aliases, data.ocsp_max_retries, data.*_cache_size,
    data.enable_metadata_on_failures, data.use_sts_region_from_client, data.bound_iam_principal_id]
  difference: Settings that have no effect in Holdfast are not returned.
  reason: They are not stored; see [Vault parameters](vault-parameters.md).
- requests: [GET auth/*/config*]
  fields: [data.userfilter, data.groupfilter, data.request_timeout, data.read_timeout, data.tls_max_version]
  difference: A default LDAP filter is returned as an empty string, timeouts are shorter, and LDAP can use TLS 1.3.
  reason: A slow provider must not hold a login until its deadline.
- requests: [GET auth/*/config, GET auth/github/map/*]
  fields: [status]
  difference: A record that was never written returns 404 where Vault returns defaults, and `jwt` returns defaults where Vault returns 404.
  reason: Programs written for Holdfast use the status to tell whether the record exists.
- requests: [POST auth/azure/config, POST auth/gcp/config, POST auth/ldap/config, POST auth/gcp/role/*]
  fields: [status]
  difference: A write returns 200 instead of 204 if it has a warning, and the reverse. Holdfast warns of a missing cloud endpoint and of insecure settings.
  reason: Logins fail without the endpoint. Clients accept both statuses.
- requests: [GET auth/oidc/role/*]
  fields: [data.role_type]
  difference: A role that was written without `role_type` is reported as `jwt`, and accepts both JWT and OIDC logins.
  reason: Earlier releases accepted JWT logins for such a role.
- requests: [POST auth/approle/role/*/lookup]
  fields: [data.expiration_time]
  difference: A secret ID that never expires has `null` instead of the year 1.
  reason: Programs written for Holdfast test for `null`.
- requests: [GET identity/entity/id/*, POST auth/*/login*, "* auth/token/*-self"]
  fields: [data.aliases.*.metadata*, "*.service_account_secret_name"]
  difference: Alias metadata has the role or user name, but not a secret ID's metadata, LDAP's spellings of the name, or the name of a Kubernetes secret.
  reason: All logins of a role share its alias, so a value of one secret ID does not belong there. The other fields repeat the name or are empty.
- requests: [POST auth/ldap/login/*]
  fields: [data]
  difference: "`data` of a login is `null` instead of `{}`."
  reason: The result of a login is in `auth`.
- requests: [GET auth/cert/certs/*]
  fields: [data.display_name]
  difference: An unset `display_name` is returned as an empty string instead of the role's name.
  reason: Tokens still get the role's name.

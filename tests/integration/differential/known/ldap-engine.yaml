- requests: [GET ldap/config]
  fields:
    [data.*group*, data.case_sensitive_names, data.deny_null_bind, data.discoverdn, data.enable_samaccountname_login,
     data.max_page_size, data.userfilter, data.username_as_alias]
  difference: The settings for logins and group searches are omitted.
  reason: They have no effect in a secrets engine. Vault returns them because it shares the configuration with the LDAP auth method.
- requests: [GET ldap/config]
  fields: [data.request_timeout, data.connection_timeout]
  difference: "`request_timeout` defaults to 10 seconds instead of 90, and also limits connecting."
  reason: A call to the directory must finish within the request's deadline.
- requests: [GET ldap/config]
  fields: [data.tls_max_version]
  difference: "`tls_max_version` defaults to `tls13` instead of `tls12`."
  reason: A directory that supports TLS 1.3 should be able to use it.

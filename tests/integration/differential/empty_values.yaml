# What test_empty_values.py does not send, and the wider effects that it accepts. Each entry has its reason.
# A parameter is "ROUTE NAME", or a route alone for all its parameters. Both can be globs.

# The parameters that no scenario varies. The test fails for any other such parameter, and for a needless entry.
unreached:
  - reason: A successful request changes the cluster's members, keys or role, so the test's node could not go on.
    parameters:
      - sys/cluster-ca
      - sys/feature-level
      - sys/generate-root*/update
      - sys/generate-root-token/attempt
      - sys/import/*
      - sys/init
      - sys/join*
      - sys/namespaces/api-lock/unlock
      - sys/network-rules/break-glass
      - sys/rekey/[ruv]*
      - sys/replication/*
      - sys/rotate/[kr]*
      - sys/seal-provider/{name}
      - sys/storage/raft/*
      - sys/unseal
  - reason: It sets the modes that the test compares.
    parameters: [sys/config/vault-mode]
  - reason: It needs a cluster that has failed over, was restored or rolled back, or has lost its audit devices.
    parameters:
      - sys/inconsistencies/*
      - sys/leases/after-rollback
      - sys/purge-hold/end
      - sys/recovery/*
      - sys/restore-repair/*
  - reason: It needs an HSM. test_managed_keys.py sends it empty and blank values.
    parameters: [sys/managed-keys/*]
  - reason: It needs an HSM. test_empty_managed_keys.py sends it empty and blank values.
    parameters: [ssh/config/ca managed_key_*]
  - reason: Only the Redis driver accepts them, and the scenarios use PostgreSQL.
    parameters: ["database/config/{name} tls", "database/config/{name} ca_cert"]
  - reason: It needs a plugin's executable.
    parameters: [sys/plugins/*]
  - reason: The three parameters are the parts of a signed message, which an empty one invalidates.
    parameters: [pki/acme/*, pki/*/acme/*]
  - reason: The types jwt and oidc share their handlers, which are varied under one of the two names.
    parameters: [auth/jwt/oidc/auth_url, auth/oidc/config/bearer, "auth/oidc/explain/{role}", auth/oidc/login]
  - reason: It continues a flow that no scenario starts, such as a form post, a device login or a control group.
    parameters: [auth/*/oidc/callback, auth/*/oidc/poll, identity/mfa/method/totp/self-enroll, sys/control-group/*]
  - reason: It only decodes, verifies or pages through something, and grants nothing.
    parameters: [auth/token/tidy, pki/*ocsp, sys/audit-verify, sys/decode-token, sys/internal/specs/openapi]
  - reason: It needs a key, a backup or a pending object that the test does not make.
    parameters:
      - "*gcp/config credentials"
      - database/config/{name} private_key
      - database/config/{name} tls_certificate*
      - gcp/config endpoint
      - ldap/config client_tls_*
      - pki/issuer/{issuer}/revoke
      - pki/managed/merge/{name}
      - pki/managed/restore
      - ssh/config/ca p*_key
      - transit/keys/{name}/import*
      - transit/keys/{name}/set-certificate
      - transit/recover-both/{name}
      - transit/sealed-restore
  - reason: A value is rejected on this route, or with this kind of database or mount. A mount's settings are varied at tune.
    parameters:
      - auth/approle/role/{role_name}/local-secret-ids
      - database/config/{name} auth_type
      - database/config/{name} self_managed
      - database/config/{name} tls_s*
      - pki/config/auto-tidy tidy_c[em]*
      - sys/*/tune config
      - sys/*/tune local*
      - sys/*/tune plugin_version
      - sys/*/tune type
      - sys/mounts/{path}/tune token_type
      - sys/mounts/{path}/tune user_lockout_config
      - sys/*/{path} a[lu]*
      - sys/*/{path} *_lease_ttl
      - sys/*/{path} l[io]*_[va]*
      - sys/*/{path} passthrough_request_headers
      - sys/*/{path} token_type
      - sys/*/{path} user_lockout_config

# The parameters that the read-back does not write. They need a scenario, or an entry above.
unsampled:
  - reason: It is rejected on this route, or with this kind of database or mount.
    parameters:
      - database/config/{name} auth_type
      - database/config/{name} self_managed
      - database/config/{name} tls_server_name
      - database/config/{name} tls_skip_verify
      - sys/*/tune config
      - sys/*/tune local*
      - sys/*/tune type
      - sys/*/{path} a[lu]*
      - sys/*/{path} *_lease_ttl
      - sys/*/{path} l[io]*_[va]*
      - sys/*/{path} passthrough_request_headers
      - sys/*/{path} token_type
      - sys/*/{path} user_lockout_config
  - reason: It needs a value of a special form. Another area varies the route.
    parameters:
      - database/config/{name} tls_certificate*
      - database/config/{name} private_key
      - gcp/config endpoint
      - pki/config/acme allowed_addresses
      - ssh/roles/{role} issuer_ref
      - sys/quotas/lease-count/{name}
      - transit/keys/{name}/config duplicates_dismissed_through
      - transit/keys/{name}/config min_encryption_versoin

# The cases that have wider effects than the judge allows.
accepted:
  - reason: A revocation never fails over a final slash. It revokes the whole folder, which only removes access.
    parameters: ["sys/*revoke-prefix/* {prefix}", "sys/*revoke-force/* {prefix}"]
    values: ['""']
  - reason: These routes require their parameter. The empty value clears it, as it does at the role's own route.
    parameters: ["auth/approle/role/{role_name}/token-explicit-max-ttl", "auth/approle/role/{role_name}/token-no-default-policy"]
    values: ['""', "null"]
  - reason: It is a path that no mount has, like any misspelled one. The empty path selects everything, and restricts more.
    parameters: ["sys/network-rules/rule/{name} path"]
    values: ['" "', '","']
  - reason: It selects the role's default, as omitting it does. Vault rejects the list, and gives the TTL 0 a few seconds.
    parameters: ["ssh/[is]*/{role} ttl", "ssh/[is]*/{role} valid_principals"]
    values: ['""', "[]", "{}"]
  - reason: As on Vault, a certificate then lacks the extension. Vault's clients send such lists, so they are accepted.
    parameters: ["pki/roles/{role} *key_usage*", "pki/*sign-verbatim* *key_usage"]
    values: ['""', "[]", "{}"]
  - reason: An empty list means no extension, and an omitted one the default. A blank list is rejected.
    parameters: ["pki/managed/* key_usage", "pki/managed/* purposes"]
    values: ['""', "[]", "{}"]
  - reason: No tidy operation starts, so its status has no safety buffer.
    parameters: [pki/tidy tidy_cert_store]

# The same for cases that are only read back: the parameter is unset afterwards, but not on Vault.
accepted_in_read_back:
  - reason: An empty list grants nothing. Vault stores the blank entry, or rejects it.
    parameters:
      - "* token_policies"
      - auth/aws/config/client allowed_sts_header_values
      - auth/cert/certs/{role} allowed_metadata_extensions
      - auth/github/map/* value
      - auth/jwt/config unsupported_critical_cert_extensions
      - auth/jwt/role/{role} allowed_redirect_uris
      - auth/jwt/role/{role} oidc_scopes
      - auth/radius/config unregistered_user_policies
      - aws/roles/{name} role_arns
      - database/config/{name} allowed_roles
      - identity/oidc/key/{name} allowed_client_ids
      - pki/roles/{role} allowed_*
      - rabbitmq/roles/{name} vhost*
      - ssh/roles/{role} allowed_[deu]*
      - ssh/roles/{role} cidr_list
      - sys/*/tune allowed_*
      - sys/*/tune audit_non_hmac_*
      - sys/*/tune delegated_auth_accessors
      - sys/*/tune passthrough_request_headers
      - sys/quotas/config *exempt_paths
  - reason: The certificate's own OCSP servers are asked, so the check still takes place.
    parameters: ["auth/cert/certs/{role} ocsp_servers_override"]
  - reason: The quota then limits every role.
    parameters: ["sys/quotas/rate-limit/{name} role"]
  - reason: It restricts nobody, and grants nothing.
    parameters:
      - auth/cert/certs/{role} display_name
      - auth/cert/config ocsp_cache_size
      - auth/jwt/config oidc_client_id
      - auth/jwt/config oidc_response_types
      - auth/jwt/config provider_config
      - database/roles/{name} renew_statements
      - database/roles/{name} rollback_statements
      - kubernetes/config kubernetes_host
      - ldap/role/{name} rollback_ldif
      - pki/config/auto-tidy *_backoff_duration
      - pki/config/auto-tidy revocation_queue_safety_buffer
      - pki/config/cluster
      - pki/issuer/{issuer} enable_aia_url_templating
      - pki/issuer/{issuer} issuer_name
      - pki/issuer/{issuer} manual_chain
      - pki/roles/{role} country
      - pki/roles/{role} locality
      - pki/roles/{role} organization
      - pki/roles/{role} ou
      - pki/roles/{role} policy_identifiers
      - pki/roles/{role} postal_code
      - pki/roles/{role} province
      - pki/roles/{role} street_address
      - sys/quotas/rate-limit/{name} inheritable
  - reason: It selects the default of a new object. Clients send "" for a choice that they leave open.
    parameters:
      - "* tls_min_version"
      - auth/aws/config/identity *_alias
      - auth/aws/role/{role} auth_type
      - auth/jwt/role/{role} bound_claims_type
      - auth/kubernetes/role/{role} alias_name_source
      - database/roles/{name} credential_*
      - ldap/config credential_type
      - ldap/config schema
      - pki/roles/{role} key_type
    values: ['""', "null"]

# "METHOD ROUTE CAPTURE": it succeeds with that segment empty, and fails on Vault.
accepted_segments: []

# The typed gRPC methods that the test does not call.
unreached_calls:
  - reason: It is the generic call, through which the test sends the other cases.
    parameters: [LogicalService.Execute]
  - reason: A successful call changes the cluster's members or keys. It is passed to the route that is listed above.
    parameters:
      - JoinService.Redeem
      - KeysService.GenerateRootCancel
      - KeysService.GenerateRootUpdate
      - KeysService.RekeyRecover
      - KeysService.RekeyUpdate
      - KeysService.RekeyVerify
      - RaftService.Join
      - RaftService.RemovePeer
      - SealProviderService.AddSealProvider
      - SealProviderService.RemoveSealProvider
      - SealProviderService.TestSealProvider
      - SnapshotService.LoadSnapshot
      - SnapshotService.RestoreSnapshot
      - SysService.Unseal

# The typed calls that have further effects. A message cannot tell an empty field from an omitted one.
accepted_in_calls:
  - reason: The mount is secret by default, and the caller needs the right there.
    parameters: ["KvService.* *mount=''"]
  - reason: The empty folder is the mount's top, for which the caller needs the right to list.
    parameters: ["KvService.List path=''", "KvService.Watch folders=[[]'']"]
  - reason: Without versions, it deletes the latest one, as DELETE does.
    parameters: ["KvService.Delete versions=[[]]"]
  - reason: Without recipients, the result is not encrypted with OpenPGP. A blank one is rejected.
    parameters: ["KeysService.RekeyInit pgp_keys=[[]]", "KeysService.GenerateRootInit pgp_key=''"]

# What tests/support/terraform needs, besides the provider's schema, to generate a valid resource of each type.
# The keys are described in cases.py, and the $variables in fixtures.py. Type names lack the prefix vault_.

excluded:
  Holdfast lacks the engine or the auth method:
    [ad_*, alicloud_*, azure_secret_*, cf_*, consul_*, mongodbatlas_*, nomad_*, oci_*, okta_*, terraform_cloud_*,
     identity_mfa_duo, identity_mfa_okta, identity_mfa_pingid]
  plug-ins do not run in containers: [plugin_runtime]
  test_plugin_catalog.py tests it: [plugin, plugin_pinned_version]
  only Vault Enterprise has it:
    [config_ui_custom_message, egp_policy, rgp_policy, keymgmt_*, kmip_*, managed_keys, mfa_*, os_secret_*,
     pki_external_ca_*, pki_secret_backend_config_cmpv2, pki_secret_backend_config_est, pki_secret_backend_config_scep,
     raft_snapshot_agent_config, rotation_policy, saml_*, scep_*, secrets_sync_*, spiffe_*]

omitted: [
  id, "*_wo", "*_wo_version",  # the write-only forms have their own case
  plugin_version,  # of an external plug-in
  # Vault Enterprise
  namespace, alias_metadata, allowed_managed_keys, managed_key_*, identity_token_*, role_arn, disable_automated_rotation,
  rotation_period, rotation_schedule, rotation_window, rotation_policy, self_managed*, skip_import_rotation,
  delegated_auth_accessors, cert_metadata, no_store_metadata, entropy_source,
  # database plug-ins that Holdfast lacks, and those that have their own case
  cassandra, couchbase, elasticsearch, hana, influxdb, mongodb*, mssql, oracle, redis*, redshift, snowflake, mysql*,
]

values:
  name: $name
  path: $name
  role: $name
  role_name: $name
  default_lease_ttl: 10m
  max_lease_ttl: 2h
  "*max*_ttl*": 7200
  ttl: 2400  # an issued credential must outlast the test's time limit
  "*ttl": 600
  "*ttl_seconds": 600
  token_period: 900
  secret_id_bound_cidrs: [10.1.2.3/32, 10.0.0.0/8]
  "*cidrs": [10.1.2.3, 10.0.0.0/8]
  "*_ip_ranges": [10.0.0.0/8]
  token_type: service
  listing_visibility: unauth
  "*_headers": [X-Two, x-one]
  "*policies": [two, One]
  password_policy: $password_policy
  username_template: "{{random 20}}"
  "*_endpoint": http://$closed
  "*region": eu-west-1
  "*certificate": $certificate
  "*_ca": $certificate
  "*_cert": $certificate
  client_tls_key: $private_key
  data_json: '{"password":"one"}'
  token_scopes: [https://www.googleapis.com/auth/cloud-platform]
  service_account_email: app@shop.iam.gserviceaccount.com
  # PKI
  common_name: www.shop.test
  csr: $csr
  alt_names: [b.shop.test, a.shop.test]
  ip_sans: [10.1.2.3]
  "*uri_sans": [spiffe://shop.test/app]
  "*other_sans": ["1.3.6.1.4.1.311.20.2.3;UTF8:app@shop.test"]
  "*_domains": [shop.test]
  "*_email_addresses": [app@shop.test]
  format: pem
  private_key_format: pkcs8
  key_type: ec
  key_bits: 384
  signature_bits: 384
  key_usage: [DigitalSignature]
  country: DE
  issuer_ref: $issuer
  "*_duration": 10m0s
  "*safety_buffer": 48h
  crl_distribution_points: &urls [http://$closed/two, http://$closed/one]
  issuing_certificates: *urls
  ocsp_servers*: *urls

changes:
  default_lease_ttl: 20m
  max_lease_ttl: 3h
  "*max*_ttl*": 10800
  ttl: 3000
  "*ttl": 1200
  "*ttl_seconds": 1200
  token_period: 1800
  secret_id_bound_cidrs: [192.0.2.0/24]
  "*cidrs": [192.0.2.0/24]
  listing_visibility: hidden
  "*_headers": [X-Three]
  "*policies": [two, Three]
  username_template: "{{random 24}}"
  "*_endpoint": https://$other_closed
  "*region": eu-central-1
  data_json: '{"password":"two"}'
  "*uri_sans": [spiffe://shop.test/web]
  "*_domains": [bank.test]
  key_bits: 256
  signature_bits: 256
  key_usage: [KeyAgreement, DigitalSignature]
  "*_duration": 20m0s
  "*safety_buffer": 72h
  crl_distribution_points: &other_urls [https://$other_closed/three]
  issuing_certificates: *other_urls
  ocsp_servers*: *other_urls

resources:
  # The system
  audit:
    separate: with an audit device, Vault fails to return some roles
    values:
      type: file
      options: {file_path: $folder/$name.log, format: json, log_raw: "false", hmac_accessor: "false", mode: "0600",
                elide_list_responses: "true"}
  audit_request_header: {values: {name: X-Request-Id}}
  auth_backend: {values: {type: userpass}}
  generic_endpoint:
    mount: auth/userpass
    values: {path: auth/$name/users/ada, disable_read: false, disable_delete: false,
             data_json: '{"password":"one","token_ttl":600}'}
  mount:
    values: {type: kv}
    alternatives:
      generic: {type: generic, options: null}
      versioned: {type: kv-v2, options: {version: "2"}}
      pki: {type: pki}
      ssh: {type: ssh}
      totp: {type: totp}
      transit: {type: transit}
  namespace:
    without_vault: &enterprise only Vault Enterprise has it
    values: {path_fq: null}
    changes: {custom_metadata: {Team: Bank}}  # the provider never removes a key
  password_policy: {values: {policy: "length = 20\nrule \"charset\" { charset = \"abc1\" }\n"}, import_id: $name}
  policy:
    values: {policy: 'path "apps/*" { capabilities = ["read"] }'}
    changes: {policy: 'path "apps/*" { capabilities = ["list"] }'}
  quota_config: {import_id: sys/quotas/config}
  quota_lease_count:
    without_vault: *enterprise
    mount: database
    values: {path: $name/, max_leases: 5000, inheritable: null, role: null}
  quota_rate_limit:
    mount: auth/approle
    values: {path: auth/$name/, rate: 100000, group_by: null, secondary_rate: null, inheritable: false}
    changes: {rate: 200000}
    fixed: [role, inheritable]  # they need the path, whose change replaces the quota
  raft_autopilot:
    values: {dead_server_last_contact_threshold: 1h0m0s, last_contact_threshold: 20s, server_stabilization_time: 20s,
             max_trailing_logs: 500, disable_upgrade_migration: null}
  sys_config_cors: {values: {allowed_origins: [https://two.test, https://one.test]}, import_id: sys/config/cors}
  token:
    setup: {auth/token/roles/$name: {orphan: true}}
    needs: {policies: [two, One]}
    values: {period: "2700", num_uses: 50, wrapping_ttl: null}
    alternatives: {wrapped: {wrapping_ttl: 1h}}
  token_auth_backend_role:
    values: {token_period: null}
    alternatives: {periodic: {token_period: 900, token_ttl: null}}

  # Identity
  identity_entity: {values: {external_policies: false}, alternatives: {external: {external_policies: true, policies: null}}}
  identity_entity_alias: {values: {canonical_id: $entity, mount_accessor: $accessor}}
  identity_entity_policies: {values: {entity_id: $entity}}
  identity_group:
    values: {type: internal, member_entity_ids: [$entity], member_group_ids: [$group], external_policies: false,
             external_member_entity_ids: false, external_member_group_ids: false}
    alternatives: {external: {type: external, member_entity_ids: null, member_group_ids: null}}
  identity_group_alias: {values: {canonical_id: $external_group, mount_accessor: $accessor}}
  identity_group_member_entity_ids: {values: {group_id: $group, member_entity_ids: [$entity]}}
  identity_group_member_group_ids: {values: {group_id: $group, member_group_ids: [$other_group]}}
  identity_group_policies: {values: {group_id: $group}}
  identity_mfa_login_enforcement:
    needs: {auth_method_accessors: [$accessor]}
    values: {mfa_method_ids: [$mfa_method], auth_method_types: [userpass], identity_entity_ids: [$entity],
             identity_group_ids: [$group]}
  identity_mfa_totp: {values: {algorithm: SHA256, digits: 8, key_size: 32, period: 60, qr_size: 100, skew: 0}}
  identity_oidc: {values: {issuer: https://id.shop.test}, changes: {issuer: "https://id.shop.test:8200"}}
  identity_oidc_assignment: {values: {entity_ids: [$entity], group_ids: [$group]}}
  identity_oidc_client:
    setup: &oidc_key {identity/oidc/key/$name: {}}
    values: {key: $name, assignments: [allow_all], client_type: public, redirect_uris: *urls}
    changes: {redirect_uris: *other_urls}
    fixed: [client_type]
  identity_oidc_key: {values: {algorithm: ES256, rotation_period: 3600}}
  identity_oidc_key_allowed_client_id: {setup: *oidc_key, values: {key_name: $name}}
  identity_oidc_provider:
    setup: {identity/oidc/scope/$name: {template: &claims '{"team": {{identity.entity.metadata.team}}}'}}
    values: {issuer_host: id.shop.test, scopes_supported: [$name]}
    changes: {issuer_host: "id.shop.test:8200"}
  identity_oidc_role:
    setup: *oidc_key
    values: {key: $name, template: *claims}
  identity_oidc_scope: {values: {template: *claims}}

  # Auth methods
  approle_auth_backend_login:
    mount: auth/approle
    setup:
      auth/$name/role/app: {role_id: role-id}
      auth/$name/role/app/custom-secret-id: {secret_id: secret-id}
    needs: {secret_id: secret-id}
  approle_auth_backend_role: {mount: auth/approle, fixed: [local_secret_ids]}
  approle_auth_backend_role_secret_id:
    mount: auth/approle
    setup: {auth/$name/role/$name: {}}
    values: {cidr_list: [10.0.0.0/8], token_bound_cidrs: [10.0.0.0/8], metadata: '{"runner":"one"}', wrapping_ttl: null,
             with_wrapped_accessor: null}
    alternatives: {wrapped: {wrapping_ttl: 1h, with_wrapped_accessor: true}}
  aws_auth_backend_cert: {mount: auth/aws, values: {type: identity}}
  aws_auth_backend_client: {mount: auth/aws, values: {allowed_sts_header_values: [X-Two, x-one]}}
  aws_auth_backend_config_identity:
    mount: auth/aws
    values: {ec2_alias: instance_id, ec2_metadata: [region, ami_id], iam_alias: full_arn, iam_metadata: [client_arn]}
  aws_auth_backend_identity_whitelist: {mount: auth/aws, values: {safety_buffer: 3600}}
  aws_auth_backend_login:
    mount: auth/aws
    setup:
      auth/$name/config/client: {sts_endpoint: $aws_url, sts_region: us-east-1}
      auth/$name/role/$name:
        {bound_iam_principal_arn: "arn:aws:iam::123456789012:user/$aws_user", resolve_aws_unique_ids: false}
    needs:
      role: $name
      iam_http_request_method: POST
      iam_request_url: aHR0cHM6Ly9zdHMuYW1hem9uYXdzLmNvbS8=
      iam_request_body: QWN0aW9uPUdldENhbGxlcklkZW50aXR5JlZlcnNpb249MjAxMS0wNi0xNQ==
      iam_request_headers: $sts_headers
    values: {identity: null, nonce: null, pkcs7: null, signature: null}  # only AWS can sign an instance's document
  aws_auth_backend_role:
    mount: auth/aws
    needs: {bound_iam_principal_arns: ["arn:aws:iam::123456789012:role/*"]}
    values: {auth_type: iam, inferred_entity_type: ec2_instance, bound_regions: null, role_tag: null, allow_instance_migration: null,
             disallow_reauthentication: null}
    alternatives:
      ec2: {auth_type: ec2, bound_iam_principal_arns: null, inferred_entity_type: null, inferred_aws_region: null,
            bound_regions: [eu-west-1], role_tag: VaultRole, allow_instance_migration: true, resolve_aws_unique_ids: null}
  aws_auth_backend_role_tag:
    mount: auth/aws
    setup: {auth/$name/role/$name: {auth_type: ec2, bound_ami_id: ami-1, role_tag: VaultRole, policies: "one,two"}}
    values: {allow_instance_migration: false}
  aws_auth_backend_roletag_blacklist: {mount: auth/aws, values: {safety_buffer: 3600}}
  aws_auth_backend_sts_role:
    mount: auth/aws
    values: {account_id: "123456789012", sts_role: "arn:aws:iam::123456789012:role/login"}
  azure_auth_backend_config: {mount: auth/azure, values: {environment: AzurePublicCloud, resource: https://shop.test}}
  azure_auth_backend_role:
    mount: auth/azure
    needs: {bound_group_ids: [two, One]}
    alternatives: {principals: {bound_group_ids: null, bound_service_principal_ids: [two, One]}}
    values: {bound_service_principal_ids: null}
  cert_auth_backend_role:
    mount: auth/cert
    values: {ocsp_ca_certificates: $certificate, ocsp_this_update_max_age: 3600, required_extensions: ["1.2.3.4:shop"]}
  gcp_auth_backend:
    values:
      credentials: $gcp_credentials
      client_email: null  # these four come from the credentials
      client_id: null
      private_key_id: null
      project_id: null
      service_account_email: null  # Vault Enterprise
      gce_alias: instance_id
      gce_metadata: [zone, instance_id]
      iam_alias: unique_id
      iam_metadata: [role, project_id]
      custom_endpoint: {api: http://$closed, compute: http://$closed, crm: http://$closed, iam: http://$closed}
    alternatives:
      hosts: {custom_endpoint: {api: localhost, compute: $closed, crm: "https://localhost", iam: https://$closed}}
    bound_credential: credentials
    changes:
      credentials: $other_gcp_credentials
      gce_alias: role_id
      iam_metadata: [role]
      custom_endpoint: {api: $other_closed, compute: localhost, crm: http://$other_closed, iam: "localhost:2"}
  gcp_auth_backend_role:
    mount: auth/gcp
    needs: {bound_service_accounts: [app@shop.iam.gserviceaccount.com]}
    values: {type: iam, max_jwt_exp: "600", role_id: null, bound_instance_groups: null, bound_labels: null,
             bound_regions: null, bound_zones: null}
    alternatives:
      gce: {type: gce, max_jwt_exp: null, allow_gce_inference: null, bound_instance_groups: [web],
            bound_labels: ["team:shop"], bound_zones: [europe-west1-b]}
  github_auth_backend:
    needs: {organization_id: 5}  # Vault would ask GitHub for it
    values: {base_url: http://$closed/, tune: null}
    changes: {base_url: https://localhost/api/v3/}
    alternatives: &tuned {tuned: {tune: generated, token_ttl: null, token_max_ttl: null, token_type: null}}
  github_team: {mount: auth/github}
  github_user: {mount: auth/github}
  jwt_auth_backend:
    needs: {jwt_validation_pubkeys: [$public_key]}
    values:
      oidc_client_id: null
      oidc_client_secret: null
      oidc_discovery_url: null
      type: jwt
      jwks_url: null
      jwks_ca_pem: null
      jwks_pairs: null
      jwt_supported_algs: [RS256, ES256]
      oidc_discovery_ca_pem: null
      oidc_response_mode: form_post
      oidc_response_types: [code]
      provider_config: {provider: azure}
    alternatives:
      jwks: {jwt_validation_pubkeys: null, jwks_url: $oidc_url/keys, jwks_ca_pem: $certificate}
      pairs: {jwt_validation_pubkeys: null, bound_issuer: null, jwks_pairs: [{jwks_url: $oidc_url/keys, jwks_ca_pem: $certificate}]}
      oidc: {jwt_validation_pubkeys: null, type: oidc, oidc_client_id: shop, oidc_client_secret: secret,
             oidc_discovery_url: $oidc_url, oidc_discovery_ca_pem: $certificate}
  jwt_auth_backend_role:
    mount: auth/jwt
    needs: {allowed_redirect_uris: *urls}
    values: {role_type: oidc, bound_claims_type: glob, user_claim: /user/name}
    alternatives: {jwt: {role_type: jwt, bound_claims: {ref: "main,release"}, disable_bound_claims_parsing: false}}
  kubernetes_auth_backend_config:
    mount: auth/kubernetes
    needs: {kubernetes_ca_cert: $certificate}  # Vault would read its pod's
    values: {kubernetes_host: https://$closed, pem_keys: [$public_key]}
    alternatives: {host: {kubernetes_host: localhost}, port: {kubernetes_host: $closed}}
    changes: {kubernetes_host: https://$other_closed}
  kubernetes_auth_backend_role:
    mount: auth/kubernetes
    needs: {bound_service_account_namespaces: [two, One]}
    values: {alias_name_source: serviceaccount_name, bound_service_account_namespace_selector: &selector '{"matchLabels":{"team":"shop"}}'}
  ldap_auth_backend:
    values: {url: ldap://$closed, dereference_aliases: always, tls_min_version: tls12, tls_max_version: tls13,
             userattr: sAMAccountName, userfilter: "({{.UserAttr}}={{.Username}})", groupfilter: "(member={{.UserDN}})",
             userdn: &people "ou=people,dc=example,dc=com", groupdn: "ou=groups,dc=example,dc=com", tune: null}
    alternatives:
      <<: *tuned
      urls: {url: "ldaps://localhost,ldap://$closed"}
    changes: {url: ldaps://$other_closed, dereference_aliases: never, tls_min_version: tls13, userattr: uid}
    bound_credential: bindpass
  ldap_auth_backend_group: {mount: auth/ldap, values: {groupname: Ops}}
  ldap_auth_backend_user: {mount: auth/ldap}

  # Secrets engines
  aws_secret_backend: {values: {sts_fallback_endpoints: [http://$closed], sts_fallback_regions: [eu-west-2]}}
  aws_secret_backend_role:
    mount: aws
    needs: {policy_arns: ["arn:aws:iam::aws:policy/ReadOnlyAccess"]}
    values:
      credential_type: iam_user
      policy_document: '{"Version":"2012-10-17","Statement":[]}'
      permissions_boundary_arn: "arn:aws:iam::123456789012:policy/boundary"
      mfa_serial_number: null
      user_path: /apps/
      default_sts_ttl: null
      max_sts_ttl: null
      external_id: null
      role_arns: null
      session_tags: null
    alternatives:
      assumed: {credential_type: assumed_role, role_arns: ["arn:aws:iam::123456789012:role/deploy"], external_id: shop,
                default_sts_ttl: 900, max_sts_ttl: 3600, session_tags: {Team: Shop}, user_path: null, iam_tags: null,
                permissions_boundary_arn: null}
      session: {credential_type: session_token, mfa_serial_number: "arn:aws:iam::123456789012:mfa/ada", policy_arns: null,
                policy_document: null, iam_groups: null, user_path: null, iam_tags: null, permissions_boundary_arn: null}
  aws_secret_backend_static_role:
    mount: aws
    setup:
      $name/config/root: {access_key: AKIDEXAMPLE, secret_key: secret, region: us-east-1, iam_endpoint: $aws_url,
                          sts_endpoint: $aws_url, sts_region: us-east-1}
    # Only Vault Enterprise assumes a role.
    values: {username: $aws_user, rotation_period: 86400, assume_role_arn: null, assume_role_session_name: null,
             external_id: null}
  database_secret_backend_connection:
    mount: database
    credentials: [tls_certificate_key]
    needs:
      verify_connection: false
      postgresql: {connection_url: &postgres_url "postgres://{{username}}:{{password}}@$closed/app", username: admin,
                   password: secret}
    values:
      plugin_name: postgresql-database-plugin
      skip_static_role_import_rotation: null  # Vault Enterprise
      postgresql: &postgresql
        {connection_url: *postgres_url, password_authentication: scram-sha-256, private_key: $private_key, auth_type: null,
         service_account_json: null}  # the last two need Google Cloud SQL
    alternatives:
      mysql:
        postgresql: null
        plugin_name: null
        mysql: &mysql {connection_url: "{{username}}:{{password}}@tcp($closed)/", auth_type: null,
                       tls_certificate_key: $certificate$private_key, service_account_json: null}
      aurora: {postgresql: null, plugin_name: null, mysql_aurora: *mysql}
      legacy: {postgresql: null, plugin_name: null, mysql_legacy: *mysql}
      rds: {postgresql: null, plugin_name: null, mysql_rds: *mysql}
      mongodb:
        postgresql: null
        plugin_name: null
        mongodb: &mongodb {connection_url: "mongodb://{{username}}:{{password}}@$closed/admin",
                           write_concern: '{"wmode":"majority"}',
                           tls_certificate_key: null}  # always in the plan, because a read omits the private key
      redis: {postgresql: null, plugin_name: null, redis: &redis {host: 127.0.0.1, port: 1, ca_cert: $certificate}}
  database_secret_backend_role:
    mount: database
    values: {credential_type: password, credential_config: {password_policy: $password_policy}}
  database_secret_backend_static_role:
    mount: database
    needs: {rotation_period: 86400}
    values:
      db_name: $postgres_connection
      username: app
      credential_type: password
      credential_config: {password_policy: $password_policy}
      rotation_statements: ["ALTER ROLE \"{{name}}\" PASSWORD '{{password}}'"]
    alternatives: {scheduled: {rotation_period: null, rotation_schedule: 0 3 1 1 *, rotation_window: 7200}}
  database_secrets_mount:
    credentials: [tls_certificate_key]
    values:
      postgresql: {<<: [*postgresql, &connection {verify_connection: false, plugin_name: null,
                                                  skip_static_role_import_rotation: null}], name: postgresql}
      mysql: {<<: [*mysql, *connection], name: mysql}
      mongodb: {<<: [*mongodb, *connection], name: mongodb}
      redis: {<<: [*redis, *connection], name: redis}
  gcp_secret_backend:
    values: {credentials: $gcp_credentials, service_account_email: null}
    changes: {credentials: $other_gcp_credentials}
  gcp_secret_impersonated_account:
    without_vault: &google Vault's engine cannot be pointed away from Google
    mount: gcp
    needs: &gcp {backend: $gcp_mount, token_scopes: [https://www.googleapis.com/auth/cloud-platform]}
  gcp_secret_roleset:
    without_vault: *google
    mount: gcp
    needs: *gcp
    values:
      project: shop
      secret_type: access_token
      binding: &binding {resource: //cloudresourcemanager.googleapis.com/projects/shop, roles: [roles/viewer]}
  gcp_secret_static_account:
    without_vault: *google
    mount: gcp
    needs: *gcp
    values: {secret_type: access_token, binding: *binding}
  generic_secret: {mount: kv-v2, values: {path: $name/db, disable_read: false}}
  kubernetes_secret_backend:
    needs: {kubernetes_host: https://$closed}
    changes: {kubernetes_host: https://localhost}
    bound_credential: service_account_jwt
  kubernetes_secret_backend_role:
    mount: kubernetes
    needs: {allowed_kubernetes_namespaces: [two, One], service_account_name: app}
    values: {allowed_kubernetes_namespace_selector: *selector, kubernetes_role_type: ClusterRole,
             name_template: "{{random 20 | lowercase}}", generated_role_rules: null, kubernetes_role_name: null}
    alternatives:
      bound: {service_account_name: null, kubernetes_role_name: view}
      generated:
        service_account_name: null
        generated_role_rules: '{"rules":[{"apiGroups":[""],"resources":["pods"],"verbs":["list"]}]}'
  kv_secret: {mount: kv, values: {path: $name/db}}
  kv_secret_backend_v2: {mount: kv-v2, values: {delete_version_after: 86400}}
  kv_secret_v2:
    mount: kv-v2
    needs: {data_json: '{"password":"one"}'}
    values: {cas: 0, disable_read: false, custom_metadata: {delete_version_after: 86400}}
    changes: {options: {cas: "1"}, data_json: '{"password":"two"}', custom_metadata: {delete_version_after: 172800}}
  ldap_secret_backend:
    needs: {bindpass: secret}
    values: {url: ldap://$closed, schema: ad, credential_type: null, userdn: *people}
    changes: {url: "ldaps://localhost,ldap://$other_closed", bindpass: other, schema: openldap}
    fixed: [client_tls_cert, client_tls_key]  # the provider never removes them, which only Holdfast's read shows
  ldap_secret_backend_dynamic_role:
    mount: ldap
    values:
      creation_ldif: "dn: cn={{.Username}},dc=test\nobjectClass: person\nsn: x\n"
      deletion_ldif: &deletion "dn: cn={{.Username}},dc=test\nchangetype: delete\n"
      rollback_ldif: *deletion
  ldap_secret_backend_library_set:
    mount: ldap
    setup: &ldap {$name/config: {url: $ldap_url, binddn: $ldap_dn, bindpass: $ldap_password, userdn: *people, userattr: uid}}
    values: {service_account_names: [bob]}
  ldap_secret_backend_static_role:
    mount: ldap
    setup: *ldap
    needs: {rotation_period: 86400}
    values: {username: ada, dn: "uid=ada,ou=people,dc=example,dc=com", skip_import_rotation: true}
    changes: {rotation_period: 172800}
    fixed: [dn, skip_import_rotation]
  pki_secret_backend_acme_eab:
    mount: pki
    setup:
      $name/config/cluster: &cluster {path: http://$closed/v1/$name}
      $name/roles/$name: &any_name {allow_any_name: true, key_type: ec, issuer_ref: $issuer, ttl: 1h, allowed_uri_sans: "*",
                                    allowed_other_sans: "*", allowed_user_ids: "*"}
    values: {issuer: $issuer}
  pki_secret_backend_cert:
    mount: pki
    setup: {$name/roles/$name: *any_name}
    values: {not_after: null, revoke_with_key: null}
    alternatives: {with_key: {revoke: null, revoke_with_key: true}}
  pki_secret_backend_config_acme:
    mount: pki
    setup: {$name/config/cluster: *cluster, $name/roles/$name: *any_name}
    values: {allowed_issuers: [$issuer], allowed_roles: [$name], default_directory_policy: "role:$name",
             dns_resolver: $closed, eab_policy: always-required, challenge_excluded_ip_ranges: null,
             challenge_permitted_ip_ranges: null}  # the ranges need Vault 2
  pki_secret_backend_config_auto_tidy:
    mount: pki
    needs: {tidy_cert_store: true}
    # Vault Enterprise
    values: {tidy_cert_metadata: null, tidy_cmpv2_nonce_store: null, tidy_cross_cluster_revoked_certs: null,
             tidy_revocation_queue: null}
  pki_secret_backend_config_ca: {mount: pki, values: {pem_bundle: $private_key$certificate}}
  pki_secret_backend_config_cluster: {mount: pki, values: {<<: *cluster, aia_path: http://$closed/aia}}
  pki_secret_backend_config_issuers: {mount: pki, needs: {default: $issuer}}
  pki_secret_backend_config_urls: {mount: pki}
  pki_secret_backend_crl_config:
    mount: pki
    values: {expiry: 48h, ocsp_expiry: 6h, auto_rebuild_grace_period: 8h, delta_rebuild_interval: 20m, max_crl_entries: 5000,
             cross_cluster_revocation: null, unified_crl: null, unified_crl_on_existing_paths: null}  # Vault Enterprise
  pki_secret_backend_intermediate_cert_request: {mount: pki, values: {type: exported, key_ref: null}}
  pki_secret_backend_intermediate_set_signed: {mount: pki}
  pki_secret_backend_issuer:
    mount: pki
    values:
      leaf_not_after_behavior: truncate
      manual_chain: [$issuer]
      revocation_signature_algorithm: ECDSAWithSHA384
      usage: crl-signing,issuing-certificates,read-only
      enable_aia_url_templating: false
      disable_critical_extension_checks: null  # these four need Vault Enterprise
      disable_name_checks: null
      disable_name_constraint_checks: null
      disable_path_length_checks: null
  pki_secret_backend_key: {mount: pki, values: {type: internal}}
  pki_secret_backend_role:
    mount: pki
    values:
      cn_validations: [hostname]
      country: [DE]
      ext_key_usage: [ServerAuth]
      ext_key_usage_oids: [1.3.6.1.4.1.311.4]
      no_store: false
      not_after: "2099-01-01T00:00:00Z"
      policy_identifier: {oid: 1.3.6.1.4.1.7.8, cps: https://shop.test/cps}
      policy_identifiers: null
      serial_number_source: json
    alternatives: {identifiers: {policy_identifier: null, policy_identifiers: [1.3.6.1.4.1.7.8], no_store: true, generate_lease: false}}
  pki_secret_backend_root_cert:
    mount: pki
    values: {type: internal, not_after: null, key_ref: null, ttl: 600h, <<: &excluded {excluded_dns_domains: [other.test],
      excluded_email_addresses: [app@other.test], excluded_ip_ranges: [192.0.2.0/24], excluded_uri_domains: [other.test]}}
    alternatives: {dated: {ttl: null, not_after: "2099-01-01T00:00:00Z", type: exported}}
  pki_secret_backend_root_sign_intermediate:
    mount: pki
    needs: {issuer_ref: $issuer}
    values: {<<: *excluded, not_after: null, ttl: 600h, skid: "01:02:03:04"}
  pki_secret_backend_sign: {mount: pki, setup: {$name/roles/$name: *any_name}, values: {not_after: null}}
  rabbitmq_secret_backend:
    needs: {verify_connection: false, password: secret}
    values: {connection_uri: http://$closed}
    changes: {connection_uri: https://localhost, password: other}
  rabbitmq_secret_backend_role: {mount: rabbitmq, needs: {tags: management}}
  ssh_secret_backend_ca:
    mount: ssh
    needs: {generate_signing_key: true}
    values: {private_key: null, public_key: null}
    alternatives:
      own_key: {generate_signing_key: false, key_type: null, key_bits: null, private_key: $ssh_private_key,
                public_key: $ssh_public_key}
  ssh_secret_backend_role:
    mount: ssh
    needs: {allow_user_certificates: true}
    values: {key_type: ca, algorithm_signer: rsa-sha2-512, allowed_domains: shop.test, cidr_list: null,
             exclude_cidr_list: null, port: null, allowed_user_key_config: {type: rsa, lengths: [4096, 2048]}}
    alternatives: {otp: {key_type: otp, cidr_list: 10.0.0.0/8, exclude_cidr_list: [10.1.0.0/16], port: 2222}}
  transform_alphabet: {without_vault: *enterprise, mount: transform, needs: {alphabet: "0123456789abc"}}
  transform_role: {without_vault: *enterprise, mount: transform}
  transform_template:
    without_vault: *enterprise
    mount: transform
    needs: {type: regex, pattern: '(\d{4})-(\d{4})', alphabet: builtin/numeric}
    values: {encode_format: $$1-$$2, decode_formats: {last: $$2}}
  transform_transformation:
    without_vault: *enterprise
    mount: transform
    needs: {type: fpe, template: builtin/creditcardnumber, deletion_allowed: true, tweak_source: internal}
    values: {masking_character: null, templates: null}
  transit_secret_backend_key:
    mount: transit
    needs: {deletion_allowed: true}
    values: {type: aes256-gcm96, auto_rotate_period: 86400, context: c2hvcA==, key_size: null, min_decryption_version: 1,
             min_encryption_version: 1, hybrid_key_type_ec: null, hybrid_key_type_pqc: null, parameter_set: null}
    changes: {auto_rotate_period: 172800}
    fixed: [exportable, allow_plaintext_backup]
    alternatives:
      hmac: {type: hmac, key_size: 64, derived: null, convergent_encryption: null, context: null}
      signing: {type: ecdsa-p256, derived: null, convergent_encryption: null, context: null}
  transit_secret_cache_config: {mount: transit, values: {size: 500}}

mount: pki
known: [omitted-parameters]
setup:
  root/generate/internal: {common_name: Root, key_type: ec, issuer_name: sample, key_name: sample}
  roles/other: {key_type: ec}
  config/cluster: {path: $URL}
objects:
  acme/mgmt/*:
    skip: {"*": only an ACME client can create an account}
  config/acme:
    values:
      allowed_issuers: [sample]
      allowed_roles: [other]
      default_directory_policy: "role:other"
      dns_resolver: 127.0.0.1:53
      eab_policy: always-required
    beside:
      allowed_roles: {default_directory_policy: forbid}
  config/auto-tidy:
    base: {tidy_cert_store: true}
    values: {pause_duration: 90s, min_startup_backoff_duration: 60}
    beside:
      publish_stored_certificate_count_metrics: {maintain_stored_certificate_counts: true}
    skip: {tidy_cert_metadata: only Vault Enterprise accepts it, tidy_cmpv2_nonce_store: only Vault Enterprise accepts it}
  config/cluster:
    values: {"*path": $URL}
  config/crl:
    values: {expiry: 2880m, ocsp_expiry: 90m, auto_rebuild_grace_period: 60m, delta_rebuild_interval: 600s}
    beside:
      enable_delta: {auto_rebuild: true}
    skip: {cross_cluster_revocation: only Vault Enterprise accepts it, unified_crl*: only Vault Enterprise accepts it}
  config/issuers:
    base: {default: sample}
  config/keys:
    base: {default: sample}
  config/urls:
    values: &urls {"*_points": [$URL/b, $URL/a], issuing_certificates: [$URL], ocsp_servers: [$URL, $URL]}
  issuer/sample:
    path: issuer/default
    keep: true
    values:
      <<: *urls
      leaf_not_after_behavior: truncate
      manual_chain: [self]
      revocation_signature_algorithm: ecdsawithsha384
      usage: [issuing-certificates, crl-signing]
    beside:
      enable_aia_url_templating: {ocsp_servers: ["{{cluster_path}}/ocsp"]}
  key/sample:
    path: key/default
    keep: true
  roles/sample:
    values:
      allowed_other_sans: ["1.2.3;UTF8:*"]
      cn_validations: [email]
      ext_key_usage_oids: [1.2.4, 1.2.3]
      issuer_ref: sample
      key_bits: 3072
      not_after: "2099-01-01T00:00:00Z"
      policy_identifiers: [1.2.4, 1.2.3]
      serial_number_source: json
      signature_bits: 384

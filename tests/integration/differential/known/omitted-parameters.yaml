- requests: [GET pki/issuer/*, POST pki/issuer/*]
  fields:
    - data.issuer_name
    - data.usage
    - data.manual_chain
    - data.revocation_signature_algorithm
    - data.enable_aia_url_templating
    - data.*crl_distribution_points*
    - data.issuing_certificates*
    - data.ocsp_servers*
  difference: >
    A write to a PKI issuer keeps the settings that it omits. Only `leaf_not_after_behavior` is reset, unless it is
    `always_enforce_err`. Vault resets them all.
  reason: "Security: renaming a retired issuer would let it sign again."
- requests: [GET pki/roles/*, POST pki/roles/*]
  fields: [data.serial_number_source]
  difference: A rewritten PKI role keeps `serial_number_source=json` until a write sends `json-csr`.
  reason: "Security: the role would begin to certify the serial number in a CSR."
- requests: [GET aws/config/root, GET ldap/config, GET auth/azure/config]
  fields:
    - data.username_template
    - data.length
    - data.credential_type
    - data.root_password_ttl
    - data.max_retries
    - data.*retry_delay
  difference: >
    A write keeps the `username_template` of the `aws` engine, `length` and `credential_type` of the `ldap` engine, and
    `root_password_ttl` and the retry settings of the `azure` auth method if it omits them. Vault resets them.
  reason: "Safety: replacing a mount's credentials must not change the names, passwords or lifetimes that it generates."
- requests: [POST auth/jwt/role/*]
  fields: [rejected.role_type]
  difference: A write with `allowed_redirect_uris` to a role of type `jwt` needs `role_type`. Vault makes the role `oidc`.
  reason: "Security: a role for machines would begin to accept browser logins."

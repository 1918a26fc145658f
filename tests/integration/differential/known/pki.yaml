- requests: [GET pki/issuer/*/crl/delta]
  fields: [body]
  difference: The delta CRL is in DER instead of JSON. Use `crl/delta/pem` below the issuer, or `cert/delta-crl`.
  reason: Certificates that earlier releases issued may contain this URL.
- requests: [GET pki/issuer/root, PATCH pki/issuer/root]
  fields: [data.revocation_signature_algorithm]
  difference: A generated root reports an empty string instead of its key's default algorithm, as an imported issuer does.
  reason: The same algorithm signs the CRLs in both products.
- requests: [DELETE pki/eab/*]
  fields: [status]
  difference: The status is 204 instead of 200.
  reason: The response has no content in either product.
- requests: [GET pki/tidy-status]
  fields: [data.internal_backend_uuid, data.total_acme_account_count, data.last_auto_tidy_finished]
  difference: The backend's UUID and the number of ACME accounts are omitted, and `last_auto_tidy_finished` is null until a tidy operation has finished.
  reason: The status is stored for the whole cluster. Vault's values describe one process.

- requests: [GET database/roles/*]
  fields: [data.credential_config.ca_private_key]
  difference: >
    A read of a database role or connection omits `ca_private_key`, `tls_certificate_key`, and unknown
    parameters that look like credentials.
  reason: "Security: the right to read a configuration must not yield a private key or a password."

mount: auth/cert
objects:
  certs/sample:
    base: {certificate: $CERTIFICATE}
    values: {ocsp_ca_certificates: $CERTIFICATE, ocsp_servers_override: [$URL, ocsp.invalid], "allowed_*s": [b, A, b]}
  crls/sample:
    skip: {"*": a read returns the serial numbers of the CRL instead of the parameters}

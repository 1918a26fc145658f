"""The ACME server (RFC 8555), which issues certificates to clients that prove control of a host, without a token."""

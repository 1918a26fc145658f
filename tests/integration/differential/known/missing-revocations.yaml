- requests: [POST auth/token/revoke, PUT sys/leases/revoke*]
  fields: [status]
  difference: >
    Revoking a token, a lease or a prefix that does not exist returns status 200 with a warning, instead of 204. For a
    lease or a prefix, the JDK's HTTP clients get 204.
  reason: "Security: whoever mistypes a leaked credential must not believe that it is revoked."

- requests: [PUT sys/leases/revoke-prefix/*, PUT sys/leases/revoke-force/*, PUT sys/rotate, DELETE sys/generate-root/attempt]
  fields: [status]
  difference: These operations report their result, such as the number of revoked leases, with status 200 instead of 204.
  reason: Programs written for Holdfast read the result.
- requests: [GET sys/rekey/verify, DELETE sys/rekey/init, GET sys/rekey/backup]
  fields: [status]
  difference: A rekey can be cancelled without its nonce, its verification status can always be read, and `sys/rekey/backup` returns 405.
  reason: hvac does not send the nonce, and key shares are not backed up.

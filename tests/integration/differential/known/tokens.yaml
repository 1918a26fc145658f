- requests: [POST auth/token/renew*]
  fields: [auth.num_uses, auth.lease_duration]
  difference: A renewal reports the remaining uses, and without an increment it restores the initial TTL. Vault reports the initial uses and repeats the previous increment.
  reason: The result does not depend on earlier renewals, and the count matches a lookup.
- requests: [POST auth/token/create/*]
  fields: [status]
  difference: A policy that the token role does not allow gets status 403 instead of 400.
  reason: It is a denial, and programs written for Holdfast expect that status.

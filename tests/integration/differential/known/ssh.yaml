- requests: [POST ssh/verify]
  fields: [mount_type]
  difference: "`mount_type` is always set."
  reason: Vault leaves it empty on paths that need no token.

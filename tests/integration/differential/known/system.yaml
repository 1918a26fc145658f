- requests: [GET sys/loggers]
  fields: [data.*]
  difference: >
    Loggers and metrics are named after Holdfast's components. Six of Vault's logger names and
    [some of its metric names](../operations/monitoring.md#vaults-metric-names) exist too.
  reason: "Necessity: Vault's other loggers and timers identify parts of its own code, such as plug-in processes and storage backends."
- requests: [DELETE sys/rekey/init]
  fields: [status]
  difference: Starting or cancelling a rekey needs a token with `sudo`.
  reason: "Security: without it, anyone who can reach a node can block a rekey, or start one that encrypts the new shares to their own keys."
- requests: [GET sys/quotas/rate-limit/*]
  fields: [data.path, data.inheritable]
  difference: A write that omits a quota's `path` keeps it. Send `path=""` for a global quota.
  reason: "Security: in Vault, changing only the rate applies the quota to every request."

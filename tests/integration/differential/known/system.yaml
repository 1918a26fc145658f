- requests: [GET sys/loggers]
  fields: [data.*]
  difference: >
    The log and the metrics are those of Holdfast's components. Six of Vault's logger names and
    [some of its metric names](../operations/monitoring.md#vaults-metric-names) exist too. `vault monitor` streams the
    node's main process at the levels in `sys/loggers`, and Holdfast's counters are totals since the node started.
  reason: >
    Necessity: Vault's other names identify parts of its own code, such as plug-in processes and storage backends.
    Security: the right to read the log does not include the right to turn on debug logging.
- requests: [DELETE sys/rekey/init]
  fields: [status]
  difference: Starting or cancelling a rekey needs a token with `sudo`.
  reason: "Security: without it, anyone who can reach a node can block a rekey, or start one that encrypts the new shares to their own keys."

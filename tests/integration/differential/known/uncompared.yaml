# Differences that a comparison of two responses does not show. No area accepts them.
- requests: [POST *]
  fields: []
  difference: Some of [Vault's parameters](vault-parameters.md) are rejected unless they are empty.
  reason: "Security: they belong to unsupported features, and ignoring one would drop a restriction or silently change the result."
- requests: ["* sys/storage/raft/snapshot*"]
  fields: []
  difference: >
    A snapshot has Vault's archive format but Holdfast's state, so `vault operator raft snapshot inspect` cannot read it.
    Every `holdfast` command that takes a snapshot can.
  reason: "Security: Vault's format stores the names of secrets in plaintext, and Holdfast encrypts them."
- requests: [GET sys/monitor]
  fields: []
  difference: "`vault monitor -log-level=debug` shows no lines below the levels in `sys/loggers`."
  reason: "Security: the right to read the log does not include the right to turn on debug logging."
- requests: [POST sys/config/ui/headers/*]
  fields: []
  difference: Custom headers are added to the web UI's own instead of replacing them, and only while the node is unsealed.
  reason: "Security: a custom header cannot weaken the UI's content security policy, and the setting is stored encrypted like all others."
- requests: [POST *]
  fields: []
  difference: A write with an unknown parameter returns 200 with a warning instead of 204.
  reason: "Security: the parameter may be a misspelled restriction, and nothing is stored from which `diagnose` could report it."
- requests: [LIST sys/plugins/catalog/database]
  fields: []
  difference: The catalog lists only the registered binary database plugins, and returns 404 if there is none. The built-in ones work under Vault's names.
  reason: "Compatibility: the built-in drivers are part of the database engine, and the list has never included them."

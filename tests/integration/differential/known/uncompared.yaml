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
- requests: ["* *"]
  fields: []
  difference: >
    A [denial](../concepts/policies.md#denials) overrules each grant that does not lie within it, so `deny` on `secret/data/+/prod/*` beats
    `read` on `secret/data/shop/*`. Vault applies only the rule whose first wildcard comes later.
  reason: "Security: the denial would silently deny nothing."
- requests: ["LIST *"]
  fields: []
  difference: >
    `deny` on `a/b/*` also denies the list of `a/b/`, although `a/*` grants `list`.
  reason: "Security: the names in a denied folder can be sensitive."
- requests: ["* *"]
  fields: []
  difference: >
    A denial of a secret's `data/` path [also stops changes](../concepts/policies.md#a-denied-secret-cannot-be-changed-or-removed) at its other
    routes, and reads of `subkeys/`, unless their grant is at least as specific.
  reason: "Security: a token could destroy a secret that it is denied, or read its keys."
- requests: ["* *"]
  fields: []
  difference: >
    In a KV version 2 mount, a [denial without a route](../concepts/policies.md#a-denial-without-data), such as `secret/shop/*`, covers those secrets.
  reason: "Security: commands show that path, and Vault's denial of it denies nothing."
- requests: ["* *"]
  fields: []
  difference: >
    An imported denial with an inner `*`, an empty segment or white space [matches what it stands for](../concepts/policies.md#restrictions-that-cannot-take-effect).
    So does a denial whose entity template has no value. An imported rule with an empty wrapping limit allows nothing.
  reason: "Security: Vault ignores these restrictions."
- requests: ["* *"]
  fields: []
  difference: >
    A restriction on a name that ignores [letter case](../concepts/policies.md#letter-case) applies in any case, however the rule spells it.
  reason: "Security: another spelling would avoid the restriction."
- requests: ["* *"]
  fields: []
  difference: >
    A policy template's value may contain `/` only with the policy's
    [`allow_slashes_in_identity_templates`](../concepts/identity.md#policy-templates), as in OpenBao.
  reason: "Security: a caller who chooses the value could reach into another caller's folder."
- requests: ["* *"]
  fields: []
  difference: >
    If a rule requires a parameter and lists its [allowed values](../concepts/policies.md#parameter-constraints), an empty list is denied.
  reason: "Security: an empty list can select a wider default, such as all the policies of a token's creator."
- requests: [POST sys/leases/renew, POST sys/leases/revoke]
  fields: []
  difference: >
    A restriction on a lease's path below `sys/leases/renew/` or `sys/leases/revoke/` also applies if the lease's ID is in the body.
  reason: "Security: clients send the ID in the body, so the restriction would apply to nobody."
- requests: [POST sys/policies/acl/*]
  fields: []
  difference: >
    A policy is rejected if one of its [restrictions cannot take effect](../concepts/policies.md#restrictions-that-cannot-take-effect).
  reason: "Security: its author would rely on it."
- requests: [POST sys/remount]
  fields: []
  difference: >
    A [move](../concepts/policies.md#moving-a-mount) is rejected while it would lift a policy's restriction.
  reason: "Security: a wildcard would grant the denied secrets at their new path."
- requests: [POST sys/capabilities, POST sys/capabilities-accessor]
  fields: []
  difference: >
    A token whose entity is disabled has `deny` on each path, with a warning. Vault returns 403.
  reason: "Security: the error would read as a denial of the administrator who asks."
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
- requests: [DELETE identity/entity/*]
  fields: []
  difference: Deleting an entity revokes its tokens and their leases. Vault rejects the tokens, and lets the leases run out.
  reason: "Security: a deleted person's database user would keep working."
- requests: [POST auth/github/login]
  fields: []
  difference: A GitHub account that takes another's former name gets its own entity, unless an operator wrote the alias.
  reason: "Security: a name that is used again must not inherit the access of its former owner."

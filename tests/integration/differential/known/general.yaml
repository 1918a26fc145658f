- requests: ["* identity/*"]
  fields: ["*custom_metadata is empty for null", data.member_entity_ids is empty for null, data.policies is empty for null]
  difference: An alias without custom metadata has `{}`, and a group without members or policies has `[]`. Vault returns these or `null`.
  reason: "Necessity: Vault's choice is a state of its memory. For example, an alias's `{}` becomes `null` when another write copies its entity."
- requests: ["* sys/*"]
  fields: ["*running_plugin_version", version]
  difference: The versions of the server and of its built-in plug-ins contain Holdfast's version.
  reason: "Security: operators and vulnerability scanners must be able to tell which program and release is running."

- requests: ["* identity/*"]
  fields: ["*custom_metadata is empty for null", data.member_entity_ids is empty for null, data.policies is empty for null]
  difference: Empty custom metadata, members or policies that a client wrote stay `{}` or `[]`, as does the custom metadata of an alias that a client created. In Vault they become `null` after another write or an unseal.
  reason: "Necessity: the change is a state of one Vault process's memory, not of its data. Every Holdfast node serves reads and must return the same value, also after a restart."
- requests: ["* sys/*"]
  fields: ["*running_plugin_version", version]
  difference: The versions of the server and of its built-in plug-ins contain Holdfast's version.
  reason: "Security: operators and vulnerability scanners must be able to tell which program and release is running."
- requests: ["* */roles/*"]
  fields: [data.allow_ip_sans]
  difference: A PKI role that is written without `allow_ip_sans` and `allow_any_name` has `allow_ip_sans=false`, and certifies only loopback addresses.
  reason: "Security: in Vault, a role for one domain certifies every IP address."

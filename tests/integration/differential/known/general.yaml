- requests: ["*"]
  fields: [empty for null]
  difference: An empty list or object is `[]` or `{}` where Vault sometimes returns `null`.
  reason: Vault's choice depends on how the record was written. Clients accept both, and programs written for Holdfast iterate over these values.
- requests: ["* sys/*"]
  fields: ["*running_plugin_version", version]
  difference: The versions of the server and of its built-in plug-ins contain Holdfast's version.
  reason: "Security: operators and vulnerability scanners must be able to tell which program and release is running."

- requests: ["*"]
  fields: [empty for null]
  difference: An empty list or object is `[]` or `{}` where Vault sometimes returns `null`.
  reason: Vault's choice depends on how the record was written. Clients accept both, and programs written for Holdfast iterate over these values.
- requests: ["*"]
  fields: [error status for 500]
  difference: A request that Vault fails with status 500 gets a more specific error status, such as 400, 404 or 503.
  reason: The server has not failed, and clients retry a 500.
- requests: ["* sys/*"]
  fields: ["*running_plugin_version", version]
  difference: The versions of the server and of its built-in plug-ins contain Holdfast's version.
  reason: "Security: operators and vulnerability scanners must be able to tell which program and release is running."

- requests: ["*"]
  fields: [empty for null]
  difference: An empty list or object is `[]` or `{}` where Vault sometimes returns `null`.
  reason: Vault's choice depends on how the record was written. Clients accept both, and programs written for Holdfast iterate over these values.
- requests: ["*"]
  fields: [error status for 500]
  difference: A request that Vault fails with status 500 gets a more specific error status, such as 400, 404 or 503.
  reason: The server has not failed, and clients retry a 500.
- requests: [GET sys/*]
  fields: ["*running_plugin_version"]
  difference: The version of a built-in plug-in is Holdfast's version.
  reason: The plug-ins are Holdfast's own.

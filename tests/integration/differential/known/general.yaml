- requests: ["*"]
  fields: [empty for null]
  difference: An empty list or object is `[]` or `{}` where Vault sometimes returns `null`.
  reason: Vault's choice depends on how the record was written. Clients accept both, and programs written for Holdfast iterate over these values.

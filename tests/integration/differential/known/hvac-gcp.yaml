- requests: [POST gcp/*/absent*]
  fields: [status]
  difference: Rotating a missing roleset or account, or requesting its key, returns 400 instead of 405.
  reason: The operation is supported. The error names what is missing.

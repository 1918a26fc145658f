- requests: [POST pki/sign-verbatim]
  fields: [status]
  difference: On any path, a request without a required parameter gets 400, even if the mount also lacks the CA, configuration or user for which Vault returns 500.
  reason: Parameters are validated before a plug-in runs, so that no plug-in handles an invalid request.

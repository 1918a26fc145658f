- requests: [POST auth/aws/login]
  fields: [status]
  difference: A login whose provider cannot be reached returns 503.
  reason: The credentials were not rejected, so the client should retry.
- requests: [POST auth/gcp/role/*/labels, POST auth/gcp/role/*/service-accounts, GET auth/gcp/role/*]
  fields: [status, data.bound_labels.*, data.bound_service_accounts]
  difference: Single labels and service accounts cannot be added to a `gcp` role or removed from it.
  reason: Not implemented. Write the role's whole list instead.
- requests: ["* auth/aws/config/tidy/*", POST auth/aws/tidy/*]
  fields: [status]
  difference: The tidy paths of the `aws` method return 404.
  reason: A periodic task removes expired entries of the identity access list.

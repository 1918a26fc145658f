- requests: [POST auth/ldap/config]
  fields: [status]
  difference: A write that stores an insecure setting returns 200 with a warning instead of 204.
  reason: The operator must be told, and a response with status 204 cannot carry a warning. Clients accept both statuses.

- requests: [POST auth/ldap/config]
  fields: [status]
  difference: A write that stores an insecure setting or has an unknown parameter returns 200 with a warning instead of 204.
  reason: "Security: the operator must learn that a setting is unsafe or was ignored, and a response with status 204 cannot carry a warning."

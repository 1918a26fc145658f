- requests: [GET database/creds/*]
  fields: [status]
  difference: A role that is not in `allowed_roles` returns 400 instead of 500.
  reason: The server has not failed, and clients retry a 500.

- requests: [GET database/creds/*]
  fields: [error status for 500]
  difference: A role that is not in `allowed_roles` returns 400 instead of 500.
  reason: The server has not failed, and clients retry a 500.
- requests: [POST database/config/*]
  fields: [status]
  difference: A connection that does not verify the server's certificate returns 200 with a warning instead of 204.
  reason: Every insecure setting is reported when it is written.

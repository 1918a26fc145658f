- requests: [POST database/config/*]
  fields: [status]
  difference: A connection that does not verify the server's certificate returns 200 with a warning instead of 204.
  reason: Every insecure setting is reported when it is written.

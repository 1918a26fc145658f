mount: auth/radius
objects:
  config:
    base: {host: Radius.Example.com, secret: a-long-shared-secret}
    values: {unregistered_user_policies: "Deploy,audit"}

mount: auth/userpass
objects:
  users/sample:
    base: {password_hash: $2a$10$abcdefghijklmnopqrstuuabcdefghijklmnopqrstuvwxyz01234}
    values: {token_policies: [root, Deploy]}
    beside:
      password: {password_hash: null}

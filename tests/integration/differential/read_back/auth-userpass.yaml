mount: auth/userpass
objects:
  users/sample:
    base: {password_hash: $2a$10$abcdefghijklmnopqrstuuabcdefghijklmnopqrstuvwxyz01234}
    beside:
      password: {password_hash: null}

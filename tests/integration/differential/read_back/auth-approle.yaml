mount: auth/approle
setup:
  role/sample: {token_ttl: 0}
objects:
  role/sample/bind-secret-id:
    values: {bind_secret_id: true}
  role/sample/bound-cidr-list:
    skip: {"*": Vault returns null whatever was written}
  role/sample:
    base: {secret_id_ttl: 60}
    beside:
      bind_secret_id: {token_bound_cidrs: 10.0.0.0/8}

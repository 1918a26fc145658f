mount: auth/azure
known: [omitted-parameters]
objects:
  config:
    base: {tenant_id: tenant, resource: $URL}
    values: {environment: AzureChinaCloud, max_retries: 5}
    skip: {"rotation_[psw]*": Enterprise only, identity_token_audience: Enterprise only}
  role/sample:
    base: {bound_locations: [West Europe]}

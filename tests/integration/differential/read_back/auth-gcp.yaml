mount: auth/gcp
objects:
  config:
    values:
      custom_endpoint: {api: $URL/, iam: $URL, crm: $URL, compute: $URL}
      iam_alias: unique_id
      gce_alias: instance_id
      iam_metadata: [role, project_id]
      gce_metadata: [zone]
    skip: {"rotation_[psw]*": Enterprise only, identity_token_audience: Enterprise only, credentials: it needs a private key; see test_auth_azure_gcp.py}
  role/sample:
    base: {type: gce}
    values: {bound_labels: ["b:One", "a:two"], max_jwt_exp: 600}
    beside:
      allow_gce_inference: &iam {type: iam, bound_service_accounts: ["*"]}
      max_jwt_exp: *iam
      bound_instance_group: &zone {bound_zones: [a]}
      bound_instance_groups: *zone

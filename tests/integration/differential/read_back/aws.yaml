mount: aws
known: [omitted-parameters]
objects:
  config/lease:
    base: {lease: 3h, lease_max: 90m}
  config/root:
    values: {sts_fallback_endpoints: [$URL], sts_fallback_regions: [eu-west-1]}
    beside:
      sts_fallback_endpoints: {sts_fallback_regions: [eu-west-1]}
      sts_fallback_regions: {sts_fallback_endpoints: [$URL]}
    skip: {"rotation_[psw]*": Enterprise only, identity_token_audience: Enterprise only}
  roles/sample:
    base: {credential_type: assumed_role, role_arns: ["arn:aws:iam::123456789012:role/a"]}
    values:
      arn: arn:aws:iam::123456789012:role/b
      permissions_boundary_arn: arn:aws:iam::123456789012:policy/a
      policy: '{"b": 1, "a": 2}'
      policy_document: '{"b": 1, "a": 2}'
      user_path: /a/
    beside:
      arn: &legacy {credential_type: null, role_arns: null}
      policy: *legacy
      permissions_boundary_arn: &user {credential_type: iam_user, role_arns: null, iam_groups: [a]}
      user_path: *user
  static-roles/sample:
    skip: {"*": "it needs IAM; see test_dynamic_secrets.py"}

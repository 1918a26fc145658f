mount: auth/aws
objects:
  config/certificate/sample:
    base: {aws_public_cert: $CERTIFICATE}
    values: {type: identity}
  config/client:
    values: {endpoint: $URL}
    beside:  # Vault discards a write that changes only one of these
      disable_automated_rotation: &other {max_retries: 2}
      identity_token_ttl: *other
    skip: {"rotation_[psw]*": Enterprise only, identity_token_audience: Enterprise only}
  config/identity:
    values: {iam_alias: full_arn, ec2_alias: image_id, iam_metadata: [client_arn, account_id], ec2_metadata: [region]}
  config/sts/sample:
    base: {sts_role: "arn:aws:iam::123456789012:role/a"}
  config/tidy/*: {}
  role/sample:
    base: {auth_type: ec2, bound_ami_id: [ami-1], resolve_aws_unique_ids: false}
    values:
      bound_account_id: [1234-5678-9012]
      bound_iam_principal_arn: ["arn:aws:iam::123456789012:role/a", "*"]
      inferred_entity_type: ec2_instance
    beside:
      bound_iam_principal_arn: {auth_type: iam, bound_ami_id: null}
      inferred_aws_region: {auth_type: iam, inferred_entity_type: ec2_instance}
      inferred_entity_type: {auth_type: iam, inferred_aws_region: us-east-1}

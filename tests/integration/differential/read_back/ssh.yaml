mount: ssh
setup:
  roles/other: {key_type: otp, default_user: user}
objects:
  config/ca:
    values: {key_type: ec, key_bits: 384, generate_signing_key: true}
    base: {key_type: ec}
    skip:
      managed_key_*: only Vault Enterprise has managed keys
      recover_snapshot_id: only Vault Enterprise recovers objects from a snapshot
      p*_key: they must be sent together, which test_ssh.py does
  config/zeroaddress:
    values: {roles: [other]}
  roles/sample:
    base: {key_type: ca, allow_user_certificates: true, allow_host_certificates: true}
    values:
      algorithm_signer: ssh-rsa
      allowed_user_key_lengths: {rsa: [4096, 2048], dsa: 1024}
      allowed_users: "Two, one,Two,*"
      "*cidr_list": "10.2.3.4/16, 10.3.0.1/32"
    beside:
      cidr_list: &otp {key_type: otp, default_user: user}
      exclude_cidr_list: *otp
      port: *otp

mount: gcp
objects:
  config:
    skip: {"rotation_[psw]*": Enterprise only, identity_token_audience: Enterprise only, credentials: it needs a private key; see test_dynamic_secrets.py}
  "*-account/sample": &google
    skip: {"*": Vault's engine cannot be pointed at another endpoint than Google's}
  roleset/sample: *google

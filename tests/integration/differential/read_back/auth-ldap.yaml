mount: auth/ldap
objects:
  config:
    values:
      url: ldaps://127.0.0.1:1
      certificate: $CERTIFICATE
      userfilter: (uid={{.Username}})
      groupfilter: (member={{.UserDN}})
      rotation_url: ldaps://127.0.0.1:2
    beside: {tls_min_version: {tls_max_version: tls13}}
    skip: {"rotation_[psw]*": Enterprise only, "client_tls_*": Vault returns neither}
  groups/sample: {}
  users/sample: {}

mount: ldap
known: [omitted-parameters]
objects:
  config:
    base: {binddn: cn=admin, bindpass: secret}
    values:
      url: ldaps://127.0.0.1:1
      certificate: $CERTIFICATE
      userfilter: (uid={{.Username}})
      groupfilter: (member={{.UserDN}})
      credential_type: phrase
      schema: ad
    beside: {tls_min_version: {tls_max_version: tls13}}
    skip: {"rotation_[psw]*": Enterprise only, "client_tls_*": Vault returns neither}
  role/sample:
    base:
      creation_ldif: "dn: cn={{.Username}}\nobjectClass: person\n"
      deletion_ldif: &deletion "dn: cn={{.Username}}\nchangetype: delete\n"
    values: {rollback_ldif: *deletion}
  library/sample:
    skip: {"*": "it needs a directory; see test_dynamic_secrets.py"}
  static-role/sample:
    skip: {"*": "it needs a directory; see test_dynamic_secrets.py"}

mount: auth/kerberos
setup:
  config/ldap: {url: "ldaps://127.0.0.1:1"}  # without it, Vault rejects every login and an import withholds config
objects:
  config:
    base: {service_account: vault, keytab: BQIAAAAzAAEAC0VYQU1QTEUuQ09NAAV2YXVsdAAAAAEAAAAAAQARABAAAAAAAAAAAAAAAAAAAAAA}
  config/ldap:
    values:
      url: ldaps://127.0.0.1:1
      certificate: $CERTIFICATE
      userfilter: (uid={{.Username}})
      groupfilter: (member={{.UserDN}})
    beside: {tls_min_version: {tls_max_version: tls13}}
    skip: {"client_tls_*": Vault returns neither}
  groups/sample: {}

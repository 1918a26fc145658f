mount: database
objects:
  config/sample:
    base:
      plugin_name: postgresql-database-plugin
      connection_url: postgresql://{{username}}:{{password}}@127.0.0.1:1/app
      username: admin
      password: secret
      verify_connection: false
      # Connection details are not in Vault's OpenAPI document.
      disable_escaping: true
      max_idle_connections: 0
      max_connection_lifetime: 5s
      unknown_detail: {ports: [1, 2]}
      unknown_empty: ""
      tls_ca: $CERTIFICATE
      username_template: "{{.RoleName}}-{{unix_time}}"
    values: {plugin_version: ""}
    skip:
      "rotation_[psw]*": Enterprise only
      tls: &only_redis the PostgreSQL driver rejects a TLS parameter of Redis, which Vault ignores
      ca_cert: *only_redis
  roles/sample:
    base: {db_name: sample}
    values: {credential_config: {password_policy: strong}, credential_type: rsa_private_key}
    beside: {credential_type: {credential_config: {key_bits: 3072}}}
  static-roles/sample:
    skip: {"*": "it needs a database; see test_dynamic_secrets.py"}

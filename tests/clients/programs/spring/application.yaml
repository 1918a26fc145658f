spring:
  application.name: shop
  config.import: vault://
  cloud.vault:
    uri: ${VAULT_ADDR}
    fail-fast: true
    authentication: APPROLE
    app-role:
      role-id: ${ROLE_ID}
      secret-id: ${SECRET_ID}
    database:
      enabled: true
      role: shop

# Questions, and a pattern for the pages that answer each. They are model-labelled, and the search was tuned with them.
how do I back up: back-up-and-restore|operations/backup
restore a snapshot: back-up-and-restore|operations/restore$
schedule automatic snapshots to S3: back-up-and-restore|operations/backup
rotate a database password: rotate-a-database-password
dynamic postgres credentials: secrets-engines/database
rotate the root password of mysql: secrets-engines/database
give my Kubernetes pod a secret: kubernetes-application
install with helm: operations/kubernetes$
external secrets operator: kubernetes-external-secrets
cert-manager issuer: kubernetes-cert-manager
vault secrets operator: kubernetes-untested|kubernetes-recipes
configure k8s service account auth: auth-methods/jwt|kubernetes-application
why is my node sealed: sealed-node|automatic-sealing
how to unseal vault after a reboot: sealed-node|operations/start|auto-unseal$
auto unseal with AWS KMS: auto-unseal$
lost unseal keys: operations/keys|sealed-node|lost-root-token
change the number of key shares: operations/keys
rotate the encryption key: operations/keys|transit
upgrade: operations/upgrade$
downgrade to the previous version: operations/upgrade$|debian-package
log in with Okta: single-sign-on|auth-methods/jwt
set up SSO with Keycloak: single-sign-on
map Active Directory groups to policies: auth-methods/ldap
GitHub Actions: github-actions
use secrets in a gitlab pipeline: gitlab-ci
authenticate Jenkins: approle
get a role id and secret id: approle
inject secrets as environment variables: environment-variables
import a .env file: environment-variables|secret-files
run in Docker: recipes/docker
docker compose with persistent storage: recipes/docker
install on Debian: install|single-node|debian-package
install the RPM on RHEL: install|debian-package
run as a systemd service: install|single-node|debian-package
single server setup: single-node
start a dev server: development-mode
lost root token: lost-root-token
create an admin user: create-an-administrator
permission denied: permission-denied
403 when reading a secret: permission-denied
policy to allow read only access to a path: team-access|concepts/policies
wildcards in policies: concepts/policies
give each user their own folder: private-folder
who read this secret: who-read-a-secret
enable audit logging: operations/audit$
send audit logs to syslog: send-audit-logs|audit-receivers
send audit logs to splunk: send-audit-logs
hardware requirements: sizing
leave: leave-holdfast
migrate to openbao: leave-holdfast
who has access to a secret: access-analysis
migrate from OpenBao: migrating-from-vault|reference/migration
move secrets from AWS Secrets Manager: migration-api
issue a TLS certificate: issue-a-tls-certificate
create an intermediate CA: secrets-engines/pki|ca-rotation|issue-a-tls
revoke a certificate: secrets-engines/pki|issue-a-tls
use certbot with ACME: secrets-engines/pki
x509 certificate signed by unknown authority: troubleshooting
renew the server's TLS certificate: single-node|operations/configure|replace-ca
undo a deleted secret: undo-a-change
get a previous version of a secret: undo-a-change|secrets-engines/kv$
permanently delete a secret: secrets-engines/kv$
update one key without overwriting the others: secrets-engines/kv$
difference between kv v1 and v2: secrets-engines/kv$
list all secrets recursively: list-all-secrets
export all secrets to JSON: kv-folders|list-all-secrets
rename a secret: kv-search-and-move
copy secrets to another path: kv-search-and-move
delete a folder: kv-folders
store a binary file: store-a-file
share a password with a colleague: share-a-secret-once
response wrapping: share-a-secret-once|concepts/leases
read a secret with curl: recipes/curl
read secrets from Python: reference/python
does Terraform work: tested-programs|vault-api
Spring Boot: tested-programs
token that never expires: token-expiry
renew a token: token-expiry|concepts/tokens
increase max ttl: secrets-engines/README|token-expiry|concepts/tokens|concepts/leases
revoke a compromised token: leaked-token
batch vs service tokens: concepts/tokens
revoke a lease: concepts/leases
add a user: add-a-user
reset a user's password: add-a-user|userpass
offboard an employee: remove-a-user
user is locked out: userpass|auth-methods/README
enable two-factor authentication: auth-methods/mfa
log in with an IAM role: auth-methods/aws
temporary AWS credentials: secrets-engines/cloud
sign SSH keys: secrets-engines/ssh
encrypt data without storing it: transit
tokenize credit card numbers: transform
add a node to the cluster: operations/members|join-tokens
remove a dead raft peer: operations/members
quorum lost: quorum-recovery
set up disaster recovery: operations/replication|failover
health check for a load balancer: load-balancers|operations/health
prometheus metrics: operations/monitoring
how much memory and CPU do I need: sizing|memory
which ports must be open: operations/network|production
enable the web UI: web-ui
multi-tenancy: namespaces
rate limit clients: quotas
restrict access by IP address: network-rules|policy-conditions
render a config file from a template: reference/agent
notify Slack when a secret changes: notifications
install a custom plugin: operations/plugins|plugin-mounts
production hardening: production-checklist
maximum size of a secret: secrets-engines/kv$
switch between clusters in the CLI: contexts
use an HSM: operations/hsm|auto-unseal$
disk is full: troubleshooting
customize generated database username: secrets-engines/database
test what a token can access: concepts/policies
what is cubbyhole for: concepts/tokens
auto renew nginx certificate: renew-a-certificate
check which policies my token has: concepts/tokens
where is the token stored after login: concepts/tokens
list all active tokens: concepts/tokens
rename a secrets engine mount: secrets-engines/README
no handler for route: troubleshooting
get back a secret I deleted by mistake: undo-a-change

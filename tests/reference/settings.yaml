# The description of each key of node.yaml, for docs/reference/node-yaml.md.
node_id: The node's name, which must be the common name of its certificate. Lower-case letters, digits and inner hyphens; at most 63 characters.
data_dir: The directory for the Raft log and the stored data.
api.bind: The `host:port` on which the node listens for clients.
api.tls.cert_file: The PEM certificate of the client port. `api.tls` may be omitted if no listener needs it.
api.tls.key_file: The PEM private key of the client port.
api.tls.ca_file: The PEM certificate of the CA that issued `api.tls.cert_file`. Defaults to the chain in that file.
api.advertise: The `host:port` that clients are told to use. Defaults to `api.bind`.
api.advertise_tls: With `api.tls_disable`, a proxy at `api.advertise` terminates TLS, so the node advertises `https://` URLs.
api.certificate_bind: A second client port, which is then the only one that requests [client certificates](../auth-methods/cert.md).
api.tls_disable: Serve plain HTTP. Tokens and secrets then cross the network unencrypted.
api.tls_optional: Accept both TLS and plain HTTP. Only development mode sets it; node.yaml cannot.
api.tls_min_version: The lowest TLS version that clients may use.
api.tls_max_version: The highest TLS version that clients may use.
api.tls_cipher_suites: The TLS 1.2 cipher suites, by IANA name. Only ECDHE with AES-GCM or ChaCha20 is available.
api.tls_disable_client_certs: Do not request client certificates.
api.tls_require_and_verify_client_cert: Reject the handshake of a client without a certificate from a CA in `tls_client_ca_file`.
api.tls_client_ca_file: The PEM certificates of the CAs for `tls_require_and_verify_client_cert`.
api.x_forwarded_for_authorized_addrs: The addresses and CIDR networks of the load balancers whose `X-Forwarded-For` header is trusted.
api.x_forwarded_for_hop_skips: How many addresses to skip from the end of `X-Forwarded-For`.
api.x_forwarded_for_reject_not_authorized: Reject a request with `X-Forwarded-For` from any other address. If false, the header is ignored.
api.x_forwarded_for_reject_not_present: Reject a request without `X-Forwarded-For`, or with too few addresses in it.
api.proxy_protocol_behavior: Accept PROXY protocol headers from every address, only from the authorized addresses, or from those while rejecting all other connections.
api.proxy_protocol_authorized_addrs: The addresses and CIDR networks of the load balancers whose PROXY header is trusted.
api.max_request_size: The largest request body. It can only lower the [built-in limit](limits.md), and does not apply to snapshots.
api.max_request_duration: The longest time that a request may take. It can only lower the built-in limit, and does not apply to streams.
api.http_idle_timeout: Close a connection that has had no request for this long. With `0`, idle connections stay open until the connection limit is reached.
api.custom_response_headers: Extra response headers, by status (`default`, `4xx` or `404`) and then by name. Each has a list of values.
api.unauthenticated_metrics_access: Whether `GET /v1/sys/metrics` needs no token on this listener. It then also works while the node is sealed, and is not audited.
api.socket_mode: The octal file mode of a Unix socket, in quotes. Defaults to `600`.
api.socket_user: The owner of a Unix socket, by name or id.
api.socket_group: The group of a Unix socket, by name or id.
api.listeners[].bind: The `host:port` of an additional client listener, or `unix:PATH` for a Unix socket, which serves plain HTTP.
api.listeners[].tls_cert_file: The listener's PEM certificate. Defaults to `api.tls.cert_file`.
api.listeners[].tls_key_file: The listener's PEM private key. Defaults to `api.tls.key_file`.
api.listeners[].tls_disable: Like `api.tls_disable`, for this listener.
api.listeners[].tls_optional: Like `api.tls_optional`, for this listener.
api.listeners[].tls_min_version: Like `api.tls_min_version`, for this listener.
api.listeners[].tls_max_version: Like `api.tls_max_version`, for this listener.
api.listeners[].tls_cipher_suites: Like `api.tls_cipher_suites`, for this listener.
api.listeners[].tls_disable_client_certs: Like `api.tls_disable_client_certs`, for this listener.
api.listeners[].tls_require_and_verify_client_cert: Like `api.tls_require_and_verify_client_cert`, for this listener.
api.listeners[].tls_client_ca_file: Like `api.tls_client_ca_file`, for this listener.
api.listeners[].x_forwarded_for_authorized_addrs: Like `api.x_forwarded_for_authorized_addrs`, for this listener.
api.listeners[].x_forwarded_for_hop_skips: Like `api.x_forwarded_for_hop_skips`, for this listener.
api.listeners[].x_forwarded_for_reject_not_authorized: Like `api.x_forwarded_for_reject_not_authorized`, for this listener.
api.listeners[].x_forwarded_for_reject_not_present: Like `api.x_forwarded_for_reject_not_present`, for this listener.
api.listeners[].proxy_protocol_behavior: Like `api.proxy_protocol_behavior`, for this listener.
api.listeners[].proxy_protocol_authorized_addrs: Like `api.proxy_protocol_authorized_addrs`, for this listener.
api.listeners[].max_request_size: Like `api.max_request_size`, for this listener.
api.listeners[].max_request_duration: Like `api.max_request_duration`, for this listener.
api.listeners[].http_idle_timeout: Like `api.http_idle_timeout`, for this listener.
api.listeners[].custom_response_headers: Like `api.custom_response_headers`, for this listener.
api.listeners[].unauthenticated_metrics_access: Like `api.unauthenticated_metrics_access`, for this listener.
api.listeners[].socket_mode: Like `api.socket_mode`, for this listener.
api.listeners[].socket_user: Like `api.socket_user`, for this listener.
api.listeners[].socket_group: Like `api.socket_group`, for this listener.
cluster.bind: The `host:port` on which the node listens for other nodes.
cluster.secret_file: A file with the [cluster secret](../operations/cluster-secret.md), from which the node issues and renews its own peer certificate. Used if `cluster.tls` is omitted. Defaults to `HOLDFAST_CLUSTER_SECRET_FILE`, or else to a secret that the node generates in `data_dir`.
cluster.retry_join: The cluster addresses (`host:port`) at which a node without a cluster asks to be added. The list may include the node itself, and a name may resolve to several nodes.
cluster.join_ids: Glob patterns of the node IDs that the leader adds on request. Defaults to every ID with a cluster secret, and to none with `cluster.tls`.
cluster.tls.cert_file: The PEM certificate that identifies the node to other nodes. Omit `cluster.tls` to use a cluster secret instead.
cluster.tls.key_file: The PEM private key of that certificate.
cluster.tls.ca_file: The PEM certificate of the CA that issues the nodes' certificates.
cluster.advertise: The `host:port` that other nodes connect to. Defaults to `cluster.bind`.
cluster.initial_members[].node_id: The ID of a founding node. The list is the same on all founding nodes, never changes, and is empty on a node that joins later.
cluster.initial_members[].cluster_address: The `cluster.advertise` address of that founding node.
cluster.initial_members[].api_address: The `api.advertise` address of that founding node.
cluster_name: The name of the cluster.
metrics.bind: The `host:port` of `/metrics` and `/healthz`, served over HTTPS with the client port's certificate.
telemetry.vault_aliases: Whether metrics are repeated under [Vault's names](../operations/monitoring.md#vaults-metric-names).
telemetry.integer_gauges: Whether the JSON format of `sys/metrics` rounds gauges, for collectors that reject a fraction.
telemetry.usage_interval: How often the leader updates the [usage gauges](../operations/monitoring.md#usage-gauges); 0 disables them.
seal.quorum_loss_grace: How long the node may be without quorum contact before it [seals itself](../operations/automatic-sealing.md); 1s to 24h.
seal.on_quorum_return: How the node is unsealed after a quorum loss or a restart. `manual` needs unseal keys, `peers` asks an unsealed node, and `auto` uses a seal provider.
seal.seal_on_quorum_loss: Whether the node seals itself when it loses the quorum.
seal.share_with_peers: Whether the node, when unsealed, sends the root key to members that request it. Defaults to true only if `seal.on_quorum_return` is `peers`.
seal.providers.NAME(transit).token_file: For the [seal provider](../operations/auto-unseal.md) NAME with `type` set to `transit`, a file whose first line is the token.
seal.providers.NAME(transit).token_env: The name of an environment variable that holds the token.
seal.providers.NAME(transit).token: The token itself (insecure).
seal.providers.NAME(transit).renew_token: Whether the node renews the token whenever it unwraps the root key, which every health check does.
seal.providers.NAME(transit).tls_skip_verify: Whether the transit server's certificate is accepted without verification (insecure).
seal.providers.NAME(transit).ca_file: The CA of the transit server. Defaults to the system's CAs.
seal.providers.NAME(transit).address: The address to which the token may be sent, regardless of the provider's replicated parameters.
seal.providers.NAME(awskms).profile: The profile in AWS's shared configuration files. Credentials come from AWS's default chain.
seal.providers.NAME(awskms).access_key: The ID of a static access key to use instead of the default chain.
seal.providers.NAME(awskms).secret_key: The secret of the static access key (insecure).
seal.providers.NAME(awskms).session_token: The session token of a temporary access key.
seal.providers.NAME(awskms).endpoint: The KMS endpoint, regardless of the provider's replicated parameters. Required for plain HTTP to another machine (insecure).
seal.providers.NAME(azurekeyvault).tenant_id: The tenant of the Azure application.
seal.providers.NAME(azurekeyvault).client_id: The ID of the Azure application or, without tenant_id and secret_file, of a user-assigned managed identity. Without it, Azure's default credential chain is used.
seal.providers.NAME(azurekeyvault).secret_file: A file whose first line is the application's client secret.
seal.providers.NAME(azurekeyvault).client_secret: The client secret itself (insecure).
seal.providers.NAME(azurekeyvault).authority: The login authority, if it is not Microsoft's.
seal.providers.NAME(azurekeyvault).ca_file: The CA to trust for Azure. Defaults to the system's CAs in the Linux package, and elsewhere to the public CAs that the library includes.
seal.providers.NAME(gcpckms).credentials_file: A service account key, a workload identity federation configuration, or impersonated or user credentials. Without it, Google's default credential chain is used.
seal.providers.NAME(pkcs11).module: The path of the vendor's PKCS#11 library.
seal.providers.NAME(pkcs11).pin_file: A file whose first line is the PIN. Set either this or `pin_env`.
seal.providers.NAME(pkcs11).pin_env: The name of an environment variable that holds the PIN.
seal.providers.NAME(pkcs11).pin: The PIN itself (insecure).
seal.providers.NAME(age).identity_file: An identity file written by `age-keygen`.
seal.provider_keys: The parameters of seal providers that the leader adds automatically, by provider name. A [change](../operations/auto-unseal.md#change-a-declared-key) applies once every member has it.
seal.provider_check_interval: The time between two health checks of a seal provider; 1s to 1h.
raft.log_tail: Log entries retained for lagging members; 100 to 1,000,000. A member that is further behind receives a snapshot.
raft.election_timeout: How long a connected leader may be silent; 0.3s to 10s. Defaults to 2s, or a third of `seal.quorum_loss_grace` if that is less.
raft.leader_lease: Whether the leader serves reads under a lease instead of contacting a quorum each time. Disable it if a hypervisor pauses machines.
memory_lock: Whether to [lock memory](../operations/memory.md) against swapping. With `on`, the node does not start if it cannot.
cache_size: The memory budget for cached tokens, policies, decisions and secret metadata, such as `512MiB`; at least 8MiB. See [limits](limits.md#caches).
ui: Whether the client listeners serve the web UI at `/ui/`. In a vault.hcl, the default is false.
workers: The number of [worker processes](../operations/sizing.md) that serve clients, at most 64. With 0, one process does everything. Linux only.
disk_reserve: The free disk space below which writes are rejected. `auto`, a size such as `1GiB`, or 0 for no reserve.
snapshots.target: The destination of [scheduled snapshots](../operations/backup.md), a directory or `s3://bucket/prefix`.
snapshots.interval: The time between scheduled snapshots; 10s to 366d. Below an hour, it needs a unit.
snapshots.keep: How many snapshots to retain; 1 to 100,000.
snapshots.keep_for: The age after which snapshots are deleted. It needs a unit, and must be at least `interval`. The newest snapshot is always retained.
snapshots.s3.endpoint: The URL of an S3-compatible store. Defaults to AWS.
snapshots.s3.region: The region of the bucket.
snapshots.s3.path_style: Whether the bucket name is in the URL path instead of the host name.
snapshots.s3.server_side_encryption: How the store encrypts each snapshot. Defaults to the bucket's setting.
snapshots.s3.kms_key_id: The KMS key for `aws:kms` or `aws:kms:dsse`. Defaults to the key that AWS manages.
snapshots.s3.ca_file: The CA of the S3 store. Defaults to the system's CAs in the Linux package, and elsewhere to the public CAs that the library includes.
initialize.pgp_keys: For [self-initialization](../operations/self-initialization.md), one OpenPGP public key for each unseal key; ASCII-armored, base64, `env://NAME` or `file://PATH`.
initialize.requests[].name: A unique name. A completed request is never run again under the same name.
initialize.requests[].path: The API path, without `/v1/`.
initialize.requests[].operation: "`update`, `create`, `patch`, `read`, `list` or `delete`."
initialize.requests[].data: The parameters.
initialize.requests[].token: The token to use instead of the root token.
initialize.requests[].headers: Only `X-Vault-Namespace` is supported.
initialize.requests[].when: Whether to run the request. In a list, all values must be true.
initialize.requests[].allow_failure: Whether initialization continues if the request fails.
initialize.threshold: How many unseal keys unseal a node. 0 selects 3, or all keys if there are fewer.
log.level: The lowest level that is logged to stderr.
log.format: The format of log lines.
chaos.throwaway: Marks a disposable test cluster, whose processes the same user may inspect. It cannot be changed for an existing data directory.
leases.revocations_per_s: The most lease revocations that the leader starts per second; 1 to 100,000.
shutdown_delay: How long a stopping node fails its health checks but keeps serving, so that [load balancers](../operations/load-balancers.md#restart-a-node) can move its clients; 0 to 5m.
max_lease_ttl: The maximum TTL of tokens and leases whose mount sets none; 1m to 87600h. The leader's value applies.
default_lease_ttl: The TTL of tokens and leases whose request, role and mount set none; at most `max_lease_ttl`. 0 means the maximum, but at most `768h` for tokens and in vault.hcl. The leader's value applies.
cloud_identity_namespaces: The namespaces besides the root whose mounts may use [the node's cloud identity](../concepts/namespaces.md#the-nodes-cloud-identity), and binary plugins. Their descendants are not included.
insecure_settings: Whether [insecure settings](../operations/insecure-settings.md) are accepted with a warning (`warn`) or are rejected and not used (`forbid`).
vault_mode: Whether a cluster that this node initializes has [Vault mode](vault-mode.md); it does if the setting is omitted. It does not switch an existing cluster. An explicit `true` also makes the node use [`HTTPS_PROXY`](../operations/configure.md#outbound-proxy).
strict_rules: Whether a cluster that this node initializes keeps the stricter [rules for lists](vault-mode.md); it does if the setting is omitted, unless `vault_mode` is false. It has no effect on an existing cluster.
plugins: Up to 64 [plugins](../operations/plugins.md) to load, each as `module:attribute`.
plugin_directory: The directory of [binary plugins](../operations/plugins.md). Without it, none runs.
plugin_user: The user that runs binary plugins, as a name or `UID:GID`. It must differ from the node's user and group.
plugin_allow_node_user: Run binary plugins as the node's own user, who can read the cluster secret and the seal's credentials. Replaces `plugin_user`.
plugin_allowed_env: The names of the variables that a catalog entry may set.
plugin_allow_args: Whether a catalog entry may have arguments.
plugin_log_output: Copy the output of binary plugins to the node's log. It can contain secrets.
plugin_tmpdir: The directory for the sockets of binary plugins, at most 50 bytes long. The default is the system's temporary directory.
hsm.module: The path of the PKCS#11 library for [HSM keys](../operations/hsm.md).
hsm.pin: The PIN itself (insecure).
hsm.pin_file: A file whose first line is the PIN. Set either this or `hsm.pin_env`.
hsm.pin_env: The name of an environment variable that holds the PIN.
hsm.token: The label of the PKCS#11 token.
azure.secrets: The KV mount that holds the secrets of the [Azure Key Vault API](azure-key-vault.md).
azure.keys: The transit mount that holds Azure keys.
azure.certificates: The PKI mount that holds Azure certificates.
azure.approle: The AppRole mount that verifies Azure client secrets.
azure.jwt: The JWT mount that verifies Azure client assertions.
azure.domain: A DNS domain whose subdomains select namespaces. Other host names select the root namespace.
aws.secrets: The KV mount that holds the secrets of the [AWS Secrets Manager API](aws-secrets-manager.md).
aws.keys: The transit mount whose keys `KmsKeyId` names.
aws.key_aliases: "The transit key of each [KMS alias](aws-secrets-manager.md#encryption-keys), such as `alias/prod/db: prod-db`."
aws.region: The region in ARNs.
aws.account: The account ID in ARNs, as a quoted string of 12 digits.
aws.replicas_only: Whether a secondary serves AWS clients only the secrets that are [replicated to its region](aws-secrets-manager.md#regions).
audit.devices[].type: "The type of a [declared audit device](../operations/audit.md#declare-devices-in-nodeyaml): `file`, `syslog`, `socket` or `http`."
audit.devices[].path: The device's path. Defaults to its type.
audit.devices[].description: A description of the device.
audit.devices[].options: The device's options, as for `holdfast audit enable`.
audit.allowed_destinations: The directories, files, Unix sockets, `host:port` patterns and `stdout` that devices enabled through the API [may use](../operations/audit.md#restrict-destinations). If omitted, all but the node's own files.
audit.allow_api_creation: Whether audit devices can be enabled through the API. Existing devices are not affected.
outbound_proxy.url: The [HTTP proxy](../operations/configure.md#outbound-proxy) for requests to external services, as `http://[USER:PASSWORD@]HOST:PORT`, or as `env://NAME` or `file://PATH`.
outbound_proxy.no_proxy: Domains (with their subdomains), IP addresses and CIDR networks that are contacted directly.

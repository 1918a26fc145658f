"""Classifies the Vault settings that have no equivalent in node.yaml.

A setting is ignored only if that cannot widen access. Each key is a glob for `BLOCK.NAME`, or for a top-level name.
"""

from collections.abc import Mapping
from fnmatch import fnmatchcase

IGNORED: Mapping[str, str] = {
    "service_registration": "nodes do not register or label themselves; any unsealed node serves all requests",
    "plugin plugin_auto_* plugin_download_*": "install plug-ins in plugin_directory, and register them in the catalog",
    "plugin_file_*": "a plug-in's checksum is verified on the copy that is executed",
    "initialize_*": "it applies only together with an initialize block",
    "pid_file": "no PID file is written; let the service manager track the process",
    "log_file log_rotate_*": "the log goes to standard error",
    "log_requests_level": "requests are recorded only by audit devices",
    "license license_path reporting": "Holdfast needs no license",
    "cache_size disable_cache": "node.yaml sets the cache's size in bytes",
    "raw_storage_endpoint introspection_endpoint": "Holdfast has no such endpoint",
    "kms_library": "managed keys use the one token that `hsm` in node.yaml names",
    "cluster_cipher_suites": "nodes use TLS 1.3 with each other",
    "disable_clustering disable_performance_standby": "every node serves reads and forwards writes to the leader",
    "disable_standby_reads": "a standby confirms with the leader that a read is current",
    "disable_sealwrap disable_indexing disable_printable_check disable_sentinel_trace sentinel"
    " detect_deadlocks imprecise_lease_role_tracking experiments enable_* administrative_namespace_path"
    " allow_audit_log_prefixing unsafe_* replication observations": "Holdfast has no such feature",
    "telemetry.*": "metrics are only scraped, at sys/metrics",
    "listener.profiling listener.inflight_requests_logging": "Holdfast has no such endpoint",
    "listener.http_read_* listener.http_write_timeout listener.disable_request_limiter": "built-in limits apply",
    "listener.tls_prefer_server_cipher_suites listener.purpose": "Vault ignores it too",
    "storage.snapshot_* storage.max_*": "Raft uses its built-in limits",
    "storage.autopilot_*": "configure autopilot through sys/storage/raft/autopilot/configuration",
    "retry_join.leader_c* retry_join.auto_join_*": "nodes authenticate each other on the cluster port",
    "seal.priority": "seals are tried in the order of the file",
    "seal.hmac_*": "the key encrypts and authenticates with AES-GCM",
    "seal.generate_key": "the key must exist",
    "*.disable_mlock *.disable_cache *.disable_clustering": "it has no effect in this block, as in Vault",
}
"""The harmless settings, and why each has no effect. Globs are separated by spaces."""

_NOT_ENFORCED = "Holdfast cannot enforce this restriction; remove it if you can do without it"

REJECTED: Mapping[str, str] = {
    "user_lockout": "set user_lockout_config on each auth method with `holdfast auth tune`, and remove the block",
    "entropy": "random bytes come only from the operating system; remove the block",
    "listener.chroot_namespace": "a listener cannot be confined to a namespace; use policies or network rules",
    "listener.x_forwarded_for_client_cert_*": "client certificates are taken only from the TLS handshake",
    "listener.redact_addresses listener.redact_cluster_name listener.redact_version": _NOT_ENFORCED,
    "listener.tls_acme_*": "obtain the certificate with an ACME client, and set tls_cert_file and tls_key_file",
    "storage.retry_join_as_non_voter": "a node that joins by itself becomes a voter; add it with `operator raft join`",
    "seal.slot": "identify the token by token_label",
    "seal.tls_client_* seal.tls_server_name seal.tls_ca_path": "the transit seal supports only tls_ca_cert",
    "seal.role_arn seal.web_identity_* seal.shared_creds_*": "use AWS's environment variables or a profile",
    "seal.environment seal.resource": "write the vault's full URL as vault_name",
}
"""The settings that restrict access or select a key or an identity, and what to do instead."""

UNKNOWN = "unknown setting; check its spelling and its block"

_RESTRICTIVE_PREFIXES = ("disable_", "require_", "redact_", "max_", "deny_", "tls_require")


def is_known(setting: str) -> bool:
    """Return whether an unsupported setting is in one of the tables."""
    return any(fnmatchcase(setting, glob) for globs in (*REJECTED, *IGNORED) for glob in globs.split())


def classify(setting: str) -> tuple[bool, str]:
    """Return whether an unsupported setting must be rejected, and the explanation."""
    for rejected, table in ((True, REJECTED), (False, IGNORED)):
        for globs, explanation in table.items():
            if any(fnmatchcase(setting, glob) for glob in globs.split()):
                return rejected, explanation
    if setting.rpartition(".")[2].startswith(_RESTRICTIVE_PREFIXES):
        return True, _NOT_ENFORCED
    return False, UNKNOWN

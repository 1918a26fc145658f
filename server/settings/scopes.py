"""Declares whether each setting of node.yaml belongs to one node or to the whole cluster."""

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cache
from typing import Any, NamedTuple

import msgspec

from holdfast.server.config import NodeConfig, election_timeout_s
from holdfast.server.settings import forms


@dataclass(frozen=True, kw_only=True)
class ClusterSetting:
    """How a setting that must be equal on all members is compared and copied."""

    compared: Callable[[Any], object] = forms.unchanged
    """Returns the form that is digested: equal for equivalent spellings, and without credentials."""
    effective: Callable[[NodeConfig], object] | None = None
    """Replaces `compared` if the default depends on other settings."""
    copied: Callable[[Any], object] = forms.unchanged
    """Returns what a joining node gets, without credentials; None for nothing."""
    needs: Callable[[Any], str] = lambda _value: ""
    """Returns what the operator must supply on a joining node."""
    across_clusters: bool = False
    """Whether the activation of a secondary compares it too."""


def _manual(what: str, compared: Callable[[Any], object] = forms.unchanged) -> ClusterSetting:
    return ClusterSetting(compared=compared, copied=lambda _value: None, needs=lambda _value: f"not copied; add {what}")


def _local_name(what: str) -> ClusterSetting:
    return ClusterSetting(compared=bool, needs=lambda value: f"provide {what} {value}")


_PLAIN = ClusterSetting()
_INITIAL_MODE = ClusterSetting(compared=bool)
"""Once a cluster is initialized, only `true` has an effect, and a member of 0.9.0 reports an omitted one as false."""
_SET = ClusterSetting(compared=forms.as_set)
_DURATION = ClusterSetting(compared=forms.as_seconds)
_ALL_CLUSTERS = ClusterSetting(across_clusters=True)
_TTL = ClusterSetting(compared=forms.as_seconds, across_clusters=True)

NODE_SETTINGS = frozenset(
    {
        "node_id",
        "data_dir",
        "api.bind",
        "api.advertise",
        "api.advertise_tls",
        "api.certificate_bind",
        "api.listeners",
        "api.socket_group",
        "api.socket_mode",
        "api.socket_user",
        "api.tls",
        "api.tls_client_ca_file",
        "api.tls_disable",
        "api.tls_optional",
        "cluster.bind",
        "cluster.advertise",
        "cluster.initial_members",
        "cluster.retry_join",
        "cluster.secret_file",
        "cluster.tls",
        "initialize.pgp_keys",
        "initialize.requests",
        "initialize.threshold",
        "metrics.bind",
        "telemetry.integer_gauges",
        "seal.provider_check_interval",
        "seal.provider_keys",
        "raft.log_tail",
        "memory_lock",
        "cache_size",
        "workers",
        "shutdown_delay",
        "disk_reserve",
        "log.format",
        "log.level",
        "chaos.throwaway",
        "outbound_proxy.no_proxy",
        "plugin_log_output",
        "plugin_tmpdir",
        "hsm.module",
        "hsm.pin",
        "hsm.pin_env",
        "hsm.pin_file",
    }
)

CLUSTER_SETTINGS: Mapping[str, ClusterSetting] = {
    "cluster_name": _PLAIN,
    "api.tls_min_version": _PLAIN,
    "api.tls_max_version": _PLAIN,
    "api.tls_cipher_suites": _SET,
    "api.tls_disable_client_certs": _PLAIN,
    "api.tls_require_and_verify_client_cert": ClusterSetting(needs=lambda _value: "add api.tls_client_ca_file"),
    "api.x_forwarded_for_authorized_addrs": _SET,
    "api.x_forwarded_for_hop_skips": _PLAIN,
    "api.x_forwarded_for_reject_not_authorized": _PLAIN,
    "api.x_forwarded_for_reject_not_present": _PLAIN,
    "api.proxy_protocol_behavior": _PLAIN,
    "api.proxy_protocol_authorized_addrs": _SET,
    "api.max_request_size": ClusterSetting(compared=forms.as_bytes),
    "api.max_request_duration": _DURATION,
    "api.http_idle_timeout": replace(_DURATION, copied=lambda timeout: timeout or 0),
    "api.custom_response_headers": _PLAIN,
    "api.unauthenticated_metrics_access": _PLAIN,
    "cluster.join_ids": ClusterSetting(compared=lambda ids: forms.as_set(ids or ()), copied=lambda ids: ids or None),
    "ui": _PLAIN,
    "telemetry.vault_aliases": _PLAIN,
    "telemetry.usage_interval": _DURATION,
    "seal.quorum_loss_grace": _DURATION,
    "seal.on_quorum_return": ClusterSetting(
        copied=lambda mode: None if mode == "auto" else mode,
        needs=lambda mode: "not copied; set it to auto together with seal.providers" if mode == "auto" else "",
    ),
    "seal.seal_on_quorum_loss": _PLAIN,
    "seal.share_with_peers": ClusterSetting(effective=lambda config: config.seal.shares_with_peers),
    "seal.providers": _manual("this node's credentials for each auto-unseal provider", compared=sorted),
    "raft.election_timeout": ClusterSetting(effective=lambda config: float(election_timeout_s(config))),
    "raft.leader_lease": _PLAIN,
    "snapshots.target": ClusterSetting(
        compared=lambda target: forms.without_userinfo(target).rstrip("/"),
        copied=forms.without_userinfo,
        needs=forms.describe_target_needs,
    ),
    "snapshots.interval": _DURATION,
    "snapshots.keep": _PLAIN,
    "snapshots.keep_for": _DURATION,
    "snapshots.s3.endpoint": ClusterSetting(compared=forms.origin_of, copied=forms.without_userinfo),
    "snapshots.s3.region": _PLAIN,
    "snapshots.s3.path_style": _PLAIN,
    "snapshots.s3.ca_file": _local_name("the file"),
    "snapshots.s3.server_side_encryption": _PLAIN,
    "snapshots.s3.kms_key_id": _PLAIN,
    "audit.devices": ClusterSetting(
        compared=forms.summarize_devices, copied=forms.copy_devices, needs=forms.describe_device_needs
    ),
    "audit.allowed_destinations": _SET,
    "audit.allow_api_creation": _PLAIN,
    "leases.revocations_per_s": _PLAIN,
    "max_lease_ttl": _TTL,
    "default_lease_ttl": _TTL,
    "insecure_settings": _ALL_CLUSTERS,
    "cloud_identity_namespaces": replace(_SET, across_clusters=True),
    "vault_mode": _INITIAL_MODE,
    "strict_rules": _INITIAL_MODE,
    "outbound_proxy.url": _manual("the outbound_proxy section", compared=bool),
    "plugins": ClusterSetting(
        compared=forms.as_set, needs=lambda names: f"install {', '.join(names)}", across_clusters=True
    ),
    "plugin_directory": replace(_local_name("the plugins' files in"), across_clusters=True),
    "plugin_user": _local_name("the user"),
    "plugin_allow_node_user": _PLAIN,
    "plugin_allowed_env": replace(_SET, across_clusters=True),
    "plugin_allow_args": _ALL_CLUSTERS,
    "hsm.token": _manual("the hsm section, with this node's module and PIN"),
    "azure.secrets": _ALL_CLUSTERS,
    "azure.keys": _ALL_CLUSTERS,
    "azure.certificates": _ALL_CLUSTERS,
    "azure.approle": _ALL_CLUSTERS,
    "azure.jwt": _ALL_CLUSTERS,
    "azure.domain": _PLAIN,
    "aws.secrets": _ALL_CLUSTERS,
    "aws.keys": _ALL_CLUSTERS,
    "aws.region": _PLAIN,
    "aws.account": _ALL_CLUSTERS,
    "aws.replicas_only": _PLAIN,
    "aws.key_aliases": _ALL_CLUSTERS,
}

REPLICATED_AUDIT = "replication.audit"
"""The name of the difference between an audited primary and a secondary without an audit device."""

_SECTION_KEYS = ("snapshots.target", "outbound_proxy.url", "hsm.token")
"""The required key of each optional section. It alone differs if one member lacks the section."""


class Value(NamedTuple):
    """A node's value of a cluster setting."""

    key: str
    value: Any
    is_default: bool


_list_fields = cache(msgspec.structs.fields)  # msgspec evaluates every annotation in each call


def read_values(section: msgspec.Struct, prefix: str = "") -> Iterator[Value]:
    """Yield the cluster settings of a configuration, except those of its absent sections."""
    for field in _list_fields(type(section)):
        key = prefix + field.name
        value = getattr(section, field.name)
        if key in CLUSTER_SETTINGS:
            default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
            yield Value(key, value, is_default=value == default)
        elif isinstance(value, msgspec.Struct):
            yield from read_values(value, f"{key}.")


def compute_digests(config: NodeConfig) -> dict[str, bytes]:
    """Return a digest of each cluster setting. No credential enters one, so none can be guessed from it."""
    digests = dict.fromkeys(_SECTION_KEYS, b"")
    for key, value, _ in read_values(config):
        setting = CLUSTER_SETTINGS[key]
        form = setting.compared(value) if setting.effective is None else setting.effective(config)
        digests[key] = hashlib.sha256(json.dumps(form, sort_keys=True).encode()).digest()[:8]
    return digests


def find_differing(ours: Mapping[str, bytes], theirs: Mapping[str, bytes]) -> list[str]:
    """Return the keys whose digests differ. A key that only one side's release knows is not a difference."""
    return sorted(key for key in ours.keys() & theirs.keys() if ours[key] != theirs[key])

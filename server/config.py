"""The schema of node.yaml.

`config_file.py` parses and validates the file. `configuration/preflight.py` checks the files and addresses in it.
"""

import ipaddress
import os
import re
from typing import TYPE_CHECKING, Annotated, Literal, NamedTuple

import msgspec

from holdfast.cluster.hsm.messages import HsmSettings
from holdfast.cluster.raft.autopilot import AutopilotConfig
from holdfast.cluster.raft.timing import Limits, Timing
from holdfast.cluster.seal.providers.credentials import Credentials
from holdfast.common.durations import seconds, whole_seconds
from holdfast.common.proxy import Proxy, from_environment
from holdfast.common.references import resolve
from holdfast.core.plugin.helpers.sizes import size
from holdfast.gateways.aws.names import AwsConfig
from holdfast.gateways.azure.config import AzureConfig
from holdfast.gateways.http.settings import ListenerSettings
from holdfast.server.initialization.settings import InitializeSettings
from holdfast.server.snapshots.snapshot_config import SnapshotSettings

if TYPE_CHECKING:
    from holdfast.core.assembly import Settings

# A throw-away cluster belongs to the chaos harness or to a drill. Only there may the node's user inspect its process
# (`process/setup.py`). node.yaml and the data folder (`process/identity.py`) must agree, so a configuration change
# cannot turn a production data folder into a throw-away one, or the reverse.


class ChaosSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The `chaos` section of node.yaml.

    throwaway: whether this node belongs to a disposable test cluster.
    """

    throwaway: bool = False


NODE_ID_PATTERN = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
"""A node id is used in certificates as the common name (at most 64 characters) and as a DNS name."""

NODE_ID_RULE = "lower-case letters, digits and inner hyphens, at most 63 characters"

LogLevel = Literal["debug", "info", "warning", "error"]
LogFormat = Literal["json", "console"]

LOG_ALIASES = {"trace": "debug", "notice": "info", "warn": "warning", "err": "error", "standard": "console"}
"""Holdfast's equivalent of each of Vault's other log levels and formats."""


_HOST_NAME = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9._-]{0,252})?")


class ConfigError(Exception):
    """The configuration is invalid. The message names the file and the field."""


class Address(NamedTuple):
    """A host and a port. An IPv6 host is stored without brackets."""

    host: str
    port: int

    @property
    def unspecified(self) -> bool:
        """Whether this is a wildcard address such as 0.0.0.0, which clients cannot connect to."""
        try:
            return ipaddress.ip_address(self.host).is_unspecified
        except ValueError:
            return False


class TlsFiles(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The PEM files of one TLS identity. Relative paths are resolved against the folder of node.yaml."""

    cert_file: str
    key_file: str
    ca_file: str = ""


NO_TLS_FILES = TlsFiles(cert_file="", key_file="")


class ListenerConfig(ListenerSettings, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """An additional client listener. Its certificate and key default to those in `api.tls`."""

    tls_cert_file: str = ""
    tls_key_file: str = ""


class ApiConfig(ListenerSettings, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The main client listener, which is always TCP, and any additional ones.

    tls: the default certificate of the listeners and the metrics port. If no listener needs it, it may be omitted, and
        `load` sets it to the peer certificate. Without `ca_file`, the certificate's own chain is the trust anchor.
    advertise: the address that clients connect to; defaults to `bind`.
    advertise_tls: whether a proxy at `advertise` terminates TLS for a listener with `tls_disable`.
    certificate_bind: a second port with the same settings. If set, the main port requests no client certificates.
    """

    tls: TlsFiles = NO_TLS_FILES
    advertise: str = ""
    advertise_tls: bool = False
    certificate_bind: str = ""
    listeners: tuple[ListenerConfig, ...] = ()

    @property
    def scheme(self) -> str:
        """The scheme of the advertised address."""
        return "http" if self.tls_disable and not self.advertise_tls else "https"

    @property
    def url(self) -> str:
        """The advertised address as a URL."""
        return f"{self.scheme}://{self.advertise}"


class InitialMember(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A founding member of the cluster. Addresses are host:port."""

    node_id: str
    cluster_address: str
    api_address: str


GENERATED_SECRET = "cluster-secret"  # noqa: S105
"""The file in the data folder that holds the cluster secret if `cluster.secret_file` is not set."""


class ClusterConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The peer listener, and how the node authenticates to other nodes and finds them.

    tls: the peer certificate. If omitted, `load` sets it to the files that the node writes (`certificates/peer.py`).
    secret_file: the cluster secret. After `load`, it is set exactly if the node issues its own certificate.
    initial_members: the founding members; identical on all of them.
    retry_join: the cluster addresses at which a node without a cluster asks to be added (`join/automatic.py`).
    join_ids: glob patterns of the node ids that this node, as the leader, adds on request. Set by `load`.
    """

    bind: str
    tls: TlsFiles = NO_TLS_FILES
    secret_file: str = ""
    retry_join: tuple[str, ...] = ()
    join_ids: tuple[str, ...] | None = None
    advertise: str = ""
    initial_members: tuple[InitialMember, ...] = ()


class MetricsConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The HTTPS listener for /metrics and /healthz. It uses the API listener's certificate."""

    bind: str


class TelemetryConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Optional metrics.

    vault_aliases: also report metrics under Vault's names.
    integer_gauges: round the gauges in JSON, for collectors that cannot decode a fraction.
    usage_interval: how often the leader counts tokens, secrets and other objects; 0 for never.
    """

    vault_aliases: bool = True
    integer_gauges: bool = False
    usage_interval: str | int | float = "10m"

    @property
    def usage_interval_s(self) -> float:
        """`usage_interval` in seconds. Raises ValueError if it is not a duration."""
        return seconds(self.usage_interval)


class LogConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The level and format of the log on stderr."""

    level: LogLevel = "info"
    format: LogFormat = "json"


GRACE_S_MIN, GRACE_S_MAX = 1.0, 86400.0
"""The bounds of `seal.quorum_loss_grace`, in seconds. It must outlast a leader election, or nodes would seal."""

CHECK_INTERVAL_S_MIN, CHECK_INTERVAL_S_MAX = 1.0, 3600.0
"""The bounds of `seal.provider_check_interval`."""


SELF_SEALING_NOTICE = (
    "unlike in Vault, a node seals itself when it loses contact with a quorum for longer than quorum_loss_grace, and"
    " without auto-unseal, a network outage then needs the key holders: set up auto-unseal, or set seal_on_quorum_loss"
    " to false. See docs/operations/automatic-sealing.md"
)


class SealSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Settings for sealing on quorum loss and for unsealing afterwards.

    quorum_loss_grace: how long the node stays unsealed without a quorum (see `durations` for the syntax).
    on_quorum_return: how a sealed or restarted node is unsealed: with key shares (manual), by an unsealed member
        (peers), or by an auto-unseal provider (auto, which falls back to members if share_with_peers is set).
    share_with_peers: whether this node sends the root key to members that request it. None means true only with
        `peers`.
    providers: this node's credentials for each auto-unseal provider, by name.
    provider_keys: the parameters of providers that the leader adds to the cluster automatically, by the same names.
    provider_check_interval: the time between health checks of a provider.
    """

    quorum_loss_grace: str | int | float = "15s"
    on_quorum_return: Literal["auto", "peers", "manual"] = "manual"
    seal_on_quorum_loss: bool = True
    share_with_peers: bool | None = None
    providers: dict[str, Credentials] = {}  # msgspec copies it
    provider_keys: dict[str, dict[str, str]] = {}
    provider_check_interval: str | int | float = "60s"

    @property
    def grace_s(self) -> float:
        """`quorum_loss_grace` in seconds. Raises ValueError if it is not a duration."""
        return seconds(self.quorum_loss_grace)

    @property
    def is_declared(self) -> bool:
        """Whether these settings alone set up auto-unseal, as Vault's `seal` block does."""
        return self.on_quorum_return == "auto" and bool(self.provider_keys)

    @property
    def needs_key_holders_after_outage(self) -> bool:
        """Whether a cluster whose nodes have all lost their quorum stays sealed."""
        return self.seal_on_quorum_loss and self.on_quorum_return != "auto"

    @property
    def shares_with_peers(self) -> bool:
        """Whether the node sends the root key to members that request it."""
        return self.on_quorum_return == "peers" if self.share_with_peers is None else self.share_with_peers

    @property
    def unseals_from_peers(self) -> bool:
        """Whether the node requests the root key from other members to unseal itself."""
        return self.on_quorum_return == "peers" or (self.on_quorum_return == "auto" and self.shares_with_peers)

    @property
    def check_interval_s(self) -> float:
        """`provider_check_interval` in seconds. Raises ValueError if it is not a duration."""
        return seconds(self.provider_check_interval)


LOG_TAIL_MIN, LOG_TAIL_MAX = 100, 1_000_000
"""The bounds of `raft.log_tail`. A starting node reads the whole log."""


ELECTION_TIMEOUT_S_MIN, ELECTION_TIMEOUT_S_DEFAULT, ELECTION_TIMEOUT_S_MAX = Timing.election_min_s, 2.0, 10.0
"""The bounds and the default of `raft.election_timeout`."""

GRACE_ELECTION_TIMEOUTS = 3
"""`seal.quorum_loss_grace` lasts at least this many election timeouts, so that a failover seals no follower."""


class RaftSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Raft settings: log retention, leader leases and the election timeout.

    log_tail: the number of entries retained for lagging members. A member that is further behind receives a snapshot.
    leader_lease: whether the leader serves reads under a lease. If false, it confirms each read with a quorum.
    election_timeout: how long a connected leader may be silent before an election; see `election_timeout_s`.
    """

    log_tail: int = 5000
    election_timeout: str | int | float | None = None
    leader_lease: bool = True

    @property
    def limits(self) -> Limits:
        """The limits of the consensus module."""
        return Limits(log_tail=self.log_tail, trim_step=min(Limits.trim_step, self.log_tail))


class LeaseSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Lease settings. revocations_per_s: the maximum number of revocations that the leader starts per second."""

    revocations_per_s: Annotated[int, msgspec.Meta(ge=1, le=100_000)] = 250


class ProxySettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The HTTP proxy for requests to external services. Peers, metadata services and ACME validation never use it.

    url: the proxy, as http://[USER:PASSWORD@]HOST:PORT, or an `env://` or `file://` reference to that.
    no_proxy: domains (with their subdomains), IP addresses and CIDR networks that are contacted directly.
    """

    url: str
    no_proxy: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return "<ProxySettings>"  # the URL may contain a password


class AuditDeviceSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A declared audit device, with the parameters of `sys/audit`. path: defaults to the type."""

    type: str
    path: str = ""
    description: str = ""
    options: dict[str, str | int | bool] = {}


class AuditSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """This node's audit devices, and its restrictions on those that are enabled through the API.

    allowed_destinations: see `audit_devices/common/destinations.py`. None allows all but the node's own files.
    """

    devices: tuple[AuditDeviceSettings, ...] = ()
    allowed_destinations: tuple[str, ...] | None = None
    allow_api_creation: bool = True


WORKERS_MAX = 64


class NodeConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The contents of node.yaml. After `load`, paths are absolute and `advertise` is set."""

    node_id: str
    data_dir: str
    api: ApiConfig
    cluster: ClusterConfig
    cluster_name: str = "holdfast"
    ui: bool = True
    metrics: MetricsConfig | None = None
    telemetry: TelemetryConfig = TelemetryConfig()
    seal: SealSettings = SealSettings()
    raft: RaftSettings = RaftSettings()
    memory_lock: Literal["auto", "on", "off"] = "auto"  # see server/process/memory.py
    cache_size: str | int = "128MiB"  # the memory budget of the request caches; see storage/cache.py
    workers: Annotated[int, msgspec.Meta(ge=0, le=WORKERS_MAX)] = 0  # see server/workers/DESIGN.md
    shutdown_delay: str | int | float = 0  # see `Node.stop`
    disk_reserve: str | int = "auto"  # a size, or auto; see server/process/disk.py
    snapshots: SnapshotSettings | None = None
    initialize: InitializeSettings | None = None
    log: LogConfig = LogConfig()
    audit: AuditSettings = AuditSettings()
    chaos: ChaosSettings = ChaosSettings()
    leases: LeaseSettings = LeaseSettings()
    max_lease_ttl: str | int | float = "768h"  # the default for mounts; the leader's value applies
    default_lease_ttl: str | int | float = 0  # 0: the maximum
    insecure_settings: Literal["warn", "forbid"] = "warn"  # see common/insecure.py
    cloud_identity_namespaces: tuple[str, ...] = ()  # see core/namespaces/cloud_identity.py
    vault_mode: bool | None = None  # this and the next: for a new cluster; see `initial_mode` and `outbound_proxy`
    strict_rules: bool | None = None
    outbound_proxy: ProxySettings | None = None
    plugins: tuple[str, ...] = ()  # see server/plugins.py
    plugin_directory: str = ""  # this and the next six: see server/configuration/binary_plugins.py
    plugin_user: str = ""
    plugin_allow_node_user: bool = False
    plugin_allowed_env: tuple[str, ...] = ()
    plugin_allow_args: bool = False
    plugin_log_output: bool = False
    plugin_tmpdir: str = ""
    hsm: HsmSettings | None = None  # the HSM for non-exportable keys; see cluster/hsm/
    azure: AzureConfig = AzureConfig()
    aws: AwsConfig = AwsConfig()


def initial_mode(config: NodeConfig) -> tuple[bool, bool]:
    """Return whether a new cluster has Vault mode and `strict_rules`.

    Both are on by default. Without the mode, `strict_rules` has no effect, so it is then on only if the file says so.
    """
    vault_mode = config.vault_mode is not False
    return vault_mode, vault_mode if config.strict_rules is None else config.strict_rules


def outbound_proxy(config: NodeConfig) -> Proxy | None:
    """Return the configured proxy, if any. Raises ValueError if the setting is invalid.

    The proxy variables apply only if the file itself has `vault_mode: true`, because they are often meant for other
    programs. The stored setting cannot decide, because auto-unseal needs the proxy before it can be read.
    """
    if (settings := config.outbound_proxy) is not None:
        return Proxy(resolve(settings.url), settings.no_proxy)
    try:
        return from_environment(os.environ) if config.vault_mode else None
    except ValueError as error:
        raise ValueError(f"HTTPS_PROXY or HTTP_PROXY: the {error}") from None


def list_tls_files(config: NodeConfig) -> list[str]:
    """Return the certificates, keys and CA files of all ports."""
    names = []
    for tls in (config.cluster.tls, config.api.tls):
        names += [tls.cert_file, tls.key_file, tls.ca_file]
    for listener in client_listeners(config).values():
        names += [listener.tls_cert_file, listener.tls_key_file, listener.tls_client_ca_file]
    return list(dict.fromkeys(filter(None, names)))


def client_listeners(config: NodeConfig) -> dict[str, ListenerConfig]:
    """Return every client listener, with its certificate files filled in, by the field name of its address."""
    api, replace = config.api, msgspec.structs.replace
    main = ListenerConfig(**{field: getattr(api, field) for field in ListenerSettings.__struct_fields__})
    listeners = {"api.bind": main}
    if api.certificate_bind:
        listeners["api.bind"] = replace(main, tls_disable_client_certs=not main.tls_require_and_verify_client_cert)
        listeners["api.certificate_bind"] = replace(
            main, bind=api.certificate_bind, tls_disable=False, tls_disable_client_certs=False
        )
    listeners |= {f"api.listeners[{index}].bind": listener for index, listener in enumerate(api.listeners)}
    return {
        field: listener
        if listener.tls_cert_file
        else replace(listener, tls_cert_file=api.tls.cert_file, tls_key_file=api.tls.key_file)
        for field, listener in listeners.items()
    }


def issues_own_certificate(config: NodeConfig, tls: TlsFiles) -> bool:
    """Return whether these files hold the automatic peer certificate, which exists only once the node has started."""
    return bool(config.cluster.secret_file) and tls == config.cluster.tls


def binds(config: NodeConfig) -> dict[str, str]:
    """Return the node's TCP listen addresses by field name."""
    addresses = {"api.bind": config.api.bind, "cluster.bind": config.cluster.bind}
    if config.api.certificate_bind:
        addresses["api.certificate_bind"] = config.api.certificate_bind
    for index, listener in enumerate(config.api.listeners):
        if listener.socket_path is None:
            addresses[f"api.listeners[{index}].bind"] = listener.bind
    if config.metrics is not None:
        addresses["metrics.bind"] = config.metrics.bind
    return addresses


LONGEST_TTL_S_MIN, LONGEST_TTL_S_MAX = 60, 10 * 365 * 86_400
"""The bounds of `max_lease_ttl`."""


def longest_ttl_s(config: NodeConfig) -> int:
    """Return `max_lease_ttl` in seconds. Raises ValueError if it is not a duration."""
    return int(seconds(config.max_lease_ttl))


SHUTDOWN_DELAY_S_MAX = 300


def shutdown_delay_s(config: NodeConfig) -> float:
    """Return `shutdown_delay` in seconds. Raises ValueError if it is not a duration."""
    return seconds(config.shutdown_delay)


def default_ttl_s(config: NodeConfig) -> int:
    """Return `default_lease_ttl` in seconds, or 0 if it is not set. Raises ValueError if it is not a duration."""
    return whole_seconds(seconds(config.default_lease_ttl))


def election_timeout_limit_s(seal: SealSettings) -> float:
    """Return the longest election timeout that `seal.quorum_loss_grace` allows. Raises ValueError if
    that is invalid.
    """
    return seal.grace_s / GRACE_ELECTION_TIMEOUTS if seal.seal_on_quorum_loss else ELECTION_TIMEOUT_S_MAX


def election_timeout_s(config: NodeConfig) -> float:
    """Return `raft.election_timeout` in seconds. Raises ValueError if it is invalid.

    A short `seal.quorum_loss_grace` lowers the default.
    """
    if config.raft.election_timeout is None:
        return min(ELECTION_TIMEOUT_S_DEFAULT, election_timeout_limit_s(config.seal))
    return seconds(config.raft.election_timeout)


def raft_timing(config: NodeConfig) -> Timing:
    """Return the timing of the consensus module."""
    timing = Timing(
        server_stabilization_s=AutopilotConfig().server_stabilization_time_s, leader_lease=config.raft.leader_lease
    )
    return timing.with_election_timeout(election_timeout_s(config))


CACHE_BYTES_MIN = 8 * 2**20
"""The minimum of `cache_size`."""


def cache_bytes(config: NodeConfig) -> int:
    """Return `cache_size` in bytes. Raises ValueError if it is invalid."""
    budget_bytes = size(str(config.cache_size))
    if budget_bytes < CACHE_BYTES_MIN:
        raise ValueError("must be at least 8MiB")
    return budget_bytes


def core_settings(config: NodeConfig) -> Settings:
    """Return the settings of the request path, which the main process and the workers must share."""
    from holdfast.core.assembly import Settings

    return Settings(
        longest_ttl_s=longest_ttl_s(config),
        default_ttl_s=default_ttl_s(config),
        cache_bytes=cache_bytes(config),
        api_url=config.api.url,
    )


def disk_reserve_bytes(config: NodeConfig) -> int | None:
    """Return `disk_reserve` in bytes, or None for auto. Raises ValueError if it is invalid."""
    return None if config.disk_reserve == "auto" else size(str(config.disk_reserve))


def format_address(address: Address) -> str:
    """Return host:port, or [IPv6]:port."""
    return f"[{address.host}]:{address.port}" if ":" in address.host else f"{address.host}:{address.port}"


def parse_address(text: str) -> Address:
    """Parse host:port or [IPv6]:port; the port is 1 to 65535. Raises ValueError saying what is wrong."""
    if "://" in text:
        raise ValueError(f"'{text}' is a URL; write host:port")
    host, separator, port_text = text.rpartition(":")
    if not separator:
        raise ValueError(f"'{text}' has no port; write host:port")
    if not re.fullmatch(r"[0-9]{1,5}", port_text) or not 1 <= int(port_text) <= 65535:
        raise ValueError(f"'{port_text}' is not a port from 1 to 65535")
    if host.startswith("[") and host.endswith("]"):
        try:
            return Address(str(ipaddress.IPv6Address(host[1:-1])), int(port_text))
        except ValueError as error:
            raise ValueError(f"'{host}' is not an IPv6 address") from error
    if ":" in host:
        raise ValueError(f"'{text}' is ambiguous; write an IPv6 address in brackets, [::1]:8200")
    if re.fullmatch(r"[0-9.]+", host):
        try:
            ipaddress.IPv4Address(host)
        except ValueError as error:
            raise ValueError(f"'{host}' is not an IPv4 address") from error
    elif not _HOST_NAME.fullmatch(host):
        raise ValueError(f"'{host}' is not a host name or an IP address")
    return Address(host, int(port_text))

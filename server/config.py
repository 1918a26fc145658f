"""The configuration of a node: the form of node.yaml, and nothing but its form.

Reading is strict, because a misspelt field that is silently ignored is a setting that silently is not in force:
unknown fields and duplicate keys are refused, and every error names the file and the path of the field. Whether the
files and addresses named here are usable is checked in `preflight.py`.
"""

from __future__ import annotations

import ipaddress
import re
from typing import Annotated, Literal, NamedTuple

import msgspec

from holdfast.cluster.hsm.orders import HsmSettings
from holdfast.cluster.raft.autopilot import AutopilotConfig
from holdfast.cluster.raft.timing import Limits, Timing
from holdfast.cluster.seal.providers.credentials import Credentials
from holdfast.common.durations import seconds
from holdfast.common.proxy import Proxy
from holdfast.core.plugin.helpers.sizes import size
from holdfast.gateways.aws.names import AwsPlaces
from holdfast.gateways.azure.places import AzurePlaces
from holdfast.server.snapshots.snapshot_config import SnapshotSettings

# Whether a node belongs to a throw-away cluster: one of the chaos harness, or a drill's copy of a real one.
#
# Only there may the user who runs a node look into its process (`process.py`). It takes two to say so: node.yaml, and
# the data folder, which keeps what it was made as (`identity.py`). A folder that holds a real cluster's data never
# becomes throw-away by a changed configuration, nor the other way round.


class ChaosSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The section `chaos` of node.yaml.

    throwaway: this node belongs to a cluster that keeps nothing of worth and is thrown away."""

    throwaway: bool = False


NODE_ID_PATTERN = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
"""A node id stands in certificates as a common name (at most 64 characters) and a DNS name."""

NODE_ID_RULE = "lower-case letters, digits and inner hyphens, at most 63 characters"

LogLevel = Literal["debug", "info", "warning", "error"]
LogFormat = Literal["json", "console"]


_HOST_NAME = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9._-]{0,252})?")


class ConfigError(Exception):
    """The configuration cannot be used. The message names the file and the field; correct it and start again."""


class Address(NamedTuple):
    """A host and a port. The host of an IPv6 address is without its brackets."""

    host: str
    port: int

    @property
    def unspecified(self) -> bool:
        """Whether this is an address to listen on everywhere, which nobody can dial."""
        try:
            return ipaddress.ip_address(self.host).is_unspecified
        except ValueError:
            return False


class TlsFiles(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """PEM files of one TLS identity. Relative paths start at the folder of node.yaml."""

    cert_file: str
    key_file: str
    ca_file: str


class ApiConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The client port. `advertise` is what clients are asked to dial; empty means `bind`. `certificate_bind`: a second
    port, which then is the only one that asks clients for certificates."""

    bind: str
    tls: TlsFiles
    advertise: str = ""
    certificate_bind: str = ""


class InitialMember(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One of the nodes that found the cluster. Addresses are host:port."""

    node_id: str
    cluster_address: str
    api_address: str


class ClusterConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The peer-to-peer port. `initial_members`: the same on every founding node, and empty on one that joins later."""

    bind: str
    tls: TlsFiles
    advertise: str = ""
    initial_members: tuple[InitialMember, ...] = ()


class MetricsConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The HTTPS port of /metrics and /healthz, with the certificate of the client port."""

    bind: str


class LogConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What is logged to stderr, and how."""

    level: LogLevel = "info"
    format: LogFormat = "json"


GRACE_S_MIN, GRACE_S_MAX = 1.0, 86400.0
"""The bounds of `seal.quorum_loss_grace`. A failover must not seal anything: see `GRACE_ELECTION_TIMEOUTS`."""

CHECK_INTERVAL_S_MIN, CHECK_INTERVAL_S_MAX = 1.0, 3600.0
"""The bounds of `seal.provider_check_interval`."""


class SealSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What a node does with its keys when it loses its quorum, and when it is back.

    quorum_loss_grace: a duration (see `durations`).
    on_quorum_return: who unseals the node again, and a restarted one: people with shares (manual), an unsealed member
        (peers) or an unseal provider (auto; then a member too, where share_with_peers says that members do so).
    share_with_peers: whether this node, unsealed, hands the root key to members that ask; None stands for yes with
        `peers` and for no otherwise.
    providers: this node's credentials for each unseal provider, by its name.
    provider_keys: by the same names, the parameters of those that the leader adds to the cluster by itself.
    provider_check_interval: a duration, between two checks of a provider.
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
        """`quorum_loss_grace` in seconds. Raises ValueError when it is none."""
        return seconds(self.quorum_loss_grace)

    @property
    def shares_with_peers(self) -> bool:
        """Whether the node hands the root key to members that ask."""
        return self.on_quorum_return == "peers" if self.share_with_peers is None else self.share_with_peers

    @property
    def asks_peers(self) -> bool:
        """Whether the node asks members for the root key when it is to be unsealed."""
        return self.on_quorum_return == "peers" or (self.on_quorum_return == "auto" and self.shares_with_peers)

    @property
    def check_interval_s(self) -> float:
        """`provider_check_interval` in seconds. Raises ValueError when it is none."""
        return seconds(self.provider_check_interval)


LOG_TAIL_MIN, LOG_TAIL_MAX = 100, 1_000_000
"""The bounds of `raft.log_tail`. The log's entries are held in memory too."""


ELECTION_TIMEOUT_S_MIN, ELECTION_TIMEOUT_S_DEFAULT, ELECTION_TIMEOUT_S_MAX = Timing.election_min_s, 2.0, 10.0
"""The bounds and the default of `raft.election_timeout`."""

GRACE_ELECTION_TIMEOUTS = 3
"""`seal.quorum_loss_grace` lasts at least this many election timeouts, so that a failover seals no follower."""


class RaftSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """How the node keeps its log, and how it knows that what it reads is current.

    log_tail: entries kept for members that were away. One that misses more is sent a snapshot of the whole state.
    leader_lease: whether this node answers reads under a lease while it leads. False has it ask a quorum each time.
    election_timeout: how long a leader whose connection is open may be silent; see `election_timeout_s`.
    """

    log_tail: int = 5000
    election_timeout: str | int | float | None = None
    leader_lease: bool = True

    @property
    def limits(self) -> Limits:
        """The limits of the consensus module."""
        return Limits(log_tail=self.log_tail, trim_step=min(Limits.trim_step, self.log_tail))


class LeaseSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """How this node, while it leads, takes leases back. revocations_per_s: how many it begins a second at most."""

    revocations_per_s: Annotated[int, msgspec.Meta(ge=1, le=100_000)] = 250


class ProxySettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The HTTP proxy for requests to external services. Peers, metadata services and ACME validation never use it.

    url: the proxy, as http://HOST:PORT.
    no_proxy: domains (with their subdomains), IP addresses and CIDR networks that are contacted directly.
    """

    url: str
    no_proxy: tuple[str, ...] = ()


class NodeConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A whole node.yaml. Paths are absolute and `advertise` is filled in once `load` has returned it."""

    node_id: str
    data_dir: str
    api: ApiConfig
    cluster: ClusterConfig
    cluster_name: str = "holdfast"
    metrics: MetricsConfig | None = None
    seal: SealSettings = SealSettings()
    raft: RaftSettings = RaftSettings()
    memory_lock: Literal["auto", "on", "off"] = "auto"  # see server/memory.py
    disk_reserve: str | int = "auto"  # a size, or auto; see server/disk.py
    snapshots: SnapshotSettings | None = None
    log: LogConfig = LogConfig()
    chaos: ChaosSettings = ChaosSettings()
    leases: LeaseSettings = LeaseSettings()
    max_lease_ttl: str | int | float = "768h"  # where a mount does not say; the leader's counts
    outbound_proxy: ProxySettings | None = None
    plugins: tuple[str, ...] = ()  # see server/plugins.py
    hsm: HsmSettings | None = None  # where keys may be that never leave it; see cluster/hsm/
    azure: AzurePlaces = AzurePlaces()
    aws: AwsPlaces = AwsPlaces()


def outbound_proxy(config: NodeConfig) -> Proxy | None:
    """Return the configured proxy, if any. Raises ValueError if the setting is invalid."""
    settings = config.outbound_proxy
    return None if settings is None else Proxy(settings.url, settings.no_proxy)


def binds(config: NodeConfig) -> dict[str, str]:
    """Where a node listens, by the names of the fields."""
    found = {"api.bind": config.api.bind, "cluster.bind": config.cluster.bind}
    if config.api.certificate_bind:
        found["api.certificate_bind"] = config.api.certificate_bind
    if config.metrics is not None:
        found["metrics.bind"] = config.metrics.bind
    return found


LONGEST_TTL_S_MIN, LONGEST_TTL_S_MAX = 60, 10 * 365 * 86_400
"""The bounds of `max_lease_ttl`."""


def longest_ttl_s(config: NodeConfig) -> int:
    """`max_lease_ttl` in seconds. Raises ValueError when it is none."""
    return int(seconds(config.max_lease_ttl))


def election_timeout_limit_s(seal: SealSettings) -> float:
    """Return the longest election timeout that the seal's grace allows. Raises ValueError for an invalid grace."""
    return seal.grace_s / GRACE_ELECTION_TIMEOUTS if seal.seal_on_quorum_loss else ELECTION_TIMEOUT_S_MAX


def election_timeout_s(config: NodeConfig) -> float:
    """Return `raft.election_timeout` in seconds; a short grace lowers the default. Raises ValueError if invalid."""
    if config.raft.election_timeout is None:
        return min(ELECTION_TIMEOUT_S_DEFAULT, election_timeout_limit_s(config.seal))
    return seconds(config.raft.election_timeout)


def raft_timing(config: NodeConfig) -> Timing:
    """Return the timing of the consensus module."""
    timing = Timing(
        server_stabilization_s=AutopilotConfig().server_stabilization_time_s, leader_lease=config.raft.leader_lease
    )
    return timing.with_election_timeout(election_timeout_s(config))


def disk_reserve_bytes(config: NodeConfig) -> int | None:
    """`disk_reserve` in bytes; None for auto. Raises ValueError when it is neither."""
    return None if config.disk_reserve == "auto" else size(str(config.disk_reserve))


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

"""What the main process tells a worker about the node."""

import msgspec

from holdfast.server.audit.settings import OwnPaths
from holdfast.server.config import NodeConfig


class Assignment(msgspec.Struct, frozen=True, kw_only=True):
    """What a worker needs to start. It reads no configuration file, which may have changed since the node started.

    config: without the seal, HSM and snapshot settings, which contain credentials.
    sockets: the inherited descriptors of each listener, by the field name of its address.
    usage: the inherited descriptor of the shared memory that counts requests in flight.
    own_paths: the node's files and directories, which audit devices must not use.
    """

    number: int
    config: NodeConfig
    has_hsm: bool
    sockets: dict[str, list[int]]
    usage: int
    own_paths: OwnPaths


class NodeHints(msgspec.Struct, frozen=True, kw_only=True):
    """State of the main process that a worker may see late. No safety property depends on it.

    accepts_batches: the node leads or may send batches to its leader, and is not a DR secondary.
    leader_address: the leader's API URL, for redirects; empty if this node leads or no node does.
    log_levels: the levels that were set through `sys/loggers`.
    is_monitored: a client reads `sys/monitor`, so the worker sends its log lines.
    """

    accepts_batches: bool
    is_secondary: bool
    leader_address: str
    log_levels: dict[str, int]
    is_monitored: bool = False

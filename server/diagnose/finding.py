"""The input (Context) and output (Finding) of a diagnostic check."""

import enum
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from holdfast.common.file_kinds import exists
from holdfast.server.config import NodeConfig, parse_address
from holdfast.server.diagnose.locks import held_by_a_process
from holdfast.server.diagnose.node_status import NodeStatus, ask
from holdfast.server.process import identity


class Result(enum.StrEnum):
    """The result of a check. fail: the node cannot start or serve. warn: it can, but needs attention."""

    PASS = "pass"  # noqa: S105 - not a password
    WARN = "warn"
    FAIL = "fail"


@dataclass(frozen=True)
class Finding:
    """One observation of a check.

    check: "group.name".
    detail: what was observed.
    remedy: how to fix the problem; empty for a pass.
    unreached: whether a peer did not respond at all.
    """

    check: str
    result: Result
    detail: str
    remedy: str = ""
    unreached: bool = False


def passed(check: str, detail: str) -> Finding:
    """Return a passing finding."""
    return Finding(check, Result.PASS, detail)


def warned(check: str, detail: str, remedy: str) -> Finding:
    """Return a warning: the node works, but the problem should be fixed."""
    return Finding(check, Result.WARN, detail, remedy)


def failed(check: str, detail: str, remedy: str) -> Finding:
    """Return a failing finding."""
    return Finding(check, Result.FAIL, detail, remedy)


@dataclass(frozen=True)
class Peer:
    """Another member, as listed in this node's configuration."""

    node_id: str
    cluster_address: str
    api_address: str


class Context:
    """The input of every check. now_s: returns Unix time. timeout_s: the limit for one connection or request."""

    def __init__(self, config: NodeConfig, *, now_s: Callable[[], float], timeout_s: float = 3.0) -> None:
        self.config = config
        self.now_s = now_s
        self.timeout_s = timeout_s

    @property
    def data_dir(self) -> Path:
        """The node's data folder."""
        return Path(self.config.data_dir)

    @property
    def peers(self) -> list[Peer]:
        """The other members in the configuration, except those that the running node knows to have left."""
        members = self.own_status.members if self.running else {}
        return [
            Peer(member.node_id, member.cluster_address, member.api_address)
            for member in self.config.cluster.initial_members
            if member.node_id != self.config.node_id and (not members or member.node_id in members)
        ]

    @cached_property
    def running(self) -> bool:
        """Whether a node holds the data folder. An unreadable lock counts as not held."""
        return held_by_a_process(self.data_dir / "lock") is True

    @cached_property
    def started_before(self) -> bool:
        """Whether a node has used the data folder. Before the first start, the peers may not be running either."""
        return exists(self.data_dir / identity.FILE)

    @cached_property
    def advertised_status(self) -> NodeStatus:
        """The status of the node that clients reach at `api.advertise`."""
        api = self.config.api
        is_behind_proxy = api.tls_disable and api.advertise_tls
        return self._local_status if is_behind_proxy else self._ask(api.advertise)

    @property
    def own_status(self) -> NodeStatus:
        """The status that this node reports, if it is running. Neither DNS nor the network has to work for that."""
        return self.advertised_status if self._local_status.problem else self._local_status

    @cached_property
    def _local_status(self) -> NodeStatus:
        api = self.config.api
        bind = parse_address(api.bind)
        loopback = "[::1]" if ":" in bind.host else "127.0.0.1"
        address = f"{loopback}:{bind.port}" if bind.unspecified else api.bind
        return self._ask(address, server_name=parse_address(api.advertise).host)

    @cached_property
    def answers(self) -> dict[str, NodeStatus]:
        """The status that each peer reports, by node id."""
        return {peer.node_id: self._ask(peer.api_address) for peer in self.peers}

    def _ask(self, address: str, server_name: str = "") -> NodeStatus:
        ca_file = None if self.config.api.tls_disable else Path(self.config.api.tls.ca_file)
        return ask(address, ca_file=ca_file, now_s=self.now_s, timeout_s=self.timeout_s, server_name=server_name)


Check = Callable[[Context], Iterator[Finding]]
"""A function that yields one finding for each item that it checks."""

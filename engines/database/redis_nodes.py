"""Decides whether a Redis or Valkey user that is missing from the connection's server can still exist on another node.

Users are not replicated, and a restart without an ACL file removes them. After a failover, however, the same address
leads to a node that never had the user. So a lease records the node that issued it.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import msgspec

from holdfast.engines.database.driver import Revocation

_UPTIME_TOLERANCE_S = 2
"""The server counts whole seconds, and is asked slightly after a lease's age was taken."""

NODES_MAX = 32
"""The number of other nodes that a lease records, and that one revocation asks."""

Address = tuple[str, int]


class Issuer(NamedTuple):
    """The node on which a user was created."""

    run_id: str = ""
    address: Address = ("", 0)
    neighbors: tuple[Address, ...] = ()


class Node(msgspec.Struct, frozen=True, kw_only=True):
    """What a server's INFO says about it."""

    address: Address
    run_id: str
    """Changes with each start."""
    uptime_s: int
    neighbors: Sequence[Address]
    """Its primary and its connected replicas."""
    was_replica: bool
    """It has had a primary since its start."""
    is_sharded: bool

    @classmethod
    def parse(cls, address: Address, info: bytes) -> Node:
        """Raises ValueError for a malformed number."""
        fields = _split_pairs(info.decode(errors="replace").splitlines(), ":")
        replicas = [
            _split_pairs(value.split(","), "=")
            for name, value in fields.items()
            if name.startswith("slave") and name.removeprefix("slave").isdigit()
        ]
        if len(replicas) < int(fields.get("connected_slaves", 0)):
            replicas.append({})  # it has no address to ask
        neighbors = [(replica.get("ip", ""), int(replica.get("port", 0))) for replica in replicas]
        is_replica = fields.get("role", "master") != "master"
        if is_replica:
            neighbors.append((fields.get("master_host", ""), int(fields.get("master_port", 0))))
        # A primary that starts from its RDB file can have a second ID too, but has received nothing.
        has_second_id = fields.get("master_replid2", "").strip("0") != ""
        return cls(
            address=address,
            run_id=fields.get("run_id", "")[:40],
            uptime_s=int(fields.get("uptime_in_seconds", 0)),
            neighbors=neighbors,
            was_replica=is_replica or bool(int(fields.get("total_net_repl_input_bytes", has_second_id))),
            is_sharded=fields.get("cluster_enabled") == "1",
        )

    @property
    def has_other_nodes(self) -> bool:
        return bool(self.neighbors) or self.is_sharded

    def as_issuer(self) -> str:
        """Return what a lease records about this node."""
        return msgspec.json.encode(Issuer(self.run_id, self.address, tuple(self.neighbors[:NODES_MAX]))).decode()


def may_be_elsewhere(server: Node, revocation: Revocation) -> bool:
    """Return whether other nodes must be asked about a user that the connection's server lacks."""
    issuer = _issuer_of(revocation)
    if issuer.run_id and issuer.run_id == server.run_id:
        return False
    return server.has_other_nodes or bool(issuer.neighbors) or (server.was_replica and bool(issuer.run_id))


def includes_issuer(server: Node, others: Mapping[Address, Node], revocation: Revocation) -> bool:
    """Return whether the node that issued a user is among these, either still running or restarted.

    others: by the address that INFO lists.
    """
    issuer = _issuer_of(revocation)
    run_ids = {node.run_id for node in others.values()}
    if issuer.run_id and issuer.run_id in run_ids:
        return True
    if not issuer.run_id or server.is_sharded or len(run_ids) < len(issuer.neighbors):
        return False
    candidates = [node for node in others.values() if node.address == issuer.address]
    # A replica that is missing may have been promoted, given the issuer's address, and restarted.
    has_same_replicas = all(address in others for address in issuer.neighbors)
    if server.address == issuer.address and has_same_replicas and not server.was_replica:
        candidates.append(server)
    return any(node.uptime_s <= revocation.age_s + _UPTIME_TOLERANCE_S for node in candidates)


def _issuer_of(revocation: Revocation) -> Issuer:
    return msgspec.json.decode(revocation.issuer, type=Issuer) if revocation.issuer else Issuer()


def _split_pairs(items: Sequence[str], separator: str) -> dict[str, str]:
    return {name: value for name, _, value in (item.partition(separator) for item in items)}

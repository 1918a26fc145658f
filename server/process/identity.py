"""The identity file in the data folder, which records the owning node and whether the folder may be used.

Starting a folder under another node id would let it vote twice. A node that was excluded by a quorum recovery
(`left_behind`) must not rejoin, even if no other node is reachable to reject it.
"""

from pathlib import Path

import msgspec

from holdfast.cluster.raft.divergence import REBUILD_ADVICE
from holdfast.common.files import replace_file
from holdfast.proto.errors import Corruption, FailedPrecondition, StorageFailed
from holdfast.server.config import ConfigError
from holdfast.storage.decoding import MALFORMED

FILE = "identity.json"
FORMAT = 1


class Identity(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The contents of a data folder's identity file.

    left_behind: if the cluster was recovered from quorum loss without this node, the ids of its recoveries in
        hexadecimal; otherwise empty.
    throwaway: whether the folder was created for a disposable test cluster (see `ChaosSettings`).
    """

    format: int = FORMAT
    node_id: str
    cluster_name: str
    left_behind: str = ""
    throwaway: bool = False


def read(data_dir: Path) -> Identity | None:
    """Return the folder's identity, or None if it has none. Raises Corruption or StorageFailed."""
    try:
        text = (data_dir / FILE).read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise _failed(data_dir, error) from error
    try:
        identity = msgspec.json.decode(text, type=Identity)
    except MALFORMED as error:
        raise Corruption(f"{data_dir / FILE} does not decode; {REBUILD_ADVICE}") from error
    if identity.format != FORMAT:
        raise FailedPrecondition(f"{data_dir / FILE} has format {identity.format}; run the version that wrote it")
    return identity


def write(data_dir: Path, identity: Identity) -> None:
    """Write the identity file atomically and durably. Raises StorageFailed."""
    try:
        replace_file(data_dir / FILE, msgspec.json.encode(identity) + b"\n")
    except OSError as error:
        raise _failed(data_dir, error) from error


def claim(data_dir: Path, *, node_id: str, cluster_name: str, throwaway: bool = False) -> None:
    """Assign a new folder to this node, or verify that an existing one belongs to it. The caller holds the lock.

    Raises ConfigError if the folder belongs to another node, if a quorum recovery excluded this node, or if the folder
    and the configuration disagree about `throwaway`.
    """
    stored = read(data_dir)
    if stored is not None and stored.node_id != node_id:
        raise ConfigError(
            f"data_dir: {data_dir} is the data folder of {stored.node_id}, and this node is {node_id}: use this"
            " node's own folder, or an empty folder for a node that joins"
        )
    if stored is not None and stored.left_behind:
        raise ConfigError(
            f"data_dir: the cluster was recovered from a lost quorum without {node_id}, so this node's data is"
            f" no longer part of it. Move {data_dir} away (keep it: it may hold writes that no other node"
            " has), set initial_members: [], start the node, and join it as a new node. If the recovery was a"
            " mistake, leave the data in place: docs/operations/quorum-recovery.md#two-clusters"
        )
    if stored is not None and stored.throwaway != throwaway:
        was = "a throw-away cluster" if stored.throwaway else "a permanent cluster"
        raise ConfigError(
            f"data_dir: {data_dir} was created for {was}, which contradicts chaos.throwaway: correct"
            " chaos.throwaway, or use another folder"
        )
    wanted = Identity(node_id=node_id, cluster_name=cluster_name, throwaway=throwaway)
    if stored != wanted:
        write(data_dir, wanted)


def leave_behind(data_dir: Path, lineage: bytes) -> None:
    """Record that the cluster was recovered without this node."""
    stored = read(data_dir)
    if stored is not None:
        write(data_dir, msgspec.structs.replace(stored, left_behind=lineage.hex()))


def _failed(data_dir: Path, error: OSError) -> StorageFailed:
    return StorageFailed(f"the data folder {data_dir} cannot be used: {error.strerror or error}")

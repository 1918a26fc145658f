"""Data corruption: flipped bits in a stopped node's log, data or snapshots.

In RocksDB, *.log files are the write-ahead log and *.sst files hold the data. The directory identifies the store:
`journal` (the Raft log) or `state`.
"""

from collections.abc import Sequence
from pathlib import Path

from holdfast.chaos.nemesis.contract import FaultError, Injection, fault
from holdfast.chaos.nemesis.membership import step_down
from holdfast.chaos.nemesis.processes import restart_nodes
from holdfast.chaos.nemesis.targets import Target, resolve
from holdfast.chaos.seeded_random import Random
from holdfast.chaos.world import World
from holdfast.client import errors

FILE_PATTERNS = {
    "log": ("journal/*.log", "journal/*.sst"),
    "data": ("state/*.sst", "state/*.log"),
    "snapshot": ("state.copy/*", "state.receiving/*", "restore/*", "backup/*"),
}
"""Glob patterns for each kind of file, relative to the data directory. The first pattern that matches is used."""

_START_TIMEOUT_S = 20.0


@fault("flipped bits in the {where} of {target}")
def flipped_bits(
    world: World, target: Target, where: str = "data", *, bits: int = 1, rebuild: bool = True
) -> Injection:
    """Kill the targets and flip bits in their files. The nodes stay down until the fault is healed.

    Healing starts each node, which may reject its files (exit code 70) or recover from its peers. A node that rejects
    its files is rebuilt as an operator would do it: wiped, started and unsealed.

    where: a key of FILE_PATTERNS.
    rebuild: if false, leave rebuilding to the scenario.
    """
    targets = resolve(world, target)
    world.cluster.kill(*targets)
    rng = world.rng("flipped bits", where, *targets)
    flipped = {node_id: flip(_files(world.cluster.nodes[node_id].data_dir, where), bits, rng) for node_id in targets}
    details = {"flipped": flipped}

    def heal() -> None:
        for node_id in targets:
            if not _starts(world, node_id) and rebuild:
                rebuild_node(world, node_id)

    return Injection(targets, heal, details)


@fault("restore a snapshot with a flipped bit")
def restore_damaged(world: World) -> Injection:
    """Save a snapshot, flip a bit in it and try to restore it. The restore must be rejected and change nothing.

    Needs no healing.
    """
    file = world.folder / "damaged.hfsnap"
    with world.cluster.client(timeout_s=30.0) as client:
        client.snapshots.save(file)
        flipped = flip([file], 1, world.rng("flipped bits", "saved snapshot"))
        try:
            client.snapshots.restore(file)
        except errors.InvalidArgument as error:
            return Injection(details={"flipped": flipped, "refused": error.reason})
        finally:
            file.unlink()
    raise FaultError("a damaged snapshot was restored")


def rebuild_node(world: World, node_id: str) -> None:
    """Restart a node with an empty disk and the same id, then transfer leadership.

    The transfer is necessary because a leader does not replicate to a node that has lost log entries which it had
    acknowledged to that leader (cluster/raft/DESIGN.md).
    """
    world.cluster.kill(node_id)
    world.cluster.wipe(node_id)
    world.cluster.start(node_id)
    step_down().inject(world)
    world.cluster.unseal(node_id)


def flip(files: Sequence[Path], bits: int, rng: Random) -> list[str]:
    """Flip `bits` bits at random offsets in these files. Return "file:offset" for each."""
    flipped = []
    for _ in range(bits):
        path = rng.choice(files)
        with path.open("r+b") as file:
            offset = rng.randrange(path.stat().st_size)
            file.seek(offset)
            byte = file.read(1)[0] ^ (1 << rng.randrange(8))
            file.seek(offset)
            file.write(bytes([byte]))
        flipped.append(f"{path.name}:{offset}")
    return flipped


def _files(data_dir: Path, where: str) -> list[Path]:
    for pattern in FILE_PATTERNS[where]:
        files = sorted(path for path in data_dir.glob(pattern) if path.is_file() and path.stat().st_size)
        if files:
            return files
    raise FaultError(f"{data_dir} has no {where} files to corrupt yet")


def _starts(world: World, node_id: str) -> bool:
    """Return whether the node starts and unseals with its current files."""
    try:
        restart_nodes(world, [node_id])
    except Exception:  # noqa: BLE001  any error means that the node cannot serve with these files
        return False
    return world.until(lambda: world.cluster.nodes[node_id].running, _START_TIMEOUT_S)

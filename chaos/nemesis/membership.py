"""Membership faults: leadership transfers, and members that are added, replaced, lag, are rolled back or are cloned."""

import json
import re
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path

from holdfast.chaos.nemesis.contract import FaultError, Injection, fault
from holdfast.chaos.nemesis.processes import caught_up, restart_nodes
from holdfast.chaos.nemesis.targets import Target, resolve
from holdfast.chaos.world import World
from holdfast.client import Client, errors
from holdfast.client.operator_results import Peer

CHANGE_S = 60.0
"""The timeout for a membership change, in seconds."""

FILL_PATH = "chaos-filling"
"""The path under `secret/` that `leave_behind` writes to in order to force log trimming."""


@fault("step down")
def step_down(world: World) -> Injection:
    """Make the leader step down, as an operator would. If there is no successor, the history records that."""
    old = resolve(world, "leader")
    try:
        with world.cluster.client(*old, timeout_s=10.0) as client:
            return Injection(old, details={"successor": client.sys.step_down()})
    except errors.HoldfastError as error:
        return Injection(old, details={"successor": "", "refused": error.reason})


@fault("replace {target}")
def replace_member(world: World, target: Target) -> Injection:
    """Replace a node, as an operator would after losing its machine.

    The old node is killed, removed from the cluster and wiped. A node with a new id is created, joined and unsealed.
    Returns once the new node is a voter and serves requests.
    """
    (old,) = resolve(world, target)
    world.cluster.kill(old)
    _retry_change(world, lambda client: client.raft.remove_peer(old), f"{old} was not removed")
    return _replace_removed(world, old)


@fault("replace {target} while it is paused")
def replace_paused_member(world: World, target: Target) -> Injection:
    """Replace a node that only seems lost. After its removal it resumes, and gets requests until it seals itself."""
    (old,) = resolve(world, target)
    others = [node_id for node_id in world.cluster.nodes if node_id != old]
    world.cluster.pause(old)
    try:
        _retry_change(world, lambda client: client.raft.remove_peer(old), f"{old} was not removed", others)
    finally:
        world.cluster.resume(old)
    if not world.until(lambda: _is_sealed(world, old), CHANGE_S) and not world.stopping.is_set():
        raise FaultError(f"{old} did not seal within {CHANGE_S:.0f} s of its removal: see its log")
    world.cluster.kill(old)
    return _replace_removed(world, old)


@fault("add a member")
def add_member(world: World) -> Injection:
    """Create, join and unseal a node with a new id. Returns once it is a voter and serves requests."""
    new = _next_id(list(world.cluster.nodes))
    world.cluster.add(new)
    _join(world, new)
    return Injection([new])


@fault("make {target} the only voter")
def demote_others(world: World, target: Target) -> Injection:
    """Demote every other member to a non-voter. Healing promotes them, and waits until they vote."""
    (voter,) = resolve(world, target)
    others = [node_id for node_id in world.cluster.nodes if node_id != voter]

    def change(command: str, node_id: str) -> None:
        path, failure = f"sys/storage/raft/{command}", f"{node_id} was not {command}d"
        _retry_change(world, lambda client: client.logical.write(path, {"server_id": node_id}), failure)

    def heal() -> None:
        for node_id in others:
            change("promote", node_id)
        for node_id in others:
            _wait_for_vote(world, node_id)

    for node_id in others:
        change("demote", node_id)
    return Injection(others, heal)


@fault("leave {target} behind")
def leave_behind(world: World, target: Target = "follower") -> Injection:
    """Kill a node, then write until the leader has trimmed the entries that the node lacks, so that it needs a
    snapshot.

    Healing restarts and unseals the node, which starts the snapshot transfer; the timeline can inject further faults
    during it. Set a small `raft.log_tail` in the scenario's `node_config`, or this fault is slow.
    """
    targets = resolve(world, target)
    peers = [_peer(world, node_id) for node_id in targets]
    index = min((peer.match_index for peer in peers if peer is not None), default=0)
    world.cluster.kill(*targets)
    written = 0
    while not world.stopping.is_set() and not _trimmed_beyond(world, index):
        with world.cluster.client(timeout_s=10.0) as client:
            for _ in range(50):
                try:
                    client.kv.put(f"{FILL_PATH}/{written % 50}", {"n": written})
                except errors.HoldfastError:
                    break
                written += 1
    return Injection(targets, lambda: restart_nodes(world, targets), {"writes": written})


@fault("take a disk image of {target}")
def take_image(world: World, target: Target) -> Injection:
    """Stop the nodes, copy their disks as a machine backup would, and restart them."""
    targets = resolve(world, target)
    for node_id in targets:
        world.cluster.stop(node_id)
        shutil.rmtree(_image(world, node_id), ignore_errors=True)
        shutil.copytree(world.cluster.nodes[node_id].data_dir, _image(world, node_id))
    restart_nodes(world, targets)
    return Injection(targets)


@fault("restore {target} from an old disk image")
def restore_image(world: World, target: Target, *, sealed_s: float = 0.0) -> Injection:
    """Replace a node's disk with its earlier image, so that it loses its later votes and acknowledged entries.

    Healing restarts and unseals the node and transfers leadership, because a leader does not replicate to a node that
    lost entries it had acknowledged to that leader (cluster/raft/DESIGN.md).

    sealed_s: how long the node runs before it is unsealed, in real seconds. A node that is the only voter in its image
        serves that image until a member has reached it.
    """
    targets = resolve(world, target)
    for node_id in targets:
        image = _image(world, node_id)
        if not image.is_dir():
            raise FaultError(f"no disk image of {node_id} exists: call take_image first")
        world.cluster.kill(node_id)
        world.cluster.wipe(node_id)
        shutil.copytree(image, world.cluster.nodes[node_id].data_dir, dirs_exist_ok=True)

    def heal() -> None:
        restart_nodes(world, targets, unseal=False)
        world.cluster.wait_listening(targets)
        world.stopping.wait(sealed_s)
        restart_nodes(world, targets)
        world.until(lambda: bool(step_down().inject(world).details["successor"]), CHANGE_S)

    return Injection(targets, heal)


@fault("clone {target}")
def clone(world: World, target: Target) -> Injection:
    """Run a clone of a node alongside the original, as when a machine image is started twice.

    Both are unsealed and have the same data and certificate, but different addresses. Healing removes the clone.
    """
    (node_id,) = resolve(world, target)
    world.cluster.stop(node_id)
    copy_id = world.cluster.clone(node_id)
    restart_nodes(world, [node_id, copy_id])

    def heal() -> None:
        world.cluster.kill(copy_id)
        world.cluster.remove_node(copy_id)

    return Injection([node_id, copy_id], heal)


def _replace_removed(world: World, old: str) -> Injection:
    world.cluster.wipe(old)
    new = _next_id(list(world.cluster.nodes))
    world.cluster.add(new)
    world.cluster.remove_node(old)
    _join(world, new)
    return Injection([old, new])


def _join(world: World, new: str) -> None:
    node = world.cluster.nodes[new]
    _retry_change(
        world,
        lambda client: client.raft.join(new, cluster_address=node.cluster_address, api_address=node.api_address),
        f"{new} was not joined",
    )
    world.cluster.unseal(new)
    _wait_for_vote(world, new)


def _wait_for_vote(world: World, node_id: str) -> None:
    def votes() -> bool:
        peer = _peer(world, node_id)
        return peer is not None and peer.voter and caught_up(world, node_id)

    if not world.until(votes, CHANGE_S) and not world.stopping.is_set():
        raise FaultError(f"{node_id} did not become a voter within {CHANGE_S:.0f} s: see its log")


def _is_sealed(world: World, node_id: str) -> bool:
    try:
        with world.cluster.client(node_id, timeout_s=2.0) as client:
            return client.sys.seal_status().sealed
    except errors.HoldfastError:
        return False


def _image(world: World, node_id: str) -> Path:
    return world.folder / "images" / node_id


def _next_id(node_ids: Sequence[str]) -> str:
    """Return an unused node id."""
    numbers = [int(match[1]) for node_id in node_ids if (match := re.fullmatch(r"node-(\d+)", node_id))]
    return f"node-{max(numbers, default=0) + 1}"


def _peer(world: World, node_id: str) -> Peer | None:
    try:
        with world.cluster.client(timeout_s=5.0) as client:
            return next((peer for peer in client.raft.list_peers().peers if peer.node_id == node_id), None)
    except errors.HoldfastError:
        return None


def _retry_change(world: World, change: Callable[[Client], object], failure: str, node_ids: Sequence[str] = ()) -> None:
    last = ""

    def attempt() -> bool:
        nonlocal last
        try:
            with world.cluster.client(*node_ids, timeout_s=10.0) as client:
                change(client)
        except errors.AlreadyExists, errors.NotFound:  # an earlier attempt succeeded, but its response was lost
            return True
        except errors.HoldfastError as error:
            last = f"{error.reason}: {error.message}"
            return False
        return True

    if not world.until(attempt, CHANGE_S, every_s=0.5) and not world.stopping.is_set():
        raise FaultError(f"{failure} within {CHANGE_S:.0f} s; the last error was {last}")


def _trimmed_beyond(world: World, index: int) -> bool:
    leader = world.cluster.leader()
    if leader is None:
        return False
    with world.cluster.nodes[leader].log_file.open(errors="replace") as log:
        lines = [json.loads(line) for line in log if '"log_trimmed"' in line]
    return any(line.get("first_index", 0) > index + 1 for line in lines)

"""Builds the operator's commands. The random steps and the recovery procedure share them."""

from dataclasses import replace
from io import BytesIO
from typing import Any

from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.mistakes.console import REPLICATION, Command, Credential, Effect, Snapshot
from support.virtual.replication_sim.mistakes.inventory import safety_copy_folder

from holdfast.cluster.replication.records import Mode
from holdfast.gateways.common.snapshots import FORCE_PATH, SNAPSHOT_PATH
from holdfast.proto.snapshot_file import SnapshotReader

UNSENT = f"{REPLICATION}/dr/unsent"


def mode_of(cluster: Cluster) -> Mode:
    return Mode.DR if cluster.following is None else cluster.following.mode


def on_primary(cluster: Cluster, mode: Mode, name: str, **data: Any) -> Command:
    return Command(cluster, f"{REPLICATION}/{mode.value}/primary/{name}", data)


def with_unseal_keys(cluster: Cluster, mode: Mode, name: str, **data: Any) -> Command:
    """Return a primary's command with an operation token, which a fenced primary can still generate."""
    return Command(cluster, f"{REPLICATION}/{mode.value}/primary/{name}", data, credential=Credential.OPERATION_TOKEN)


def lift_fence(cluster: Cluster) -> Command:
    return with_unseal_keys(cluster, Mode.DR, "config", stop_writes_after=0, no_secondary_promoted=True)


def end_drill(cluster: Cluster) -> Command:
    return Command(cluster, "sys/drill/end")


def on_secondary(cluster: Cluster, name: str, **data: Any) -> Command:
    mode = mode_of(cluster)
    path = f"{REPLICATION}/{mode.value}/secondary/{name}"
    if name == "promote":
        data["async"] = True  # as the command does
    return Command(cluster, path, data, credential=Credential.OPERATION_TOKEN)


def enable_secondary(cluster: Cluster, mode: Mode, token: str, *, confirm: bool) -> Command:
    return _confirmed(Command(cluster, f"{REPLICATION}/{mode.value}/secondary/enable", {"token": token}), confirm)


def update_primary(cluster: Cluster, token: str, *, confirm: bool) -> Command:
    return _confirmed(on_secondary(cluster, "update-primary", token=token), confirm)


def _confirmed(command: Command, confirm: bool) -> Command:
    if not confirm:
        return command
    name = command.cluster.site.name
    return replace(command, data={**command.data, "confirm": name}, effect=Effect.REPLACE_DATA)


def restore(cluster: Cluster, snapshot: Snapshot, *, force: bool) -> Command:
    path = FORCE_PATH if force else SNAPSHOT_PATH
    return Command(cluster, path, effect=Effect.REPLACE_DATA, upload=snapshot, note=snapshot.label)


def return_to_safety_copy(cluster: Cluster, name: str) -> Command:
    content = next(safety_copy_folder(cluster).glob(f"{name}*")).read_bytes()
    return restore(
        cluster,
        Snapshot(f"safety copy of index {SnapshotReader(BytesIO(content)).metadata.index}", [content], (), frozenset()),
        force=True,
    )

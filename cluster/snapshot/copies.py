"""What sets a restored copy apart from the cluster that saved the snapshot, although they have the same cluster id."""

import hashlib

import msgspec

from holdfast.cluster.drill import DRILL_KEY, Origin, begin_drill, in_drill
from holdfast.cluster.raft.restore import FORMAT_WITH_OVERRIDES, Restoration
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.seal.records import SEAL_KEY, decode_config
from holdfast.storage.batch import Precondition, Put
from holdfast.storage.feature_level import FLOOR_LEVEL, level_of, with_level
from holdfast.storage.keys import cluster_key

INITIAL_ID_KEY = cluster_key("initial-id")
"""The key of the cluster id that this cluster had before it took another from a snapshot; missing or empty if it has
never done so."""

KEYS_RESTORED = "a snapshot with other keys was restored"
"""The beginning of `reason_for_sealing`."""


def copy_id(state: StateMachine, lineage: bytes) -> str:
    """Return eight hexadecimal digits that distinguish this cluster from the others with its cluster id.

    It is empty for the cluster that was initialized with that id. lineage: its recoveries from quorum loss, which may
    have been run on a copy of a data directory.
    """
    identity = _initial_id(state) + lineage
    return hashlib.sha256(identity).hexdigest()[:8] if identity else ""


def reason_for_sealing(state: StateMachine) -> str:
    """Return why a restore with other keys sealed the node. The operator who unseals it sees this after any restore."""
    reason = f"{KEYS_RESTORED}: unseal with the shares that belong to it"
    if in_drill(state) or not _initial_id(state):
        return reason
    return (
        f"{reason}. If another cluster saved it, that one may still be running: stop it first, or both will revoke"
        " leases and rotate passwords in the same external systems"
    )


def with_copy_records(restoration: Restoration, state: StateMachine, file_seal: bytes, *, drill: bool) -> Restoration:
    """Amend a restore so that the cluster keeps its `copy_id` and a drill in progress, or begins one on request.

    file_seal: the seal record in the snapshot. If the cluster takes it, its level is raised to the floor in the same
        entry, because the next leader may run the previous release, which would not raise it.
    """
    seal = state.get(SEAL_KEY)
    assert seal is not None, "the keys were compared"
    overrides = {put.key: put for put in restoration.overrides}
    if restoration.replace_keys:  # the cluster's own records come from the file
        own_id = decode_config(seal.value).cluster_id
        takes_id = own_id != decode_config(file_seal).cluster_id
        overrides[INITIAL_ID_KEY] = Put(INITIAL_ID_KEY, _initial_id(state) or (own_id.encode() if takes_id else b""))
        if level_of(file_seal) < FLOOR_LEVEL:
            overrides[SEAL_KEY] = Put(SEAL_KEY, with_level(file_seal, FLOOR_LEVEL))
    if drill or in_drill(state):
        overrides[DRILL_KEY] = begin_drill(Origin.RESTORE)
    if not overrides:
        return restoration
    return msgspec.structs.replace(
        restoration,
        preconditions=(*restoration.preconditions, Precondition(DRILL_KEY, state.revision(DRILL_KEY))),
        overrides=tuple(overrides.values()),
        format=FORMAT_WITH_OVERRIDES,
    )


def _initial_id(state: StateMachine) -> bytes:
    record = state.get(INITIAL_ID_KEY)
    return b"" if record is None else record.value

"""Snapshot installation: replaces the state and restarts the log at the snapshot's position.

State and log are separate stores, and `reconcile` recovers from a crash between any two steps. DESIGN.md, "Snapshots",
explains why this is safe.

It runs on the event loop, while no job uses the stores:
1. The journal durably records its new start (`announce_restart`: position and configuration).
2. `state` is renamed to `state.replaced`, `state.receiving` is renamed to `state`, and the directory is synced.
3. The journal restarts at that position, in one synced write that also removes the record.

A crash before step 2 leaves the old state; its position is not the announced one, so the record is discarded. A crash
during step 2 leaves no `state`, so the replaced one is restored. A crash after step 2 leaves the new state at the
announced position, and step 3 runs at startup. Any other directory next to the state is an orphan and is deleted at
startup. Term and vote are never touched. After the installation, listeners are notified of all keys of class "c" in the
old and the new state, so the seal reloads its records as after any other change.
"""

from holdfast.cluster.raft.divergence import REBUILD_ADVICE
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.snapshot_receiver import IncomingSnapshot
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.proto.errors import Corruption
from holdfast.storage.home import StateHome
from holdfast.storage.keys import KeyClass


def reconcile(journal: Journal, machine: StateMachine) -> int:
    """Reconcile the log and the state at startup, and return the applied index.

    The state may be behind the log, because its writes are not synced, but its position must be in the log. An
    interrupted installation is completed if the state was already replaced, and cancelled otherwise. Raises Corruption.
    """
    applied = machine.applied
    if journal.announced is not None:
        if applied == journal.announced.at:
            journal.restart()
        else:
            journal.give_up_restart()
        journal.sync()
    at = journal.at(applied.index)
    if at is None or (at.term, at.digest) != (applied.term, applied.digest):
        raise Corruption(
            f"the state is at index {applied.index} (term {applied.term}), which is not in the log"
            f" ({journal.base.index} to {journal.last_index}): files from different nodes or times were mixed;"
            f" {REBUILD_ADVICE}"
        )
    return applied.index


def install(ready: IncomingSnapshot, *, journal: Journal, machine: StateMachine, home: StateHome) -> list[bytes]:
    """Replace the state with a received snapshot, and restart the log at the snapshot's position.

    The caller must have exclusive use of both stores. Return the keys of the cluster's own records, such as the seal
    configuration, in the old and the new state, so that listeners reload them.
    """
    at = ready.restart.at
    changed = set(machine.keys(KeyClass.CLUSTER.value))
    journal.announce_restart(ready.restart)
    journal.sync()
    home.install(ready.reception)
    machine.adopt(home.store)
    assert machine.applied == at, "the snapshot was verified on arrival"
    journal.restart()
    journal.sync()
    changed.update(machine.keys(KeyClass.CLUSTER.value))
    return sorted(changed)

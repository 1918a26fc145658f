"""Revokes a secondary cluster.

A revoked secondary still knows the data keys, with which it could create batch tokens that the primary accepts. The
write that removes the secondary therefore also rotates the data key and invalidates the batch tokens of all earlier
keys. If the key cannot be rotated, the operator gets a warning instead.
"""

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.replication import Replication
from holdfast.cluster.replication.state_writer import reevaluate
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal import rotation
from holdfast.cluster.seal.seal import SealManager
from holdfast.storage.keyring import TERMS_MAX

_STILL_ACCEPTED = "the revoked secondary can still create batch tokens that the other clusters accept, because "
_NOT_TOLD = (
    "the secondary could not be reached, so it does not know yet that it was revoked: until it does, `promote` makes it"
    " act as production, and a drill needs `promote -drill -force`"
)


async def revoke_secondary(
    name: str, replication: Replication, raft: RaftNode, seal: SealManager, runtime: Runtime
) -> tuple[str, ...]:
    """Revoke a secondary or its unused token. Returns warnings. Raises as `Secondaries.revoke`."""
    # The conflicting change may have activated this secondary, so the need for new keys is decided again.
    before = replication.state_tracker.current
    warnings = await reevaluate(replication.state_tracker, lambda: _revoke(name, replication, raft, seal, runtime))
    revoked = next((entry.site for entry in (before.secondaries if before else ()) if entry.id == name), None)
    if revoked is None or replication.in_drill() or await replication.revocations.send(revoked):
        return warnings
    return (*warnings, _NOT_TOLD)


async def _revoke(
    name: str, replication: Replication, raft: RaftNode, seal: SealManager, runtime: Runtime
) -> tuple[str, ...]:
    await seal.refresh()
    replication_state = replication.state_tracker.current
    if replication_state is None or all(secondary.id != name for secondary in replication_state.secondaries):
        await replication.transitions.revoke(name)  # it never received a key
        return ()
    if replication_state.following is not None:
        obstacle = "only the top primary changes keys: rotate the root key there"
    elif len(seal.barrier.keyring.terms) >= TERMS_MAX:
        obstacle = "the keyring is full: enable re-encryption, then rotate the root key"
    else:
        random_bytes, now_ms = runtime.random_bytes, runtime.now_ms()
        batch = rotation.replacing_batch(
            seal, lambda keyring: keyring.rotated(random_bytes, now_ms=now_ms, revoke_batch_tokens=True), random_bytes
        )
        await replication.transitions.revoke(name, batch)
        await seal.refresh()
        return ()
    await replication.transitions.revoke(name)
    return (_STILL_ACCEPTED + obstacle,)

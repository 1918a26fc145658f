"""The state machine of a node's seal.

    uninitialized --(keys are generated on any node)--> sealed --(threshold reached)--> unsealed
                                                          ^-----------(sealed)------------'

A node never returns to uninitialized.
"""

import enum
from collections.abc import Mapping

import msgspec

from holdfast.cluster.raft.consensus import Role


class SealState(enum.Enum):
    """A node's state. Consensus runs in all of them; requests are served only in UNSEALED."""

    UNINITIALIZED = "uninitialized"
    SEALED = "sealed"
    UNSEALED = "unsealed"


class SealEvent(enum.Enum):
    """An event that changes a node's seal state."""

    KEYS_MADE = "keys made"
    OPENED = "opened"
    CLOSED = "closed"


TRANSITIONS: Mapping[tuple[SealState, SealEvent], SealState] = {
    (SealState.UNINITIALIZED, SealEvent.KEYS_MADE): SealState.SEALED,
    (SealState.SEALED, SealEvent.OPENED): SealState.UNSEALED,
    (SealState.UNSEALED, SealEvent.CLOSED): SealState.SEALED,
}
"""All valid transitions. Any other transition is a bug."""


def advance(state: SealState, event: SealEvent) -> SealState:
    """Return the state after an event. Raise AssertionError if the event is invalid in `state`."""
    following = TRANSITIONS.get((state, event))
    assert following is not None, f"{event.value!r} cannot happen to a node that is {state.value}"
    return following


class SealStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The content of SealStatusResponse, except the software version.

    threshold, shares: 0 before initialization.
    progress: the number of distinct shares submitted in the unseal attempt `nonce`.
    last_seal_time_s: Unix time in seconds at which this process was last sealed, or None.
    leader_id: empty when no leader is known.
    quorum_contact_age_s: as in ConsensusStatus.
    """

    type: str
    initialized: bool
    sealed: bool
    threshold: int
    shares: int
    progress: int
    nonce: str
    cluster_name: str
    cluster_id: str
    node_id: str
    last_seal_reason: str
    last_seal_time_s: float | None
    role: Role
    leader_id: str
    quorum_contact_age_s: float

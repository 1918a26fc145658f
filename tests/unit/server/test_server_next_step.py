"""The next step that is suggested to the operator in each node state."""

import msgspec
import pytest
from support.node.local_consensus import LocalConsensus

from holdfast.cluster.raft.consensus import Role
from holdfast.cluster.seal.state import SealStatus
from holdfast.cluster.snapshot.copies import KEYS_RESTORED
from holdfast.server.service.checks import Check, FailedCheck
from holdfast.server.sys.seal import OPERATOR_SEALED, advise_on_failures, next_step

WELL = SealStatus(
    type="shamir",
    initialized=True,
    sealed=False,
    threshold=3,
    shares=5,
    progress=0,
    nonce="",
    cluster_name="c",
    cluster_id="i",
    node_id="node-1",
    last_seal_reason="",
    last_seal_time_s=None,
    role=Role.FOLLOWER,
    leader_id="node-2",
    quorum_contact_age_s=0.05,
)


def told(*, part: str = "follower", on_quorum_return: str = "manual", unhealthy: object = (), **facts: object) -> str:
    status = msgspec.structs.replace(WELL, **facts)
    return next_step(status, part=part, on_quorum_return=on_quorum_return, unhealthy=unhealthy)  # type: ignore[arg-type]


def test_serving_node_has_no_next_step() -> None:
    assert told() == ""
    assert told(part="leader", on_quorum_return="auto") == ""


@pytest.mark.parametrize(
    ("facts", "words"),
    [
        ({"part": "removed", "sealed": True}, "move its data directory aside"),
        ({"part": "joining", "initialized": False, "leader_id": ""}, "operator raft join node-1"),
        ({"leader_id": ""}, "no contact with a majority"),
        ({"leader_id": ""}, "diagnose -config"),  # without the flag, it needs a leader
        ({"quorum_contact_age_s": 30.0, "sealed": True}, "Unseal it after that"),
        ({"initialized": False, "sealed": True}, "operator init"),
        ({"sealed": True}, "3 of 5 shares"),
        ({"sealed": True, "progress": 1, "nonce": "n"}, "2 more shares"),
        ({"sealed": True, "progress": 2, "nonce": "n"}, "1 more share:"),
        ({"sealed": True, "last_seal_reason": OPERATOR_SEALED, "on_quorum_return": "auto"}, "unsealed manually"),
        ({"sealed": True, "last_seal_reason": f"{KEYS_RESTORED}: ...", "on_quorum_return": "auto"}, "snapshot's key"),
        ({"sealed": True, "on_quorum_return": "auto"}, "trying its auto-unseal providers"),
        ({"sealed": True, "on_quorum_return": "peers"}, "from an unsealed member"),
        ({"unhealthy": [("kms", "timeout")]}, "kms (timeout)"),
    ],
)
def test_each_state_has_its_next_step(facts: dict[str, object], words: str) -> None:
    assert words in told(**facts)  # type: ignore[arg-type]


def test_most_urgent_step_comes_first() -> None:
    assert "majority" in told(leader_id="", sealed=True, unhealthy=[("kms", "timeout")])
    assert "unseal" in told(sealed=True, unhealthy=[("kms", "timeout")])


@pytest.mark.parametrize("is_abandoned", [False, True])
def test_abandoned_node_does_not_advise_starting_a_stopped_member(is_abandoned: bool) -> None:
    consensus = LocalConsensus()
    consensus.set_abandoned(is_abandoned=is_abandoned)
    advice = advise_on_failures([FailedCheck(Check.LINK, "node-2")], consensus.status())
    assert ("start that member" in advice) is not is_abandoned

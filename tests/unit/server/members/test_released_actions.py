"""Member listing and leadership transfer interoperate with release 4d218e3.

The requests and responses were captured from a node of that release.
"""

from collections.abc import Mapping

import pytest
from support.node.front_end import Port, Switchboard, one_node

from holdfast.core.request import Operation, Request
from holdfast.proto.errors import InvalidArgument, OutcomeUnknown, Unimplemented
from holdfast.server.members import released_actions
from holdfast.server.members.forwarding import PeerForwarder
from holdfast.server.telemetry.metrics import Metrics

ORDER = bytes.fromhex(
    "81ab63726564656e7469616c7384a5746f6b656ea56876732e74a763616c6c5f6964a26331ae72656d6f74655f61646472657373aa31302e302e"
    "302e313a35a974696d656f75745f73cb4014000000000000"
)
MEMBERS = bytes.fromhex(
    "85a570656572739186a66d656d62657284a76e6f64655f6964a66e6f64652d31af636c75737465725f61646472657373a3613a31ab6170695f61"
    "646472657373a3613a32a5766f746572c3a66c6561646572c3ab6d617463685f696e64657807a9636f6e6e6563746564c3af6c6173745f636f6e"
    "746163745f6d73ffa8656c696769626c65c3a5696e64657803a47465726d02ac636f6d6d69745f696e64657807ad6170706c6965645f696e6465"
    "7806"
)
ASKED = Request(
    operation=Operation.READ,
    path="sys/storage/raft/configuration",
    token="hvs.t",
    id="c1",
    remote_address="10.0.0.1:5",
    timeout_s=5.0,
)


class Released(Port):
    """PeerCalls to a leader that runs the released version, which does not support actions."""

    def __init__(self, answers: Mapping[str, bytes]) -> None:
        super().__init__(Switchboard(), "node-2")
        self.answers = answers
        self.sent: list[bytes] = []

    async def call(self, node_id: str, name: str, payload: bytes, *, timeout_s: float) -> bytes:
        if name not in self.answers:
            raise Unimplemented(f"Node {node_id} serves no such call.")
        self.sent.append(payload)
        return self.answers[name]


async def test_released_leader_is_called_in_its_encoding() -> None:
    port = Released({"raft.list-peers": MEMBERS, "sys.step-down": b"\x81\xadnew_leader_id\xa1b"})
    forwarder = PeerForwarder(port, Metrics(version="test"))
    told = (await forwarder.forward_action("node-1", ASKED)).data
    assert port.sent == [ORDER]
    assert told == {
        "config": {
            "index": 3,
            "servers": [
                {
                    "node_id": "node-1", "address": "a:1", "cluster_address": "a:1", "api_address": "a:2",
                    "voter": True, "leader": True, "match_index": 7, "connected": True, "last_contact_ms": 0,
                    "eligible": True,
                }
            ],
        },
        "term": 2, "commit_index": 7, "applied_index": 6,
    }  # fmt: skip
    step_down = Request(operation=Operation.UPDATE, path="sys/step-down")
    assert (await forwarder.forward_action("node-1", step_down)).data == {"new_leader_id": "b"}
    with pytest.raises(Unimplemented):
        await forwarder.forward_action("node-1", Request(operation=Operation.UPDATE, path="sys/rotate"))


async def test_released_follower_gets_response_in_its_encoding() -> None:
    node = await one_node()
    order = released_actions.order(Request(operation=Operation.READ, path="", token=node.token, id="c1"))
    handler = node.port._board.handlers["node-1", "raft.list-peers"]
    answer = released_actions.decode_response(ASKED.path, await handler("node-2", order))
    assert answer.data is not None
    assert [server["node_id"] for server in answer.data["config"]["servers"]] == ["node-1"]
    await node.seal.close()


def test_both_encodings_are_equivalent() -> None:
    asked = released_actions.ordered(ASKED.path, ORDER, forwarded_by="node-2")
    assert (asked.token, asked.id, asked.timeout_s, asked.forwarded_by) == ("hvs.t", "c1", 5.0, "node-2")
    assert released_actions.order(asked) == ORDER
    told = released_actions.decode_response(ASKED.path, MEMBERS)
    assert released_actions.decode_response(ASKED.path, released_actions.encode_response(ASKED.path, told)) == told


@pytest.mark.parametrize("payload", [b"", b"\x80", b"\xc1", b"\x81\xa1a\x01"])
def test_unknown_encoding_is_rejected(payload: bytes) -> None:
    with pytest.raises(InvalidArgument):
        released_actions.ordered(ASKED.path, payload, forwarded_by="node-2")
    with pytest.raises(OutcomeUnknown):
        released_actions.decode_response(ASKED.path, payload)

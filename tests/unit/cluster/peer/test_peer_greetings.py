"""Both ends of a Raft session exchange greetings. A release without them gets no session."""

import pytest
from structlog.testing import capture_logs
from support.network.peers import Certs, RawPeerConnection, eventually, impostor, node, patient, stranger

from holdfast.cluster.peer.greeter import Greeter
from holdfast.cluster.peer.session import Opening
from holdfast.cluster.peer.tls import Kind


def recording(own: bytes, received: list[tuple[str, bytes]]) -> Greeter:
    return Greeter(own=lambda: own, receive=lambda peer, greeting: received.append((peer, greeting)))


@pytest.mark.parametrize("is_admitted", [True, False])
async def test_greetings_arrive_in_both_directions_also_with_a_rejection(certs: Certs, is_admitted: bool) -> None:
    at_one, at_two = [], []
    async with (
        node(certs, "node-1", greeter=recording(b"one", at_one)) as one,
        node(certs, "node-2", greeter=recording(b"two", at_two), allow=lambda *_: is_admitted) as two,
    ):
        one.network.set_peers({"node-2": two.network.address})
        await eventually(lambda: one.connected("node-2") or one.network.stats().dial_failures.get("not_a_member"))
        assert (at_one[0], at_two[0]) == (("node-2", b"two"), ("node-1", b"one"))
        assert one.connected("node-2") is is_admitted


@pytest.mark.parametrize("protocol", ["holdfast-raft/2", "holdfast-raft/3"])
async def test_previous_and_next_release_each_find_their_protocol(certs: Certs, protocol: str) -> None:
    context = certs.context("node-2", None)
    context.set_alpn_protocols([protocol])
    async with (
        node(certs, "node-1", greeter=recording(b"one", []), allow=lambda *_: True) as one,
        stranger(one.network.address, context, greets=False) as visitor,
    ):
        assert await visitor.frame() == b"one"


async def test_release_with_only_the_old_protocol_gets_no_session_and_the_log_has_the_step(certs: Certs) -> None:
    dialled, dialling = certs.context("node-2", None, server=True), certs.context("node-2", None)
    for context in (dialled, dialling):
        context.set_alpn_protocols(["holdfast-raft/1"])

    async def released(peer: RawPeerConnection) -> None:
        peer.send(Opening.WELCOME.value)
        await peer.ended()

    with capture_logs() as logs:
        async with impostor(dialled, released) as address, node(certs, "node-1") as one:
            one.network.set_peers({"node-2": address})
            async with stranger(one.network.address, dialling) as visitor:
                visitor.send(b"a Raft message")
                assert await visitor.frame() == b""
            await eventually(lambda: one.network.stats().dial_failures.get("protocol"))
            await eventually(lambda: one.network.stats().rejections.get("protocol"))
            assert (one.events, one.messages) == ([], [])
    explained = {line["event"] for line in logs if "stop all nodes" in line.get("detail", "")}
    assert explained == {"peer_refused", "peer_unreachable"}


@pytest.mark.parametrize("cause", ["malformed", "no_greeting"])
async def test_session_without_a_valid_greeting_is_closed(certs: Certs, cause: str) -> None:
    def reject(_peer: str, _greeting: bytes) -> None:
        raise ValueError("not a greeting")

    context = certs.context("node-2", Kind.RAFT)
    limits = patient(handshake_timeout_s=1.0) if cause == "no_greeting" else None
    async with (
        node(certs, "node-1", greeter=Greeter(lambda: b"one", reject), allow=lambda *_: True, limits=limits) as one,
        stranger(one.network.address, context, greets=False) as visitor,
    ):
        assert await visitor.frame() == b"one"
        if cause == "malformed":
            visitor.send(b"garbage")
        assert await visitor.frame() == b""
        await eventually(lambda: one.network.stats().closed.get(cause))

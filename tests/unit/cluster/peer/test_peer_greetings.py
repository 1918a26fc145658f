"""Both ends of a Raft session exchange greetings, unless one is of a release without them."""

import pytest
from support.network.peers import Certs, RawPeerConnection, eventually, impostor, node, patient, stranger

from holdfast.cluster.peer.greeter import Greeter
from holdfast.cluster.peer.session import Opening
from holdfast.cluster.peer.tls import GREETING_PROTOCOL, Kind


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


async def test_peer_without_greetings_is_sent_none(certs: Certs) -> None:
    frames, received = [], []

    async def released(peer: RawPeerConnection) -> None:
        peer.send(Opening.WELCOME.value)
        frames.append(await peer.frame())

    async with (
        impostor(certs.context("node-2", Kind.RAFT, server=True), released) as address,
        node(certs, "node-1", greeter=recording(b"one", received)) as one,
    ):
        one.network.set_peers({"node-2": address})
        await eventually(lambda: one.connected("node-2"))
        one.network.send("node-2", b"message")
        async with stranger(one.network.address, certs.context("node-2", Kind.RAFT)) as visitor:
            assert await visitor.frame() == Opening.WELCOME.value
        await eventually(lambda: frames)
        assert (frames[0], received) == (b"message", [])


@pytest.mark.parametrize("cause", ["malformed", "no_greeting"])
async def test_session_without_a_valid_greeting_is_closed(certs: Certs, cause: str) -> None:
    def reject(_peer: str, _greeting: bytes) -> None:
        raise ValueError("not a greeting")

    context = certs.context("node-2", None)
    context.set_alpn_protocols([GREETING_PROTOCOL])
    limits = patient(handshake_timeout_s=1.0) if cause == "no_greeting" else None
    async with (
        node(certs, "node-1", greeter=Greeter(lambda: b"one", reject), allow=lambda *_: True, limits=limits) as one,
        stranger(one.network.address, context) as visitor,
    ):
        assert await visitor.frame() == b"one"
        if cause == "malformed":
            visitor.send(b"garbage")
        assert await visitor.frame() == b""
        await eventually(lambda: one.network.stats().closed.get(cause))

"""Raft links: message ordering, reconnection, session replacement, limits and shutdown."""

import asyncio
import contextlib
import gc
import os
import shutil
import ssl
from pathlib import Path

import pytest
from structlog.testing import capture_logs
from support.network.peers import (
    Certs,
    RawPeerConnection,
    closed_port,
    cluster,
    eventually,
    impostor,
    node,
    patient,
    run,
    stranger,
)

from holdfast.cluster.peer.frames import RAFT_FRAME_BYTES_MAX
from holdfast.cluster.peer.network import PeerNetwork
from holdfast.cluster.peer.session import Opening
from holdfast.cluster.peer.tls import Kind
from holdfast.proto.errors import FailedPrecondition, InvalidArgument
from holdfast.server.certificates.pki import issue_node

WELCOME = Opening.WELCOME.value


async def test_messages_reach_every_peer_in_order_with_sender_id(certs: Certs, loop: str) -> None:
    async with cluster(certs, "node-1", "node-2", "node-3") as nodes:
        sent = [b"%d" % i * (i % 50) for i in range(500)]
        for sender in nodes:
            for receiver in nodes:
                if sender is not receiver:
                    assert all(sender.network.send(receiver.node_id, payload) for payload in sent)
        for receiver in nodes:
            await eventually(lambda receiver=receiver: len(receiver.messages) == 1000)
            for sender in nodes:
                if sender is not receiver:
                    got = [payload for peer, payload in receiver.messages if peer == sender.node_id]
                    assert got == sent


async def test_message_larger_than_write_buffer_is_delivered(certs: Certs, loop: str) -> None:
    large = os.urandom(1 << 20) * 40
    async with cluster(certs, "node-1", "node-2", limits=patient(write_buffer_bytes=1000)) as (one, two):
        assert one.network.send("node-2", large)
        await eventually(lambda: two.messages)
        assert two.messages == [("node-1", large)]


async def test_message_over_the_frame_limit_is_rejected_before_it_is_sent(certs: Certs) -> None:
    async with cluster(certs, "node-1", "node-2") as (one, _):
        with pytest.raises(ValueError, match="limit"):
            one.network.send("node-2", bytes(RAFT_FRAME_BYTES_MAX + 1))
        assert one.connected("node-2")


async def test_send_without_session_reports_failure(certs: Certs) -> None:
    async with node(certs, "node-1") as one:
        one.network.set_peers({"node-2": closed_port()})
        assert not one.network.send("node-2", b"x")
        assert not one.network.send("node-9", b"x")
        await eventually(lambda: one.network.stats().dial_failures.get("connection_refused", 0) >= 2)


async def test_link_reconnects_after_peer_restart(certs: Certs, loop: str) -> None:
    async with node(certs, "node-1") as one:
        address = closed_port()
        async with node(certs, "node-2", bind=address) as two:
            one.network.set_peers({"node-2": address})
            two.network.set_peers({"node-1": one.network.address})
            await eventually(lambda: one.connected("node-2") and two.connected("node-1"))
        await eventually(lambda: not one.connected("node-2"))
        assert not one.network.send("node-2", b"lost")
        async with node(certs, "node-2", bind=address) as two:
            two.network.set_peers({"node-1": one.network.address})
            await eventually(lambda: one.connected("node-2") and two.connected("node-1"))
            assert one.network.send("node-2", b"again")
            await eventually(lambda: two.messages)
            assert two.messages == [("node-1", b"again")]


async def test_peer_disconnect_and_reconnect_are_logged_once(certs: Certs) -> None:
    async with node(certs, "node-1") as one:
        address = closed_port()
        with capture_logs() as lines:
            one.network.set_peers({"node-2": address})
            await eventually(lambda: one.network.stats().dial_failures.get("connection_refused", 0) >= 2)
            async with node(certs, "node-2", bind=address) as two:
                two.network.set_peers({"node-1": one.network.address})
                await eventually(lambda: one.connected("node-2"))
        said = [(line["event"], line["peer"]) for line in lines if line["event"].startswith("peer_reach")]
        assert said == [("peer_reachable_again", "node-2")]


async def test_peer_that_moves_is_dialed_at_its_new_address(certs: Certs) -> None:
    async with node(certs, "node-1") as one:
        one.network.set_peers({"node-2": closed_port()})
        async with node(certs, "node-2") as two:
            two.network.set_peers({"node-1": one.network.address})
            one.network.set_peers({"node-2": two.network.address})
            await eventually(lambda: one.connected("node-2"))
            async with node(certs, "node-2") as moved:
                moved.network.set_peers({"node-1": one.network.address})
                one.network.set_peers({"node-2": moved.network.address})
                assert not one.network.send("node-2", b"to the old address")
                await eventually(lambda: one.events.count(("up", "node-2")) == 2)
                assert one.network.send("node-2", b"hello")
                await eventually(lambda: moved.messages)
                assert moved.messages == [("node-1", b"hello")]
                assert two.messages == []


async def test_invalid_hostname_does_not_stop_link(certs: Certs) -> None:
    async with node(certs, "node-1") as one, node(certs, "node-2", allow=lambda *_: True) as two:
        one.network.set_peers({"node-2": "a" * 64 + ".test:8201"})
        await eventually(lambda: one.network.stats().dial_failures.get("address", 0) >= 2)
        one.network.set_peers({"node-2": two.network.address})
        await eventually(lambda: one.connected("node-2"))


async def test_closing_connection_is_idempotent(certs: Certs, loop: str) -> None:
    async with node(certs, "node-1") as one:
        host, port = one.network.address.split(":")
        context = certs.context("node-2", Kind.RAFT)
        _, writer = await asyncio.open_connection(host, int(port), ssl=context, server_hostname="")
        writer.transport.abort()
        writer.transport.close()  # as asyncio does when a dial fails late
        writer.transport.abort()
        with contextlib.suppress(ConnectionError, ssl.SSLError):
            await writer.wait_closed()


async def test_peers_that_are_dropped_lose_their_sessions_in_both_directions(certs: Certs) -> None:
    async with cluster(certs, "node-1", "node-2") as (one, two):
        one.network.set_peers({})
        await eventually(lambda: not one.connected("node-2") and not two.connected("node-1"))
        assert not one.network.send("node-2", b"x")
        await eventually(lambda: two.network.stats().dial_failures.get("not_a_member"))
        one.network.set_peers({"node-2": two.network.address})
        await eventually(lambda: one.connected("node-2") and two.connected("node-1"))


async def test_a_node_is_never_its_own_peer(certs: Certs) -> None:
    async with node(certs, "node-1", allow=lambda *_: True) as one:
        one.network.set_peers({"node-1": one.network.address})
        assert one.network._raft_links == {}
        async with stranger(one.network.address, certs.context("node-1", Kind.RAFT)) as twin:
            assert await twin.frame() == Opening.NOT_A_MEMBER.value


async def test_new_session_replaces_older_session(certs: Certs, loop: str) -> None:
    async with node(certs, "node-1", allow=lambda *_: True) as one:
        context = certs.context("node-2", Kind.RAFT)
        async with stranger(one.network.address, context) as old, stranger(one.network.address, context) as new:
            assert await old.frame() == WELCOME
            assert await new.frame() == WELCOME
            for i in range(100):
                old.send(b"old %d" % i)
            new.send(b"new")
            await old.ended()
            await eventually(lambda: one.messages)
            assert one.messages == [("node-2", b"new")]
            stats = one.network.stats()
            assert stats.closed == {"superseded": 1}
            assert stats.sessions_incoming == 1


def test_duplicate_node_does_not_displace_session(certs: Certs) -> None:
    async def main() -> None:
        async with cluster(certs, "node-1", "node-2") as (one, two):
            context = certs.context("node-2", Kind.RAFT)
            async with stranger(one.network.address, context, source="127.0.0.2") as copy:
                assert await copy.frame() == Opening.NOT_READY.value
                await copy.ended()
            assert two.network.send("node-1", b"still heard")
            await eventually(lambda: one.messages == [("node-2", b"still heard")])
            assert one.network.stats().rejections == {"runs_twice": 1}

            await two.network.stop()
            await eventually(lambda: not one.connected("node-2"))
            async with stranger(one.network.address, context, source="127.0.0.2") as moved:
                assert await moved.frame() == WELCOME, "a node that is not reached where it was may have moved"

    with capture_logs() as lines:
        run(main)
    assert [line["peer"] for line in lines if line["event"] == "peer_runs_twice"] == ["node-2"]


async def test_an_older_connection_that_finishes_tls_later_does_not_displace_the_newer(certs: Certs) -> None:
    async with node(certs, "node-1", allow=lambda *_: True) as one:
        context = certs.context("node-2", Kind.RAFT)
        async with stranger(one.network.address) as old:
            await eventually(lambda: one.network.stats().handshakes == 1)
            async with stranger(one.network.address, context) as new:
                assert await new.frame() == WELCOME
                await old.writer.start_tls(context, server_hostname="")
                await old.greet().ended()
                new.send(b"still here")
                await eventually(lambda: one.messages)
                assert one.network.stats().rejections == {"superseded": 1}


async def test_malformed_raft_message_closes_both_sessions(certs: Certs) -> None:
    async with node(certs, "node-1") as one, node(certs, "node-2") as two:

        def judge(peer: str, payload: bytes) -> None:
            raise ValueError(payload)

        events: list[str] = []
        network = PeerNetwork(node_id="node-3", bind="127.0.0.1:0", tls=certs.tls("node-3"), limits=patient())
        network.bind(on_message=judge, on_connected=events.append, on_disconnected=lambda peer: events.append("-"))
        await network.start()
        one.network.set_peers({"node-3": network.address})
        two.network.set_peers({"node-3": network.address})
        network.set_peers({"node-1": one.network.address, "node-2": two.network.address})
        await eventually(lambda: one.connected("node-3") and two.connected("node-3") and len(events) == 2)
        assert one.network.send("node-3", b"nonsense")
        await eventually(lambda: ("down", "node-3") in one.events and events.count("node-1") == 2)
        assert events.count("-") == 1
        assert two.events == [("up", "node-3")]
        await network.stop()


async def test_a_peer_that_stops_reading_is_dropped_at_the_buffer_limit(certs: Certs, loop: str) -> None:
    async def deaf(peer: RawPeerConnection) -> None:
        peer.writer.transport.pause_reading()  # type: ignore[attr-defined]
        peer.send(WELCOME)
        await asyncio.Event().wait()

    async with (
        impostor(certs.context("node-2", Kind.RAFT, server=True), deaf) as address,
        node(certs, "node-1", limits=patient(write_buffer_bytes=1 << 20)) as one,
    ):
        one.network.set_peers({"node-2": address})
        await eventually(lambda: one.connected("node-2"))
        payload = bytes(1 << 19)
        sent = 0
        while one.network.send("node-2", payload):
            sent += 1
            await asyncio.sleep(0)
        assert sent >= 2
        assert not one.network.send("node-2", b"after")
        await eventually(lambda: not one.connected("node-2"))
        assert one.network.stats().closed["buffer_full"] == 1


async def test_raft_sessions_wait_until_consensus_is_bound(certs: Certs) -> None:
    async with node(certs, "node-1") as one:
        network = PeerNetwork(node_id="node-2", bind="127.0.0.1:0", tls=certs.tls("node-2"), limits=patient())
        network.set_peers({"node-1": one.network.address})
        await network.start()
        one.network.set_peers({"node-2": network.address})
        await eventually(lambda: one.network.stats().dial_failures.get("not_ready"))
        got: list[bytes] = []
        network.bind(on_message=lambda _, m: got.append(m), on_connected=lambda _: None, on_disconnected=lambda _: None)
        await eventually(lambda: one.connected("node-2"))
        one.network.send("node-2", b"now")
        await eventually(lambda: got == [b"now"])
        await network.stop()


async def test_stopping_leaves_no_task_socket_or_file_behind(certs: Certs, loop: str) -> None:
    def open_files() -> set[str]:
        gc.collect()
        links = set()
        for name in os.listdir("/proc/self/fd"):
            with contextlib.suppress(FileNotFoundError):  # the listing's own
                links.add(os.readlink(f"/proc/self/fd/{name}"))
        return {link for link in links if link.startswith("socket:")}

    await asyncio.sleep(0)
    before = open_files()
    async with cluster(certs, "node-1", "node-2") as (one, two):
        two.network.serve("echo", lambda _, payload: asyncio.sleep(0, payload))
        assert await one.network.call("node-2", "echo", b"x", timeout_s=30) == b"x"
        async with stranger(one.network.address), stranger(two.network.address):
            await eventually(lambda: one.network.stats().handshakes + two.network.stats().handshakes == 2)
            await one.network.stop()
            await one.network.stop()
            assert one.network.stats().sessions_incoming == one.network.stats().sessions_outgoing == 0
            assert one.network._sessions == set()
    await eventually(lambda: open_files() <= before)
    assert not one.network.send("node-2", b"x")


async def test_reloaded_certificates_apply_to_new_sessions(certs: Certs, tmp_path: Path) -> None:
    for name in ("node-1.crt", "node-1.key"):
        shutil.copy2(certs.good / name, tmp_path / name)
    async with node(certs, "node-1", tls=certs.tls("node-1", tmp_path), allow=lambda *_: True) as one:
        context = certs.context("node-2", Kind.RAFT)
        async with stranger(one.network.address, context) as before:
            first = before.writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
            assert await before.frame() == WELCOME
            (tmp_path / "node-1.key").write_bytes(b"half a key")
            with pytest.raises(FailedPrecondition, match="private key"):
                one.network.reload_certificates()
            for name in ("ca.crt", "ca.key"):
                shutil.copy2(certs.good / name, tmp_path / name)
            for name in ("node-1.crt", "node-1.key"):
                (tmp_path / name).unlink()
            issue_node(tmp_path, "node-1")
            one.network.reload_certificates()
            async with stranger(one.network.address, certs.context("node-3", Kind.RAFT)) as after:
                assert await after.frame() == WELCOME
                second = after.writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
                assert first != second
                before.send(b"the open session stays")
                await eventually(lambda: one.messages)


def test_invalid_settings_are_rejected_with_hint(certs: Certs, tmp_path: Path) -> None:
    with pytest.raises(InvalidArgument) as caught:
        PeerNetwork(node_id="node-1", bind="nowhere", tls=certs.tls("node-1"))
    assert caught.value.field == "cluster.bind"
    with pytest.raises(FailedPrecondition, match="node id"):
        PeerNetwork(node_id="node-2", bind="127.0.0.1:0", tls=certs.tls("node-1"))
    with pytest.raises(FailedPrecondition, match="cannot be read"):
        PeerNetwork(node_id="node-4", bind="127.0.0.1:0", tls=certs.tls("node-4"))
    mixed = certs.tls("node-1")
    with pytest.raises(FailedPrecondition, match="private key"):
        PeerNetwork(
            node_id="node-1",
            bind="127.0.0.1:0",
            tls=type(mixed)(mixed.cert_file, certs.good / "node-2.key", mixed.ca_file),
        )
    (tmp_path / "ca.crt").write_text("nothing")
    with pytest.raises(FailedPrecondition, match="CA"):
        PeerNetwork(
            node_id="node-1", bind="127.0.0.1:0", tls=type(mixed)(mixed.cert_file, mixed.key_file, tmp_path / "ca.crt")
        )


async def test_port_in_use_is_reported(certs: Certs) -> None:
    async with node(certs, "node-1") as one:
        second = PeerNetwork(node_id="node-2", bind=one.network.address, tls=certs.tls("node-2"))
        with pytest.raises(FailedPrecondition, match="cannot be opened"):
            await second.start()


async def test_peer_port_requires_tls_1_3(certs: Certs) -> None:
    async with node(certs, "node-1", allow=lambda *_: True) as one:
        old = certs.context("node-2", Kind.RAFT)
        old.maximum_version = ssl.TLSVersion.TLSv1_2
        with pytest.raises((ssl.SSLError, ConnectionError)):
            async with stranger(one.network.address, old):
                pass
        async with stranger(one.network.address, certs.context("node-2", Kind.RAFT)) as new:
            assert new.writer.get_extra_info("ssl_object").version() == "TLSv1.3"

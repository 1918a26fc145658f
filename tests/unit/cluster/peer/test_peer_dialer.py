"""An abandoned dial leaves no session behind, since shutdown waits for every session."""

import asyncio
import contextlib
import socket
import ssl
from typing import Any

from support.network.peers import PATIENCE_S, Certs, patient

from holdfast.cluster.peer.dialer import Dialer
from holdfast.cluster.peer.session import Session, accept_any_lineage
from holdfast.cluster.peer.stats import Counters
from holdfast.cluster.peer.tls import Kind, load_contexts


class CancellingOwner:
    """Cancels the dial as soon as TLS is established, as its timeout does after a stall of the event loop."""

    dial: asyncio.Task[Session]
    session: Session
    closed_count = 0

    def session_made(self, session: Session) -> None:
        self.session = session
        self.dial.cancel()

    def session_frame(self, session: Session, payload: bytes) -> None:
        raise AssertionError("the peer sends no frame")

    def session_closed(self, session: Session) -> None:
        self.closed_count += 1


async def test_dial_cancelled_at_end_of_handshake_closes_its_session(certs: Certs, loop: str) -> None:
    contexts, owner, sessions = load_contexts(certs.tls("node-1"), "node-1"), CancellingOwner(), set[Session]()
    dialer = Dialer(
        contexts=lambda: contexts,
        judge=accept_any_lineage,
        limits=patient(),
        counters=Counters(),
        sessions=sessions,
    )
    client, server = contexts.clients[Kind.RAFT], certs.context("node-2", Kind.RAFT, server=True)

    def wrap_with_response(incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, **options: Any) -> ssl.SSLObject:
        """Have the peer respond before the dialling task learns that TCP is connected."""
        ours = ssl.SSLContext.wrap_bio(client, incoming, outgoing, **options)
        for end in (ours, server.wrap_bio(outgoing, incoming, server_side=True)):
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
        return ours

    client.wrap_bio = wrap_with_response
    with socket.create_server(("127.0.0.1", 0)) as port:
        owner.dial = asyncio.create_task(dialer.dial("node-2", f"127.0.0.1:{port.getsockname()[1]}", Kind.RAFT, owner))
        await asyncio.wait([owner.dial])
        await asyncio.wait_for(owner.session.closed.wait(), PATIENCE_S)
    assert not sessions
    assert owner.closed_count == 1

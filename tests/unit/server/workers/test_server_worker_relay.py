"""Calls that a worker relays to the main process."""

import asyncio
import socket

from structlog.testing import capture_logs
from support.node.http_wire import connect

from holdfast.gateways.asgi import Receive, Scope, Send
from holdfast.server.workers.link import Link
from holdfast.server.workers.relay import Relay, serve_relayed


async def test_an_upload_that_the_client_abandons_is_not_logged_as_an_internal_error() -> None:
    loop, received, ended = asyncio.get_running_loop(), asyncio.Event(), asyncio.Event()

    async def upload(scope: Scope, receive: Receive, send: Send) -> None:
        try:
            while (await receive())["more_body"]:
                received.set()
        finally:
            ended.set()

    main, worker = (Link(on_closed=lambda: None, on_fatal=lambda _error: None) for _ in range(2))
    for link, end in zip((main, worker), socket.socketpair(), strict=True):
        await loop.create_unix_connection(lambda link=link: link, sock=end)
    serve_relayed(main, upload)
    with capture_logs() as logs:
        async with asyncio.timeout(60), connect(Relay(worker)) as wire:
            await wire.send(b"POST / HTTP/1.0\r\nContent-Length: 9\r\n\r\npart")
            await received.wait()
            await wire.settle()
            wire.close()
            await ended.wait()
    main.close()
    worker.close()
    await asyncio.sleep(0)
    assert logs == []

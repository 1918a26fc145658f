"""Vault's `sys/monitor`: turns repeated reads of the node's log into one streamed response.

Every read is authorized and audited, so the stream ends when its token is revoked. If the node can no longer do that,
as when it is sealed, a last page has the lines that say why.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any

from holdfast.core.request import Operation, Request, Response
from holdfast.gateways.asgi import Receive, Send
from holdfast.gateways.common.call import Call, request_of
from holdfast.gateways.common.interceptor import Entry, with_stall_timeout
from holdfast.proto.errors import HoldfastError, PermissionDenied

MONITOR_PATH = "sys/monitor"
MONITOR_ENTRY = Entry(name="Vault/monitor", stream_s=6 * 3600.0)

_HEADERS = [(b"content-type", b"text/plain; charset=utf-8"), (b"cache-control", b"no-store")]


async def stream_log(
    handle: Callable[[Request], Awaitable[Response]], query: Mapping[str, Any], receive: Receive, send: Send, call: Call
) -> None:
    """Send log lines until the client disconnects or a read fails. Only the first read's error is raised."""

    async def read(after: int | None) -> Mapping[str, Any]:
        response = await handle(
            request_of(call, Operation.READ, MONITOR_PATH, {**query, "after": after}, vault_api=True)
        )
        if response.data is None:  # a policy requires approval
            raise PermissionDenied("the log cannot be streamed while a policy requires approval for sys/monitor")
        return response.data

    page = await read(None)
    await send({"type": "http.response.start", "status": 200, "headers": _HEADERS})
    disconnect = asyncio.ensure_future(_wait_for_disconnect(receive))
    try:
        with suppress(HoldfastError):
            while not disconnect.done():
                body = "".join(f"{line}\n" for line in page["lines"]).encode()
                await with_stall_timeout(send({"type": "http.response.body", "body": body, "more_body": True}))
                if page.get("is_last"):
                    break
                page = await read(page["after"])
    finally:
        disconnect.cancel()
    await send({"type": "http.response.body", "body": b""})


async def _wait_for_disconnect(receive: Receive) -> None:
    while (await receive())["type"] != "http.disconnect":
        pass

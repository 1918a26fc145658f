"""Vault's `sys/storage/raft/snapshot`: GET downloads a snapshot, and POST uploads one to restore or to load."""

from collections.abc import AsyncIterator
from contextlib import aclosing
from string import punctuation
from urllib.parse import quote

from holdfast.core.mounts.resolved_route import resolve_route
from holdfast.core.request import Operation, Response
from holdfast.gateways.asgi import Receive, Send
from holdfast.gateways.common.call import Call, request_of
from holdfast.gateways.common.interceptor import Entry, with_stall_timeout
from holdfast.gateways.common.snapshots import FORCE_PATH, LOAD_PATH, SNAPSHOT_PATH, STREAM_S_MAX, SnapshotStreams
from holdfast.gateways.vault.requests import query_flag
from holdfast.gateways.vault.responses import NO_CONTENT, VaultResponse, build_response
from holdfast.proto.errors import HoldfastError, Unavailable, Unimplemented
from holdfast.proto.snapshot_archive import Packer, unpacked

SNAPSHOT_PATHS = frozenset((SNAPSHOT_PATH, FORCE_PATH, LOAD_PATH))
SNAPSHOT_ENTRY = Entry(name="Vault/snapshot", stream_s=STREAM_S_MAX)

_SAFETY_COPY_HEADER = b"x-holdfast-safety-copy"
_UNESCAPED = " " + punctuation.replace("%", "")

_HEADERS = [
    (b"content-type", b"application/gzip"),
    (b"content-disposition", b'attachment; filename="holdfast.snapshot"'),
    (b"cache-control", b"no-store"),
]


class DownloadAborted(HoldfastError):
    """The download failed after its status was sent, so the stream must be aborted."""


async def serve_snapshot(
    streams: SnapshotStreams, method: str, path: str, receive: Receive, send: Send, call: Call, *, query: bytes = b""
) -> VaultResponse | None:
    """Return the response, or None if it was already streamed. Raises DownloadAborted if the download is incomplete."""
    if method in ("POST", "PUT") and path == LOAD_PATH:
        request = request_of(call, Operation.UPDATE, path)
        snapshot_id = await streams.load(request, unpacked(_parts(receive)))
        return build_response(
            Response(data={"snapshot_id": snapshot_id}), request.operation, resolve_route("", path), request.id
        )
    if method in ("POST", "PUT"):
        request = request_of(call, Operation.UPDATE, path)
        restored = await streams.restore(
            request,
            unpacked(_parts(receive)),
            force=path == FORCE_PATH,
            drill=query_flag(query, "drill"),
            skip_safety_copy=query_flag(query, "skip_safety_copy"),
            revive=query_flag(query, "revive"),
        )
        response = NO_CONTENT
        if restored.warnings:
            warned = Response(warnings=restored.warnings)
            response = build_response(warned, request.operation, resolve_route("", path), request.id)
        if not (way_back := (restored.data or {}).get("safety_copy")):
            return response
        # Vault's clients expect no body. The text contains a path, which may have any character.
        return response._replace(headers=((_SAFETY_COPY_HEADER, quote(way_back, safe=_UNESCAPED).encode()),))
    if method != "GET" or path != SNAPSHOT_PATH:
        raise Unimplemented("use GET to save a snapshot and POST to restore one")
    started, archive = False, Packer()
    try:
        async with aclosing(streams.save(request_of(call, Operation.READ, path))) as parts:
            async for part in parts:
                if not started:
                    started = True
                    await send({"type": "http.response.start", "status": 200, "headers": _HEADERS})
                await with_stall_timeout(
                    send({"type": "http.response.body", "body": archive.pack(part.data), "more_body": True})
                )
    except HoldfastError as error:
        if started:
            raise DownloadAborted("the snapshot was truncated: save it again") from error
        raise
    await send({"type": "http.response.body", "body": archive.end()})
    return None


async def _parts(receive: Receive) -> AsyncIterator[bytes]:
    more = True
    while more:
        event = await with_stall_timeout(receive())
        if event["type"] == "http.disconnect":
            raise Unavailable("the client disconnected before its snapshot was complete")
        more = event.get("more_body", False)
        if body := event.get("body", b""):
            yield body

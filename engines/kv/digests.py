"""Describes all secrets of a mount, a page at a time, so that an import can be verified without a request for each."""

import hashlib
from collections.abc import Mapping
from contextlib import aclosing
from functools import partial
from typing import Any

from holdfast.common import json_codec, json_worker
from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.walking import scan_tree
from holdfast.engines.kv.records import decode_secret, read_version
from holdfast.engines.kv.secret import Secret
from holdfast.engines.kv.unversioned import decode_unversioned, is_unversioned
from holdfast.proto.errors import FailedPrecondition

PAGE_VERSIONS = 1000
_PAGE_BYTES = 1 << 20
"""A page ends after this many versions, or this many bytes of paths and metadata."""


async def read_digests(ctx: HandlerContext, view: StorageView) -> Response:
    """Return the secrets after the path `after`, in storage order. The response's `after` is empty on the last page."""
    secrets: list[dict[str, Any]] = []
    versions = size = 0
    async with aclosing(scan_tree(view, "meta", ctx.data["after"])) as paths:
        async for path in paths:
            record = await view.get(f"meta/{path}")
            if record is None:
                continue
            if is_unversioned(record):
                text = decode_unversioned(record).data
                data = await json_worker.parse(text, json_codec.loads, text)
                secrets.append({"path": path, "data": await _digest(data)})
                versions += 1
            elif (secret := decode_secret(record)) is not None and secret.deleted is None:
                secrets.append({"path": path, **await _describe(ctx, view, secret)})
                versions += max(1, len(secret.versions))
            size += len(path) + len(record)
            if versions >= PAGE_VERSIONS or size >= _PAGE_BYTES:
                return Response(data={"secrets": secrets, "after": path})
    return Response(data={"secrets": secrets, "after": ""})


async def _describe(ctx: HandlerContext, view: StorageView, secret: Secret) -> dict[str, Any]:
    """Return a secret's settings and, for each version, its deletion time and digest, or None if it is destroyed."""
    properties: dict[str, Any] = {
        "current_version": secret.newest,
        "max_versions": secret.max_versions,
        "cas_required": secret.cas_required,
        "custom_metadata": secret.custom_metadata or {},
    }
    async for number, version in paced(secret.versions.items()):
        if version.destroyed:
            properties[f"version {number}"] = None
            continue
        try:
            digest = await _digest(await read_version(ctx, view, secret, number))
        except FailedPrecondition, BadRecord:
            digest = "unreadable"
        properties[f"version {number}"] = [int(version.deletion.timestamp()) if version.deletion else 0, digest]
    return properties


async def _digest(data: Mapping[str, Any]) -> str:
    text = await json_worker.run_if(json_codec.is_expensive_value(data), partial(json_codec.canonical, data))
    return hashlib.sha256(text.encode()).hexdigest()

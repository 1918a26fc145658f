"""Paths for random bytes and hashes, which `sys/tools/` and the transit engine have alike. Nothing is stored."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Mapping

from holdfast.core.plugin.contract import HandlerContext, OperationSpec, PathSpec, StorageView
from holdfast.core.plugin.fields import Base64, Field, Integer, Text
from holdfast.core.request import Operation, Response
from holdfast.proto.errors import InvalidArgument

RANDOM_BYTES_MAX = 128 * 1024

_HASHES = {
    "sha2-224": "sha224",
    "sha2-256": "sha256",
    "sha2-384": "sha384",
    "sha2-512": "sha512",
    "sha3-224": "sha3_224",
    "sha3-256": "sha3_256",
    "sha3-384": "sha3_384",
    "sha3-512": "sha3_512",
}


_SOURCES = ("platform", "seal", "all")
_FORMAT = Text("hex or base64.", choices=("hex", "base64"))
_RANDOM: Mapping[str, Field] = {
    "bytes": Integer("How many.", default=32, minimum=1, maximum=RANDOM_BYTES_MAX),
    "source": Text("Where they come from; the node's own generator in each case.", choices=_SOURCES),
    "format": _FORMAT,
}
_HASH: Mapping[str, Field] = {
    "input": Base64("What to hash, in base64."),
    "algorithm": Text("The algorithm.", choices=tuple(_HASHES)),
    "format": _FORMAT,
}


async def _random(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    in_path = {"bytes": ctx.fields.get("count"), "source": ctx.fields.get("origin")}
    if in_path["bytes"] in _SOURCES:
        in_path = {"source": in_path["bytes"]}
    given = {name: _RANDOM[name].read(value, name) for name, value in in_path.items() if value is not None}
    count = given.get("bytes", ctx.data["bytes"])
    return Response(data={"random_bytes": _shown(ctx.random_bytes(count), ctx.data["format"] or "base64")})


async def _hash(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    algorithm = ctx.fields.get("name") or ctx.data["algorithm"] or "sha2-256"
    if algorithm not in _HASHES:
        raise InvalidArgument(f"the algorithm must be one of {', '.join(_HASHES)}", field="algorithm")
    digest = hashlib.new(_HASHES[algorithm], (ctx.data["input"] or b"")).digest()
    return Response(data={"sum": _shown(digest, ctx.data["format"] or "hex")})


def _shown(value: bytes, form: str) -> str:
    return value.hex() if form == "hex" else base64.b64encode(value).decode()


_DRAW = {Operation.UPDATE: OperationSpec(_random, "Draw random bytes.", _RANDOM, in_turn=False, reads=True)}
_DIGEST = {Operation.UPDATE: OperationSpec(_hash, "Hash some bytes.", _HASH, in_turn=False, reads=True)}
_COUNT = {"count": "How many bytes."}
_COUNT_OR_SOURCE = {"count": "How many bytes, or a source."}

TOOL_PATHS = (
    PathSpec("random", _DRAW, "Random bytes."),
    PathSpec("random/{count}", _DRAW, "Random bytes.", captures=_COUNT_OR_SOURCE),
    PathSpec("random/{origin}/{count}", _DRAW, "Random bytes.", captures={**_COUNT, "origin": "As source."}),
    PathSpec("hash", _DIGEST, "A hash."),
    PathSpec("hash/{name}", _DIGEST, "A hash.", captures={"name": "The algorithm."}),
)

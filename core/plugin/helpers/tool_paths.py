"""The random and hash paths that `sys/tools/` and the transit engine share. They store nothing."""

import base64
import hashlib
from collections.abc import Mapping
from functools import partial

from holdfast.core.plugin.fields import Base64, Field, Integer, NotNull, Text
from holdfast.core.plugin.internal.contract import HandlerContext, OperationSpec, PathSpec, StorageView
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
_FORMAT = Text("Output encoding: hex or base64.", choices=("hex", "base64"), null_value=NotNull())
_RANDOM: Mapping[str, Field] = {
    "bytes": Integer(
        "Number of bytes to generate.", default=32, minimum=1, maximum=RANDOM_BYTES_MAX, null_value=NotNull("count")
    ),
    "source": Text(
        "Entropy source, for Vault compatibility. Every value uses the node's own generator.", choices=_SOURCES
    ),
    "format": _FORMAT,
}
_HASH: Mapping[str, Field] = {
    "input": Base64("Base64-encoded data to hash.", null_value=""),
    "algorithm": Text("Hash algorithm. Defaults to sha2-256.", choices=tuple(_HASHES), null_value=NotNull("name")),
    "format": _FORMAT,
}


async def _random(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    in_path = {"bytes": ctx.fields.get("count"), "source": ctx.fields.get("origin")}
    if in_path["bytes"] in _SOURCES:
        in_path = {"source": in_path["bytes"]}
    from_path = {name: _RANDOM[name].read(value, name) for name, value in in_path.items() if value is not None}
    count = from_path.get("bytes", ctx.data["bytes"])
    return Response(data={"random_bytes": _encode(ctx.random_bytes(count), ctx.data["format"] or "base64")})


async def _hash(ctx: HandlerContext, view: StorageView, *, requires_input: bool) -> Response:  # noqa: ARG001
    if requires_input and ctx.vault_api and ctx.data["input"] is None:
        raise InvalidArgument("input missing: send the data to hash, in base64", field="input")
    algorithm = ctx.fields.get("name") or ctx.data["algorithm"] or "sha2-256"
    if algorithm not in _HASHES:
        raise InvalidArgument(f"the algorithm must be one of {', '.join(_HASHES)}", field="algorithm")
    digest = hashlib.new(_HASHES[algorithm], (ctx.data["input"] or b"")).digest()
    return Response(data={"sum": _encode(digest, ctx.data["format"] or "hex")})


def _encode(value: bytes, form: str) -> str:
    return value.hex() if form == "hex" else base64.b64encode(value).decode()


_DRAW = {Operation.UPDATE: OperationSpec(_random, "Generate random bytes.", _RANDOM, serialize=False, reads=True)}
_COUNT = {"count": "Number of bytes to generate."}
_COUNT_OR_SOURCE = {"count": "Number of bytes to generate, or an entropy source."}


def tool_paths(*, requires_input: bool = False) -> tuple[PathSpec, ...]:
    """Return the paths. requires_input: on Vault's API, `hash` rejects a request without `input`."""
    digest = {
        Operation.UPDATE: OperationSpec(
            partial(_hash, requires_input=requires_input), "Hash the input data.", _HASH, serialize=False, reads=True
        )
    }
    return (
        PathSpec("random", _DRAW, "Generates random bytes."),
        PathSpec(
            "random/{count}",
            _DRAW,
            "Generates random bytes, with the byte count or the entropy source in the path.",
            captures=_COUNT_OR_SOURCE,
        ),
        PathSpec(
            "random/{origin}/{count}",
            _DRAW,
            "Generates random bytes, with the entropy source and the byte count in the path.",
            captures={**_COUNT, "origin": "Entropy source, like the source parameter."},
        ),
        PathSpec("hash", digest, "Hashes the input data with the algorithm in the algorithm parameter."),
        PathSpec(
            "hash/{name}",
            digest,
            "Hashes the input data with the algorithm named in the path.",
            captures={"name": "Hash algorithm. Defaults to sha2-256."},
        ),
    )


TOOL_PATHS = tool_paths()

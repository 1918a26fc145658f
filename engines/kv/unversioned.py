"""Unversioned secrets, as in Vault's KV version 1: a path holds one object, and a write replaces it.

meta/<path>   the object and the time of its last write (`UnversionedSecret`); version 2 stores metadata under the same
key

Enabling versioning (`holdfast kv enable-versioning`) therefore moves no data: version 2 reads an `UnversionedSecret` as
a secret with one version, and converts it on the next write.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

import msgspec

from holdfast.common import json_codec, json_worker
from holdfast.common.kv_paths import missing_secret
from holdfast.core.plugin import Duration, HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.bad_records import BadRecord, NewerRecord, undecodable
from holdfast.core.plugin.effects import Effect, with_effects
from holdfast.core.plugin.helpers.json_data import encode_data, respond_with
from holdfast.engines.kv.fields import PAGE
from holdfast.engines.kv.listing.names import Lister
from holdfast.engines.kv.listing.search import SEARCH, SearchingLister
from holdfast.engines.kv.restore.erasures import record_erasure
from holdfast.proto.errors import InvalidArgument

_FORMAT = "plain-1"


class UnversionedSecret(msgspec.Struct, frozen=True, array_like=True):
    """A stored unversioned secret; `data` is JSON. Encoded as an array, whereas versioned metadata is a map."""

    format: str
    written: datetime
    data: bytes

    def __repr__(self) -> str:
        return "<UnversionedSecret>"

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self)


def encode_unversioned(data: bytes, written: datetime) -> bytes:
    """Return the record of an unversioned secret whose data is the JSON `data`."""
    return UnversionedSecret(_FORMAT, written, data).encode()


def is_unversioned(record: bytes) -> bool:
    """Return whether a record is an unversioned secret (a MessagePack array of three elements)."""
    return record[:1] == b"\x93"


def decode_unversioned(record: bytes) -> UnversionedSecret:
    """Parse an unversioned secret. Raise BadRecord if it is malformed or has an unsupported format."""
    try:
        plain = msgspec.msgpack.decode(record, type=UnversionedSecret)
    except msgspec.MsgspecError, ValueError:
        raise undecodable("an unversioned secret", record) from None
    if plain.format != _FORMAT:
        raise NewerRecord("an unversioned secret has an unsupported format: upgrade this node", record)
    return plain


class UnversionedEngine:
    """The engine for unversioned secrets. All state is in the storage view."""

    help = "Unversioned secrets, compatible with Vault's KV version 1. A write replaces the secret."

    def __init__(self, *extra_paths: PathSpec) -> None:
        self._extra_paths = extra_paths

    @property
    def type(self) -> str:
        return "kv"

    def paths(self) -> Sequence[PathSpec]:
        return (*_SERVING, *self._extra_paths)


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    record = await view.get(_path(ctx.fields))
    if record is None:
        raise missing_secret()
    if not is_unversioned(record):
        raise BadRecord("an unversioned mount contains a record of another kind", record)
    text = decode_unversioned(record).data
    response = await respond_with(ctx, text)
    data = await json_worker.run(_refresh_fields, text) if response.data is None else response.data
    default_s = (ctx.lease_ttl_s or ctx.longest_ttl_s) if ctx.vault_api else ctx.mount_ttl_s
    return msgspec.structs.replace(response, lease_duration_s=_refresh_s(data) or default_s)


class _RefreshFields(msgspec.Struct):
    ttl: msgspec.Raw = msgspec.Raw()
    lease: msgspec.Raw = msgspec.Raw()


def _refresh_fields(text: bytes) -> Mapping[str, Any]:
    """Parse only the fields `ttl` and `lease` of a secret."""
    fields = msgspec.structs.asdict(msgspec.json.decode(text, type=_RefreshFields))
    return {name: json_codec.loads(bytes(value)) for name, value in fields.items() if value}


def _refresh_s(data: Mapping[str, Any]) -> int:
    """Return the refresh interval for clients from the secret's `ttl` or `lease` key, as Vault does, or 0."""
    try:
        return int(_REFRESH.read(data.get("ttl", data.get("lease", 0)), "ttl"))
    except InvalidArgument:  # the key is ordinary data, not a duration
        return 0


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    if not ctx.data:
        raise InvalidArgument("the request has no data: send at least one key-value pair", field="data")
    encoded = await encode_data(dict(ctx.data))
    view.put(_path(ctx.fields), encode_unversioned(encoded, ctx.now))
    return Response()


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    record = await view.get(_path(ctx.fields))
    if record is not None and is_unversioned(record):
        await record_erasure(view, ctx.fields["path"], decode_unversioned(record).written, ctx.now)
    view.delete(_path(ctx.fields))
    return Response()


async def _exists(ctx: HandlerContext, view: StorageView) -> bool:
    return await view.get(_path(ctx.fields)) is not None


def _path(fields: Mapping[str, str]) -> str:
    return f"meta/{fields['path']}"


_REFRESH = Duration("How soon clients should read the secret again.")

_WRITE = OperationSpec(_write, "Write the secret. The request's key-value pairs replace its data.", free_form=True)

_LIST = Effect("secret.list", "list {path...}")

_EFFECTS = (
    _LIST,
    Effect("secret.read", "read {path...}"),
    Effect("secret.write", "update {path...}"),
    Effect("secret.delete", "delete {path...}"),
)

_PATHS: tuple[PathSpec, ...] = (
    PathSpec(
        "{path...}",
        {
            Operation.READ: OperationSpec(_read, "Read the secret."),
            Operation.CREATE: _WRITE,
            Operation.UPDATE: _WRITE,
            Operation.DELETE: OperationSpec(_delete, "Delete the secret."),
            Operation.LIST: OperationSpec(
                SearchingLister(Lister("", _LIST)),
                "List the keys under a path, or search below it.",
                {**PAGE, **SEARCH},
                filters_list=True,
            ),
        },
        "An unversioned secret.",
        captures={"path": "The path of the secret, relative to the mount."},
        exists=_exists,
    ),
)

_SERVING = with_effects(_PATHS, _EFFECTS)

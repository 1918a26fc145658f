"""The paths that store the secrets of a Vault snapshot. They work only during an import (`OperationSpec.imports`).

Unlike `importing.py`, they reproduce Vault's state exactly, apply no retention, and are idempotent.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping
from typing import Any

import msgspec

from holdfast.core.plugin import (
    Field,
    Handler,
    HandlerContext,
    Integer,
    Object,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.forms import Objects
from holdfast.core.plugin.helpers.json_data import encode_data
from holdfast.core.request import PATH_BYTES_MAX
from holdfast.engines.kv.attribution import ACTOR, Actor, imported_actors, with_actors
from holdfast.engines.kv.digests import read_digests
from holdfast.engines.kv.fields import SETTINGS, Timestamp, settings
from holdfast.engines.kv.importing import SECRETS_MAX, VERSION_FIELDS, VERSION_NUMBER_MAX
from holdfast.engines.kv.records import decode_secret, new_secret, put_metadata, version_data_key
from holdfast.engines.kv.secret import MAX_VERSIONS_LIMIT
from holdfast.engines.kv.unversioned import encode_unversioned
from holdfast.engines.kv.versions import Version
from holdfast.proto.errors import InvalidArgument

_YIELD_EVERY = 20
"""How many secrets to import before yielding to the event loop."""

_SETTINGS = {
    name: SETTINGS[name] for name in ("max_versions", "cas_required", "delete_version_after", "custom_metadata")
}
_PATH = Text("The path of the secret, relative to the mount.", required=True, bytes_max=PATH_BYTES_MAX)

_VERSIONED: Mapping[str, Field] = {
    "path": _PATH,
    "created_time": Timestamp("When the secret was created."),
    "updated_time": Timestamp("When the secret was last updated."),
    "oldest_version": Integer("The value of oldest_version in Vault.", default=0, maximum=VERSION_NUMBER_MAX),
    "versions": Objects("The versions, oldest first.", members=VERSION_FIELDS),
    "last_updated_by": ACTOR,
    **_SETTINGS,
}
_UNVERSIONED: Mapping[str, Field] = {"path": _PATH, "data": Object("The secret.", required=True, secret=True)}


async def _import_versioned(ctx: HandlerContext, view: StorageView) -> Response:
    """Store secrets. Versions are merged with those already stored, so a long history can span several requests."""
    async for entry in _entries(ctx):
        before = decode_secret(await view.get(f"meta/{entry['path']}"))
        secret = before or new_secret(ctx, entry["created_time"])
        if not secret.id:
            raise InvalidArgument("an unversioned secret exists at the path of an imported secret", field="secrets")
        versions = dict(secret.versions)
        for version in entry["versions"]:
            number, data = version["version"], version["data"]
            if version["destroyed"] == (data is not None):
                raise InvalidArgument("each version must either have data or be destroyed", field="versions.data")
            versions[number] = Version(version["created_time"] or ctx.now, version["deletion_time"], data is None)
            if data is None:
                view.delete(version_data_key(secret, number))
            else:
                view.put(version_data_key(secret, number), await encode_data(data))
        if len(versions) > MAX_VERSIONS_LIMIT:
            raise InvalidArgument(f"a secret can have at most {MAX_VERSIONS_LIMIT} versions", field="versions")
        secret = msgspec.structs.replace(
            secret,
            updated=entry["updated_time"] or secret.updated,
            newest=max(versions, default=0),
            oldest=entry["oldest_version"],
            versions=dict(sorted(versions.items())),
            **settings(entry, _SETTINGS),
        )
        if last := entry["last_updated_by"]:
            created, deleted = (imported_actors(entry["versions"], name) for name in ("created_by", "deleted_by"))
            secret = with_actors(secret, Actor(**last), created, deleted)
        await put_metadata(view, entry["path"], before, secret)
    return Response()


async def _import_unversioned(ctx: HandlerContext, view: StorageView) -> Response:
    if not ctx.data["secrets"]:
        return await read_digests(ctx, view)
    async for entry in _entries(ctx):
        view.put(f"meta/{entry['path']}", encode_unversioned(await encode_data(entry["data"]), ctx.now))
    return Response()


async def _entries(ctx: HandlerContext) -> AsyncIterator[Mapping[str, Any]]:
    """Yield the secrets of a request, and let the event loop run between them."""
    for index, entry in enumerate(ctx.data["secrets"], 1):
        yield entry
        if not index % _YIELD_EVERY:
            await asyncio.sleep(0)


def _declare(handler: Handler, parameters: Mapping[str, Field], **more: Field) -> OperationSpec:
    fields = {"secrets": Objects("The secrets.", required=not more, members=parameters, count_max=SECRETS_MAX), **more}
    return OperationSpec(handler, _HELP, fields, serialize=False, imports=True)


_HELP = "Import secrets from a Vault snapshot."
_AFTER = Text("Return the digests of the secrets after this path.", bytes_max=PATH_BYTES_MAX)
_DIGESTS = OperationSpec(read_digests, "Read the digests of all secrets.", {"after": _AFTER}, imports=True)

VERSIONED_IMPORT_PATH = PathSpec(
    "import-snapshot", {Operation.UPDATE: _declare(_import_versioned, _VERSIONED), Operation.READ: _DIGESTS}, _HELP
)

UNVERSIONED_IMPORT_PATH = PathSpec(
    "", {Operation.PATCH: _declare(_import_unversioned, _UNVERSIONED, after=_AFTER)}, _HELP
)
"""A PATCH of the mount itself, because every other path of an unversioned mount can be a secret's. Without `secrets`,
it returns the digests."""

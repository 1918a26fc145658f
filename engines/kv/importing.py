"""Import of secrets from another store, preserving version numbers, timestamps and settings.

Versions are only appended, so existing history is never rewritten. Each request is atomic.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

import msgspec

from holdfast.common.json_codec import encode
from holdfast.core.plugin import Boolean, Field, HandlerContext, Integer, Object, Operation, Response, StorageView, Text
from holdfast.core.plugin.forms import Objects
from holdfast.engines.kv import effects
from holdfast.engines.kv.fields import SETTINGS, Timestamp, settings
from holdfast.engines.kv.records import load_for_update, new_secret, prune, read_settings, store, version_data_key
from holdfast.engines.kv.responses import version_metadata
from holdfast.engines.kv.transit_encryption import transit_encrypt
from holdfast.engines.kv.versions import Version
from holdfast.proto.errors import Conflict, HoldfastError, InvalidArgument

VERSION_NUMBER_MAX = 2**31 - 1

SECRETS_MAX = 500
"""The maximum number of secrets in one request."""

_YIELD_EVERY = 20
"""How many secrets to import before yielding to the event loop: a few milliseconds of work."""

VERSION_FIELDS: Mapping[str, Field] = {
    "version": Integer(
        "The version number: the current version plus one, or any number if the secret has no version.",
        required=True,
        minimum=1,
        maximum=VERSION_NUMBER_MAX,
    ),
    "created_time": Timestamp("When the version was written. Defaults to now."),
    "deletion_time": Timestamp("When the version was or will be deleted."),
    "destroyed": Boolean("Whether the version's data was permanently destroyed.", default=False),
    "data": Object("The version's data. Omit it for a destroyed version.", secret=True),
}
IMPORT: Mapping[str, Field] = {
    "versions": Objects(
        "The versions, oldest first.",
        required=True,
        members=VERSION_FIELDS,
    ),
    "created_time": Timestamp("When the secret was created. Used only if the secret does not exist yet."),
    **SETTINGS,
}

IMPORT_ALL: Mapping[str, Field] = {
    "secrets": Objects(
        "The secrets, each with its path and the parameters of import/<path>. The import is atomic.",
        required=True,
        members={
            "path": Text("The path of the secret, relative to the mount.", required=True, bytes_max=768),
            **IMPORT,
        },
        count_max=SECRETS_MAX,
    ),
}


async def import_secrets(ctx: HandlerContext, view: StorageView) -> Response:
    """Run `import_versions` for several secrets. An error's details give the 1-based index of the failed secret."""
    for index, entry in enumerate(ctx.data["secrets"], 1):
        try:
            await import_versions(msgspec.structs.replace(ctx, fields={"path": entry["path"]}, data=entry), view)
        except HoldfastError as error:
            error.details = {**error.details, "secret": str(index)}
            raise
        if not index % _YIELD_EVERY:
            await asyncio.sleep(0)
    return Response(data={"imported": len(ctx.data["secrets"])})


async def import_versions(ctx: HandlerContext, view: StorageView) -> Response:
    """Append versions with their original numbers and timestamps.

    Settings are applied first, so that the source's `max_versions` governs retention. Raise Conflict if a version
    number does not directly follow the newest version.
    """
    before, mount = await load_for_update(ctx, view), await read_settings(view, vault_mode=ctx.vault_mode)
    await ctx.authorize(effects.IMPORT)
    await ctx.authorize(effects.WRITE, operation=Operation.CREATE if before is None else Operation.UPDATE)
    await effects.authorize_metadata_changes(ctx, before)
    secret = before or new_secret(ctx, ctx.data["created_time"] or ctx.data["versions"][0]["created_time"])
    secret = secret.with_settings(**settings(ctx.data, SETTINGS))
    for entry in ctx.data["versions"]:
        number, data = entry["version"], entry["data"]
        if secret.newest and number != secret.newest + 1:
            raise Conflict(
                "an imported version does not directly follow the current version: read the secret again and retry"
            )
        if entry["destroyed"] == (data is not None):
            raise InvalidArgument(
                "each version must either have data or be destroyed, but not both", field="versions.data"
            )
        version = Version(entry["created_time"] or ctx.now, entry["deletion_time"], entry["destroyed"], key=secret.key)
        earlier, (secret, dropped) = secret, secret.with_version(number, version, mount)
        if data is not None:
            view.put(
                version_data_key(secret, number),
                await transit_encrypt(ctx, secret.key, encode(data, field="versions.data")),
            )
        await prune(view, ctx.fields["path"], earlier, dropped, mount, ctx.now)
    store(ctx, view, before, secret)
    return Response(data=version_metadata(secret, secret.current))

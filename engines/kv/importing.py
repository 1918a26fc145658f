"""Taking over a secret from another store: its versions keep their numbers and times, and its settings come with them.

Versions are only ever appended, so that no history that is here is rewritten; and the whole request is one change.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

import msgspec

from holdfast.common.json_codec import encode
from holdfast.core.plugin import Boolean, Field, HandlerContext, Integer, Object, Response, StorageView, Text
from holdfast.core.plugin.forms import Objects
from holdfast.engines.kv.fields import SETTINGS, Moment, settings
from holdfast.engines.kv.records import body_of, drop, load_to_change, new_secret, read_settings, store
from holdfast.engines.kv.responses import version_metadata
from holdfast.engines.kv.sealing import sealed
from holdfast.engines.kv.versions import Version
from holdfast.proto.errors import Conflict, HoldfastError, InvalidArgument

VERSION_NUMBER_MAX = 2**31 - 1

SECRETS_MAX = 500
"""How many secrets one request may bring."""

_IN_A_TURN = 20
"""How many are taken over before others have their turn: a few milliseconds."""

IMPORT: Mapping[str, Field] = {
    "versions": Objects(
        "The versions, oldest first.",
        required=True,
        members={
            "version": Integer(
                "The version number: the current version plus one, or any number if the secret has no version.",
                required=True,
                minimum=1,
                maximum=VERSION_NUMBER_MAX,
            ),
            "created_time": Moment("When the version was written. Defaults to now."),
            "deletion_time": Moment("When the version was or will be deleted."),
            "destroyed": Boolean("Whether the version's data was permanently destroyed.", default=False),
            "data": Object("The version's data. Omit it for a destroyed version.", secret=True),
        },
    ),
    "created_time": Moment("When the secret was created. Used only if the secret does not exist yet."),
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
    """As `import_versions`, for many secrets. An error says in its details the place of the secret that it is about,
    counted from 1."""
    for place, given in enumerate(ctx.data["secrets"], 1):
        try:
            await import_versions(msgspec.structs.replace(ctx, fields={"path": given["path"]}, data=given), view)
        except HoldfastError as error:
            error.details = {**error.details, "secret": str(place)}
            raise
        if not place % _IN_A_TURN:
            await asyncio.sleep(0)
    return Response(data={"imported": len(ctx.data["secrets"])})


async def import_versions(ctx: HandlerContext, view: StorageView) -> Response:
    """Append versions as they were elsewhere, and change the settings that are given first, so that as many are kept as
    were kept there. Raises Conflict when the first is not the next one."""
    before, mount = await load_to_change(ctx, view), await read_settings(view)
    secret = before or new_secret(ctx, ctx.data["created_time"] or ctx.data["versions"][0]["created_time"])
    secret = secret.with_settings(**settings(ctx.data, SETTINGS))
    for given in ctx.data["versions"]:
        number, data = given["version"], given["data"]
        if secret.newest and number != secret.newest + 1:
            raise Conflict(
                "an imported version does not directly follow the current version: read the secret again and retry"
            )
        if given["destroyed"] == (data is not None):
            raise InvalidArgument(
                "each version must either have data or be destroyed, but not both", field="versions.data"
            )
        version = Version(given["created_time"] or ctx.now, given["deletion_time"], given["destroyed"], key=secret.key)
        secret, dropped = secret.with_version(number, version, mount)
        if data is not None:
            view.put(body_of(secret, number), await sealed(ctx, secret.key, encode(data, field="versions.data")))
        drop(view, secret, dropped)
    store(ctx, view, before, secret)
    return Response(data=version_metadata(secret, secret.current))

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
                "Its number: the one after the current version; any for a secret that has none.",
                required=True,
                minimum=1,
                maximum=VERSION_NUMBER_MAX,
            ),
            "created_time": Moment("When it was written; now if it is not said."),
            "deletion_time": Moment("When it was or will be deleted."),
            "destroyed": Boolean("Whether its data is gone for good.", default=False),
            "data": Object("Its data, unless it is destroyed.", secret=True),
        },
    ),
    "created_time": Moment("When the secret was made, for one that is not there yet."),
    **SETTINGS,
}

IMPORT_ALL: Mapping[str, Field] = {
    "secrets": Objects(
        "The secrets, each with its path and the members of import/PATH. All of them are taken over, or none.",
        required=True,
        members={"path": Text("Its path in this mount.", required=True, bytes_max=768), **IMPORT},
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
            raise Conflict("a version is not the one after the current version: read the secret again and decide anew")
        if given["destroyed"] == (data is not None):
            raise InvalidArgument("a version has data, or is destroyed, and not both", field="versions.data")
        version = Version(given["created_time"] or ctx.now, given["deletion_time"], given["destroyed"], key=secret.key)
        secret, dropped = secret.with_version(number, version, mount)
        if data is not None:
            view.put(body_of(secret, number), await sealed(ctx, secret.key, encode(data, field="versions.data")))
        drop(view, secret, dropped)
    store(ctx, view, before, secret)
    return Response(data=version_metadata(secret, secret.current))

"""Import of secrets from another store, preserving version numbers, timestamps and settings.

Versions are only appended, so existing history is never rewritten. Each request is atomic.
"""

import asyncio
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.common.json_codec import encode
from holdfast.core.plugin import Boolean, Field, HandlerContext, Integer, Object, Operation, Response, StorageView, Text
from holdfast.core.plugin.forms import Objects
from holdfast.engines.kv import effects
from holdfast.engines.kv.attribution import ACTOR, Actor, caller_as_actor, imported_actors, with_actors
from holdfast.engines.kv.contents import Content, Form, content_from_request
from holdfast.engines.kv.data_writes import attributes_of, check_version_id
from holdfast.engines.kv.fields import SETTINGS, WRITE, Timestamp, settings
from holdfast.engines.kv.key_change import warn_of_other_keys
from holdfast.engines.kv.records import load_for_update, new_secret, prune, read_settings, store, version_data_key
from holdfast.engines.kv.responses import version_metadata
from holdfast.engines.kv.secret import Secret
from holdfast.engines.kv.stages import CURRENT, STAGES_MAX, to_store
from holdfast.engines.kv.transit_encryption import transit_encrypt
from holdfast.engines.kv.versions import Version
from holdfast.proto.errors import Conflict, HoldfastError, InvalidArgument

VERSION_NUMBER_MAX = 2**31 - 1

SECRETS_MAX = 500
"""The maximum number of secrets in one request."""

_YIELD_EVERY = 20
"""How many secrets to import before yielding to the event loop: a few milliseconds of work."""

_VERSION_ID = Text("The version's id, such as its VersionId in AWS Secrets Manager.", bytes_max=64)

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
    "created_by": ACTOR,
    "deleted_by": ACTOR,
}
IMPORT: Mapping[str, Field] = {
    "versions": Objects(
        "The versions, oldest first.",
        required=True,
        members={
            **VERSION_FIELDS,
            **{name: WRITE[name] for name in ("text", "binary", "enabled", "not_before", "expires", "content_type")},
            "version_id": _VERSION_ID,
            "updated_time": Timestamp("When the version's attributes last changed."),
        },
    ),
    "stages": Object(
        "The version number of each stage label, replacing all labels. AWSCURRENT must be on the newest version.",
        values=Integer("A version number."),
        count_max=STAGES_MAX,
        key_bytes_max=256,
    ),
    "created_time": Timestamp("When the secret was created. Used only if the secret does not exist yet."),
    "last_updated_by": ACTOR,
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
        number, name, content = entry["version"], entry["version_id"], await _content_of(ctx, entry)
        if secret.newest and number != secret.newest + 1:
            raise Conflict(
                "an imported version does not directly follow the current version: read the secret again and retry"
            )
        check_version_id(name)
        if name and secret.number_of(name) is not None:
            raise InvalidArgument("another version of the secret has this version_id", field="versions.version_id")
        created, form = entry["created_time"] or ctx.now, content.form.value if content else ""
        attributes = msgspec.structs.replace(attributes_of(entry), updated=entry["updated_time"])
        version = Version(created, entry["deletion_time"], entry["destroyed"], name, form, attributes, key=secret.key)
        earlier, (secret, dropped) = secret, secret.with_version(number, version, mount)
        if content is not None:
            view.put(
                version_data_key(secret, number), await transit_encrypt(ctx.subrequest, secret.key, content.stored)
            )
        await prune(view, ctx.fields["path"], earlier, dropped, mount, ctx.now)
    if ctx.data["stages"] is not None:
        secret = _with_stages(secret, ctx.data["stages"])
    await store(ctx, view, before, _with_authors(ctx, secret))
    warnings = () if ctx.data["key"] is None else warn_of_other_keys(secret)
    return Response(data=version_metadata(secret, secret.current), warnings=warnings)


async def _content_of(ctx: HandlerContext, entry: Mapping[str, Any]) -> Content | None:
    """Return a version's data, or None if it is destroyed."""
    if entry["destroyed"] == any(entry[name] is not None for name in ("data", "text", "binary")):
        raise InvalidArgument("each version must either have data or be destroyed, but not both", field="versions.data")
    if entry["text"] is not None or entry["binary"] is not None:
        return await content_from_request(msgspec.structs.replace(ctx, data=entry))
    return None if entry["destroyed"] else Content(Form.OBJECT, encode(entry["data"], field="versions.data"))


def _with_authors(ctx: HandlerContext, secret: Secret) -> Secret:
    """Record the source's authors. The caller is the author of a version that has none."""
    versions, last, importer = ctx.data["versions"], ctx.data["last_updated_by"], caller_as_actor(ctx, "import")
    created = {version["version"]: importer for version in versions} | imported_actors(versions, "created_by")
    return with_actors(secret, Actor(**last) if last else importer, created, imported_actors(versions, "deleted_by"))


def _with_stages(secret: Secret, labels: Mapping[str, int]) -> Secret:
    """Replace a secret's stage labels. A label on a version that is not retained is omitted."""
    if labels.get(CURRENT) != secret.newest:
        raise InvalidArgument(f"stages must attach {CURRENT} to the newest version", field="stages")
    retained = {label: number for label, number in labels.items() if number in secret.versions}
    return msgspec.structs.replace(secret, stages=to_store(retained, secret.newest, secret.versions))

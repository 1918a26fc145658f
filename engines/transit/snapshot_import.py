"""The paths that store the keys of a Vault snapshot. Unlike `restore`, they leave no trace in a key's metadata."""

import msgspec

from holdfast.core.plugin import HandlerContext, Integer, Object, Response, StorageView, Text
from holdfast.core.plugin.helpers.import_paths import Timestamp, import_path
from holdfast.engines.transit import store
from holdfast.engines.transit.backup_format import decode_backup
from holdfast.engines.transit.key_creation import check_restorable, new_id
from holdfast.engines.transit.keyring import BackupEvent
from holdfast.proto.errors import InvalidArgument

_BACKUP = Text(
    "The key with all or some of its versions, in the format of backup/<name>.",
    bytes_max=2**20,
    required=True,
    secret=True,
)
_RESTORE_INFO = Object(
    "The last restore of the key in Vault, if any.",
    members={
        "time": Timestamp("When the key was restored.", required=True),
        "version": Integer("The key's latest version at that time.", required=True),
    },
)


async def _import_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Store a key, or add versions to it. Its settings are those that were sent with its latest version."""
    name, restore_info = ctx.fields["name"], ctx.data["restore_info"]
    _, key, secrets = await ctx.compute(decode_backup, ctx.data["backup"], new_id(ctx))
    check_restorable(key)
    if restore_info is not None:
        key = msgspec.structs.replace(key, restored=BackupEvent(**restore_info))
    before = await store.find(view, name)
    if before is not None:
        key = msgspec.structs.replace(
            before if before.latest > key.latest else key,
            id=before.id,
            versions=dict(sorted((before.versions | key.versions).items())),
            min_available=min(before.min_available, key.min_available),
        )
    await store.save(view, name, before, key, secrets)
    return Response()


async def _import_wrapping_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Store the private wrapping key, so that keys that were wrapped for Vault can still be imported."""
    _, key, secrets = await ctx.compute(decode_backup, ctx.data["backup"], "")
    if key.type != "rsa-4096" or not secrets[key.latest].key:
        raise InvalidArgument("the wrapping key must be a private key of type rsa-4096", field="backup")
    store.save_wrapping_key(view, secrets[key.latest].key)
    return Response()


PATHS = (
    import_path("keys/{name}", _import_key, "Import a key.", {"backup": _BACKUP, "restore_info": _RESTORE_INFO}),
    import_path("wrapping-key", _import_wrapping_key, "Import the wrapping key.", {"backup": _BACKUP}),
)

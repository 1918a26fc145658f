"""Maps the operations on a KV secret to all routes that perform them, so that policies cover each route."""

from collections.abc import Mapping
from typing import Any

from holdfast.core.plugin import HandlerContext, Operation
from holdfast.core.plugin.effects import Check, Effect, Via
from holdfast.engines.kv.fields import DISPLAYED_SETTINGS, SETTINGS
from holdfast.engines.kv.secret import Secret

_UPDATE_METADATA, _PATCH_METADATA = "update metadata/{path...}", "patch metadata/{path...}"
_IMPORT_MANY = Via("update import", in_handler=True)
_WITH_DATA = (
    Via("update data/{path...}", Check.GRANTED, in_handler=True),
    Via("update import/{path...}", in_handler=True),
    _IMPORT_MANY,
)
"""The API routes that write a secret's data and can change its settings in the same request."""

_EXPOSING = (Via(_UPDATE_METADATA, in_handler=True), Via(_PATCH_METADATA, Check.GRANTED, in_handler=True), *_WITH_DATA)
"""The routes that can change who is able to decrypt a secret.

Permission to patch the secret's metadata, which a caller needs just to set tags, does not by itself allow this change.
"""

LIST = Effect("secret.list", "list metadata/{path...}")
READ = Effect("secret.read", "read data/{path...}", (Via("read backup/{path...}", Check.NOT_EXCLUDED),))
READ_KEYS = Effect("secret.read_keys", "read subkeys/{path...}")
DESCRIBE = Effect("secret.describe", "read metadata/{path...}")
WRITE = Effect(
    "secret.write",
    "update data/{path...}",
    (Via("update import/{path...}", in_handler=True), _IMPORT_MANY),
)
CHANGE_VALUE = Effect(
    "secret.change_value",
    "update data/{path...}",
    (Via("update stages/{path...}", Check.NOT_EXCLUDED), Via("update rotation/{path...}", Check.NOT_EXCLUDED)),
)
"""The operation of changing the value that a read of a secret returns, which several API routes perform.

It has no AWS action name, because resource policies name each of those routes separately.
"""
PATCH = Effect("secret.patch", "patch data/{path...}")
IMPORT = Effect("secret.import", "update import/{path...}", (_IMPORT_MANY,))
IMPORT_MANY = Effect("secret.import_many", "update import")
CONFIGURE = Effect("secret.configure", _UPDATE_METADATA, (Via(_PATCH_METADATA, in_handler=True), *_WITH_DATA))
CHANGE_KEY = Effect("secret.change_key", _UPDATE_METADATA, _EXPOSING)
REPLICATE = Effect("secret.replicate", _UPDATE_METADATA, _EXPOSING)
TAG = Effect(
    "secret.tag",
    _UPDATE_METADATA,
    (
        Via(_UPDATE_METADATA, in_handler=True),
        Via(_PATCH_METADATA, in_handler=True),
        Via("update attributes/{path...}", in_handler=True),
        *_WITH_DATA,
    ),
)
SET_ATTRIBUTES = Effect("secret.set_attributes", "update attributes/{path...}")
MOVE_STAGE = Effect("secret.move_stage", "update stages/{path...}")
DELETE_CURRENT = Effect("secret.delete_current", "delete data/{path...}")
DELETE_VERSIONS = Effect("secret.delete_versions", "update delete/{path...}")
UNDELETE_VERSIONS = Effect("secret.undelete_versions", "update undelete/{path...}")
DESTROY_VERSIONS = Effect("secret.destroy_versions", "update destroy/{path...}")
DELETE = Effect("secret.delete", "delete metadata/{path...}", (Via("update purge/{path...}", Check.NOT_EXCLUDED),))
RECOVER = Effect("secret.recover", "update recover/{path...}")
PURGE = Effect("secret.purge", "update purge/{path...}", (Via("delete metadata/{path...}", in_handler=True),))
BACK_UP = Effect("secret.back_up", "read backup/{path...}")
READ_ROTATION = Effect("secret.read_rotation", "read rotation/{path...}")
ROTATE = Effect("secret.rotate", "update rotation/{path...}")
CANCEL_ROTATION = Effect("secret.cancel_rotation", "delete rotation/{path...}")
READ_POLICY = Effect("secret.read_policy", "read resource-policy/{path...}")
WRITE_POLICY = Effect("secret.write_policy", "update resource-policy/{path...}")
DELETE_POLICY = Effect("secret.delete_policy", "delete resource-policy/{path...}")

AWS_ACTIONS: Mapping[Effect, str] = {
    READ: "GetSecretValue",
    READ_KEYS: "GetSecretValue",
    BACK_UP: "GetSecretValue",
    DESCRIBE: "DescribeSecret",
    READ_ROTATION: "DescribeSecret",
    WRITE: "PutSecretValue",
    PATCH: "PutSecretValue",
    IMPORT: "PutSecretValue",
    IMPORT_MANY: "PutSecretValue",
    CONFIGURE: "UpdateSecret",
    CHANGE_KEY: "UpdateSecret",
    REPLICATE: "UpdateSecret",
    SET_ATTRIBUTES: "UpdateSecret",
    TAG: "TagResource",
    MOVE_STAGE: "UpdateSecretVersionStage",
    DELETE_CURRENT: "DeleteSecret",
    DELETE_VERSIONS: "DeleteSecret",
    DESTROY_VERSIONS: "DeleteSecret",
    DELETE: "DeleteSecret",
    PURGE: "DeleteSecret",
    UNDELETE_VERSIONS: "RestoreSecret",
    RECOVER: "RestoreSecret",
    ROTATE: "RotateSecret",
    CANCEL_ROTATION: "CancelRotateSecret",
    READ_POLICY: "GetResourcePolicy",
    WRITE_POLICY: "PutResourcePolicy",
    DELETE_POLICY: "DeleteResourcePolicy",
}
"""Maps each operation on an existing secret to the AWS action name by which a resource policy can deny it."""

EFFECTS = (
    *AWS_ACTIONS,
    CHANGE_VALUE,
    LIST,
    Effect("secret.restore", "update restore"),
    Effect("mount.read_config", "read config"),
    Effect("mount.configure", "update config"),
    Effect("rotator.list", "list rotators"),
    Effect("rotator.read", "read rotators/{name}"),
    Effect("rotator.write", "update rotators/{name}"),
    Effect("rotator.delete", "delete rotators/{name}"),
    Effect("password.generate", "update random-password"),
    Effect("resource_policy.validate", "update validate-resource-policy"),
)


def metadata_changes(ctx: HandlerContext, secret: Secret | None) -> list[Effect]:
    """Return the operations that a request performs on a secret's settings and tags, for policy checks.

    secret: None if it does not exist yet.
    """
    sent = _metadata_parameters(ctx)
    if not sent or not any(declared.effect is TAG for declared in ctx.effects):
        return []
    key, replicas, tags = ("", (), {}) if secret is None else (secret.key, secret.replicas, secret.custom_metadata)
    is_of_version = any(declared.effect is SET_ATTRIBUTES for declared in ctx.effects)
    changes = {
        CONFIGURE: bool(sent.keys() - {"custom_metadata", "tags"}),
        CHANGE_KEY: sent.get("key", key) != key,
        REPLICATE: sent.get("replicas", replicas) != replicas,
        TAG: any(name in sent and (is_of_version or sent[name] != tags) for name in ("custom_metadata", "tags")),
    }
    return [effect for effect, is_changed in changes.items() if is_changed]


async def authorize_metadata_changes(ctx: HandlerContext, secret: Secret | None, advice: str = "") -> None:
    """Raise PermissionDenied unless the caller may change the settings and tags that the request changes.

    secret: None if it does not exist yet. advice: a hint to add to the error message.
    """
    for effect in metadata_changes(ctx, secret):
        sent = _metadata_parameters(ctx)
        await ctx.authorize(
            effect,
            operation=Operation.CREATE if secret is None else Operation.UPDATE,
            parameters=sent,
            implied={"custom_metadata": sent["tags"]} if "tags" in sent else {},
            advice=advice,
        )


def _metadata_parameters(ctx: HandlerContext) -> dict[str, Any]:
    """Return the request's settings and tags, as parameters of metadata/<path>."""
    source = ctx.data.get("settings") or ctx.data
    sent = {
        **{name: source.get(name) for name in SETTINGS if name not in DISPLAYED_SETTINGS},
        "tags": ctx.data.get("tags"),
    }
    return {name: value for name, value in sent.items() if value is not None}

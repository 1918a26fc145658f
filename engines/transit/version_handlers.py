"""Handlers for `versions`: create, import, update and list key versions with their usage attributes."""

from typing import Any

import msgspec

from holdfast.core.plugin import Base64, HandlerContext, Integer, Response, StorageView
from holdfast.core.plugin.helpers.crypto import key_attributes as attributes
from holdfast.core.plugin.helpers.crypto.hsm import Hsm, InHsm
from holdfast.core.plugin.helpers.crypto.key_attributes import Attributes
from holdfast.core.plugin.names import PAGING, Limit, names_in, paced
from holdfast.engines.transit import effects, store
from holdfast.engines.transit.hsm import create_version as make_in_hsm
from holdfast.engines.transit.key_creation import create_key, imported_version, new_id
from holdfast.engines.transit.key_rotation import rotate
from holdfast.engines.transit.key_types import DEFAULT, HMAC_BYTES_MIN, TYPES, Family, KeyType, read_private
from holdfast.engines.transit.keyring import Key, Material, Version
from holdfast.engines.transit.keys import TYPE
from holdfast.engines.transit.soft_delete import describe_rules, describe_with_rules, is_protected
from holdfast.engines.transit.version_response import describe_version, number_of
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

CREATE = {
    "type": TYPE,
    "private_key": Base64(
        "A key to import: PKCS #8 in DER, or the bytes of a symmetric key.", bytes_max=16 * 1024, secret=True
    ),
    "hsm": InHsm("Generate or import the key in the HSM. All its versions stay there."),
    **attributes.MEMBERS,
}
UPDATE = attributes.MEMBERS
LIST_VERSIONS = {
    "after": Integer("The last version number of the previous page.", default=0),
    "limit": Limit("The maximum number of versions to return. If omitted, 0 or negative, all are returned."),
}
LIST_KEYS = PAGING


async def key_exists(ctx: HandlerContext, view: StorageView) -> bool:
    """Return whether the key exists, which makes adding a version an update instead of a create."""
    return await store.find(view, ctx.fields["name"]) is not None


async def create(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Generate or import a version, creating the key if it does not exist."""
    name, supplied_key = ctx.fields["name"], ctx.data["private_key"]
    before = await store.find(view, name)
    if supplied_key is not None:
        await ctx.authorize(effects.IMPORT if before is None else effects.IMPORT_VERSION)
        if before is not None and not before.imported and await is_protected(ctx, before, effects.IMPORT_VERSION):
            raise FailedPrecondition(
                "this key's latest version was generated, not imported: rotate the key instead, or use a policy whose"
                " rule names versions/ instead of matching it with a wildcard"
            )
    if before is not None and any(ctx.data[name] not in (None, ()) for name in attributes.MEMBERS):
        await ctx.authorize(effects.CONFIGURE)  # attributes can make the new version unusable
    kind = TYPES.get(ctx.data["type"] or (before.type if before else DEFAULT))
    if kind is None:
        raise InvalidArgument("type must include a parameter set, such as ml-dsa-65", field="type")
    base_key = before
    if before is not None and before.kind is not kind:
        if not before.kind.family is kind.family is Family.RSA:
            raise InvalidArgument(
                f"the key has type {before.type}, and only RSA keys can change their size between versions:"
                " use another name",
                field="type",
            )
        base_key = msgspec.structs.replace(before, type=kind.name)
    in_hsm = bool(before and before.in_hsm) if ctx.data["hsm"] is None else ctx.data["hsm"]
    if before is not None and before.in_hsm is not in_hsm:
        raise InvalidArgument("either all versions of a key are in the HSM or none: use another name", field="hsm")
    if in_hsm:
        deletion_rules = await describe_rules(view, before)

        async def describe(_: StorageView, key: Key) -> dict[str, Any]:
            return describe_version(name, key, key.latest) | deletion_rules

        if supplied_key is None:
            return await make_in_hsm(hsm, ctx, view, before, kind, lambda key: _apply_attributes(ctx, key), describe)
        private, allow_rotation = await _read_private_key(ctx, kind, supplied_key), _allows_rotation(before)

        def apply_attributes_to(key: Key) -> Key:
            return _apply_attributes(ctx, msgspec.structs.replace(key, allow_rotation=allow_rotation))

        return await make_in_hsm(hsm, ctx, view, before, kind, apply_attributes_to, describe, private=private)
    if supplied_key is not None:
        key, secret = await _import_version(ctx, base_key, kind, supplied_key)
        secrets = {key.latest: secret}
    elif base_key is not None:
        key, secrets = await rotate(ctx, view, name, base_key), {}
    else:
        key, secrets = await create_key(ctx, view, name, kind, key_size=_size(kind)), {}
    key = _apply_attributes(ctx, key)
    await store.save(view, name, before, key, secrets)
    return Response(data=await describe_with_rules(view, name, key, key.latest))


async def update(ctx: HandlerContext, view: StorageView) -> Response:
    """Update the attributes of a version."""
    name, key, number = await _requested_version(ctx, view)
    before = key.versions[number].attributes or Attributes()
    changed = _with_attributes(key, number, before.changed(ctx.data, ctx.now))
    changed = msgspec.structs.replace(changed, from_vault_api=key.obeys_deletion_allowed)
    await store.save(view, name, key, changed, {})
    return Response(data=await describe_with_rules(view, name, changed, number))


async def read(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a version with its attributes."""
    return Response(data=await describe_with_rules(view, *await _requested_version(ctx, view)))


async def list_keys(ctx: HandlerContext, view: StorageView) -> Response:
    """List the keys, each with its latest version."""
    names, warnings = await names_in(ctx, view, store.KEYS)
    info = {
        name: await describe_with_rules(view, name, key, key.latest)
        async for name in paced(names)
        if (key := await store.find(view, name))
    }
    return Response(data={"keys": names, "key_info": info}, warnings=warnings)


async def versions(ctx: HandlerContext, view: StorageView) -> Response:
    """List the versions of a key, oldest first."""
    name = ctx.fields["name"]
    key = await store.find(view, name)
    if key is None:
        raise NotFound("no key with this name exists")
    numbers = [number for number in sorted(key.versions) if number > ctx.data["after"]][: ctx.data["limit"]]
    info = {str(number): await describe_with_rules(view, name, key, number) async for number in paced(numbers)}
    return Response(data={"keys": list(info), "key_info": info})


async def _requested_version(ctx: HandlerContext, view: StorageView) -> tuple[str, Key, int]:
    name = ctx.fields["name"]
    key = await store.find(view, name)
    if key is None:
        raise NotFound("no key with this name exists")
    return name, key, number_of(key, ctx.fields["version"])


async def _import_version(ctx: HandlerContext, before: Key | None, kind: KeyType, value: bytes) -> tuple[Key, Material]:
    """Return the key with an imported version added, and that version's material."""
    version, secret = imported_version(ctx, kind, await _read_private_key(ctx, kind, value))
    if before is not None:
        changed = before.with_version(version, imported=True)
        return msgspec.structs.replace(changed, allow_rotation=_allows_rotation(before)), secret
    size = len(secret.key) if kind.family is Family.HMAC else 0
    key = Key(
        id=new_id(ctx),
        type=kind.name,
        latest=1,
        versions={1: version},
        key_size=size,
        imported=True,
        allow_rotation=True,
    )
    return key, secret


async def _read_private_key(ctx: HandlerContext, kind: KeyType, value: bytes) -> bytes:
    """Validate an imported private key and convert it to storage format."""
    try:
        return await ctx.compute(read_private, kind, value)
    except InvalidArgument as error:
        raise InvalidArgument(error.message, field="private_key") from None


def _allows_rotation(before: Key | None) -> bool:
    """Return `allow_rotation` for a key after an import: a key that could be rotated before still can."""
    return before is None or before.allow_rotation or not before.imported


def _apply_attributes(ctx: HandlerContext, key: Key) -> Key:
    """Return the key with the request's attributes applied to its latest version."""
    current = key.versions[key.latest].attributes or Attributes()
    return _with_attributes(key, key.latest, current.changed(ctx.data, ctx.now))


def _size(kind: KeyType) -> int:
    return HMAC_BYTES_MIN if kind.family is Family.HMAC else 0


def _with_attributes(key: Key, number: int, changed: Attributes) -> Key:
    version: Version = msgspec.structs.replace(key.versions[number], attributes=changed)
    return msgspec.structs.replace(key, versions={**key.versions, number: version})

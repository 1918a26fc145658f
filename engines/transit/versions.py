"""Requests about versions with attributes: made, imported, changed and listed, each with what it may be used for."""

from __future__ import annotations

import msgspec

from holdfast.core.plugin import Base64, Boolean, HandlerContext, Integer, Response, StorageView
from holdfast.core.plugin.helpers.crypto import key_attributes as attributes
from holdfast.core.plugin.helpers.crypto.hsm import Hsm
from holdfast.core.plugin.helpers.crypto.key_attributes import Attributes
from holdfast.core.plugin.helpers.soft_delete import rules
from holdfast.core.plugin.names import PAGING, Limit, names_in, paced
from holdfast.engines.transit import store
from holdfast.engines.transit.hsm import make as make_in_hsm
from holdfast.engines.transit.key_creation import imported_version, make, new_id, rotate
from holdfast.engines.transit.key_types import DEFAULT, HMAC_BYTES_MIN, TYPES, Family, KeyType, read_private
from holdfast.engines.transit.keyring import Key, Material, Version
from holdfast.engines.transit.keys import TYPE
from holdfast.engines.transit.recovery import check_free, described
from holdfast.engines.transit.showing import number_of
from holdfast.proto.errors import InvalidArgument, NotFound

CREATE = {
    "type": TYPE,
    "private_key": Base64(
        "A key to import: PKCS #8 in DER, or the bytes of a symmetric key.", bytes_max=16 * 1024, secret=True
    ),
    "hsm": Boolean("Generate or import the key in the HSM. All its versions stay there."),
    **attributes.MEMBERS,
}
UPDATE = attributes.MEMBERS
LIST_VERSIONS = {
    "after": Integer("The last version number of the previous page.", default=0),
    "limit": Limit("The maximum number of versions to return. If omitted, 0 or negative, all are returned."),
}
LIST_KEYS = PAGING


async def key_exists(ctx: HandlerContext, view: StorageView) -> bool:
    """Whether a version is one more of a key."""
    return await store.find(view, ctx.fields["name"]) is not None


async def create(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Make a version, and the key if there is none."""
    name, given = ctx.fields["name"], ctx.data["private_key"]
    before = await store.find(view, name)
    kind = TYPES.get(ctx.data["type"] or (before.type if before else DEFAULT))
    if kind is None:
        raise InvalidArgument("type must include a parameter set, such as ml-dsa-65", field="type")
    held = before
    if before is not None and before.kind is not kind:
        if not before.kind.family is kind.family is Family.RSA:
            raise InvalidArgument(
                f"the key has type {before.type}, and only RSA keys can change their size between versions:"
                " use another name",
                field="type",
            )
        held = msgspec.structs.replace(before, type=kind.name)
    if before is None:
        await check_free(view, name)
    in_hsm = bool(before and before.in_hsm) if ctx.data["hsm"] is None else ctx.data["hsm"]
    if before is not None and before.in_hsm is not in_hsm:
        raise InvalidArgument("either all versions of a key are in the HSM or none: use another name", field="hsm")
    if in_hsm:
        held_rules = (await rules(view)).shown()
        if given is None:
            return await make_in_hsm(hsm, ctx, view, before, kind, lambda key: _changed(ctx, key), held_rules)
        private, rotated = await _read(ctx, kind, given), _rotates(before)

        def brought(key: Key) -> Key:
            return _changed(ctx, msgspec.structs.replace(key, allow_rotation=rotated))

        return await make_in_hsm(hsm, ctx, view, before, kind, brought, held_rules, private=private)
    if given is not None:
        key, secret = await _imported(ctx, held, kind, given)
        secrets = {key.latest: secret}
    elif held is not None:
        key, secrets = await rotate(ctx, view, name, held), {}
    else:
        key, secrets = await make(ctx, view, name, kind, key_size=_size(kind)), {}
    key = _changed(ctx, key)
    store.save(view, name, before, key, secrets)
    return Response(data=await described(view, name, key, key.latest))


async def update(ctx: HandlerContext, view: StorageView) -> Response:
    """Change the attributes of a version."""
    name, key, number = await _asked(ctx, view)
    before = key.versions[number].attributes or Attributes()
    changed = _with(key, number, before.changed(ctx.data, ctx.now))
    changed = msgspec.structs.replace(changed, from_vault_api=key.obeys_deletion_allowed)
    store.save(view, name, key, changed, {})
    return Response(data=await described(view, name, changed, number))


async def read(ctx: HandlerContext, view: StorageView) -> Response:
    """A version with its attributes."""
    return Response(data=await described(view, *await _asked(ctx, view)))


async def listed(ctx: HandlerContext, view: StorageView) -> Response:
    """The keys, each with its newest version."""
    names, warnings = await names_in(ctx, view, store.KEYS)
    info = {
        name: await described(view, name, key, key.latest)
        async for name in paced(names)
        if (key := await store.find(view, name))
    }
    return Response(data={"keys": names, "key_info": info}, warnings=warnings)


async def versions(ctx: HandlerContext, view: StorageView) -> Response:
    """The versions of a key, oldest first."""
    name = ctx.fields["name"]
    key = await store.find(view, name)
    if key is None:
        raise NotFound("no key with this name exists")
    numbers = [number for number in sorted(key.versions) if number > ctx.data["after"]][: ctx.data["limit"]]
    info = {str(number): await described(view, name, key, number) async for number in paced(numbers)}
    return Response(data={"keys": list(info), "key_info": info})


async def _asked(ctx: HandlerContext, view: StorageView) -> tuple[str, Key, int]:
    name = ctx.fields["name"]
    key = await store.find(view, name)
    if key is None:
        raise NotFound("no key with this name exists")
    return name, key, number_of(key, ctx.fields["version"])


async def _imported(ctx: HandlerContext, before: Key | None, kind: KeyType, given: bytes) -> tuple[Key, Material]:
    """The key with a version that somebody brings."""
    version, secret = imported_version(ctx, kind, await _read(ctx, kind, given))
    if before is not None:
        changed = before.with_version(version, imported=True)
        return msgspec.structs.replace(changed, allow_rotation=_rotates(before)), secret
    size = len(secret.key) if kind.family is Family.HMAC else 0
    made = Key(
        id=new_id(ctx),
        type=kind.name,
        latest=1,
        versions={1: version},
        key_size=size,
        imported=True,
        allow_rotation=True,
    )
    return made, secret


async def _read(ctx: HandlerContext, kind: KeyType, given: bytes) -> bytes:
    """A private key that somebody brings, as it is kept."""
    try:
        return await ctx.compute(read_private, kind, given)
    except InvalidArgument as error:
        raise InvalidArgument(error.message, field="private_key") from None


def _rotates(before: Key | None) -> bool:
    """Whether a key may be rotated here once a version was imported: as until then."""
    return before is None or before.allow_rotation or not before.imported


def _changed(ctx: HandlerContext, key: Key) -> Key:
    """With what a request says of the newest version."""
    first = key.versions[key.latest].attributes or Attributes()
    return _with(key, key.latest, first.changed(ctx.data, ctx.now))


def _size(kind: KeyType) -> int:
    return HMAC_BYTES_MIN if kind.family is Family.HMAC else 0


def _with(key: Key, number: int, changed: Attributes) -> Key:
    version: Version = msgspec.structs.replace(key.versions[number], attributes=changed)
    return msgspec.structs.replace(key, versions={**key.versions, number: version})

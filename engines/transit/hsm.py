"""Transit keys that are generated and used inside an HSM. The stored version only references the HSM object.

See also `core/plugin/helpers/crypto/hsm.py`.
"""

from collections.abc import Awaitable, Callable, Mapping
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.helpers.crypto.hsm import (
    ID_BYTES,
    LEFTOVER,
    TAKEN_S,
    Hsm,
    generate_hsm_key,
    label_of,
    mark_for_destruction,
    require_hsm,
)
from holdfast.core.plugin.helpers.crypto.jose import from_jws
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.side_effects import SideEffect, SideEffectContext
from holdfast.engines.transit import store
from holdfast.engines.transit.key_types import TYPES, Family, KeyType, public_key_bytes, to_import_format
from holdfast.engines.transit.keyring import Key, Version
from holdfast.engines.transit.signatures import ASN1, PKCS1, SignatureOptions, digest_for
from holdfast.proto.errors import Conflict, InvalidArgument

_TYPES = tuple(name for name in TYPES if name.startswith(("rsa-", "ecdsa-", "aes")))


async def create_version(
    hsm: Hsm,
    ctx: HandlerContext,
    view: StorageView,
    before: Key | None,
    kind: KeyType,
    changed: Callable[[Key], Key],
    describe: Callable[[StorageView, Key], Awaitable[Mapping[str, Any]]] | None = None,
    *,
    private: bytes = b"",
) -> Response:
    """Create a key version in the HSM, and the key if it does not exist.

    changed: applies the request's other settings to the key.
    describe: returns the response's data for the stored key; None for an empty response.
    private: a private key in storage format (`key_types`) to import instead of generating one.
    """
    if kind.name not in _TYPES:
        raise InvalidArgument(f"a key in the HSM must have one of the types {', '.join(_TYPES)}", field="type")
    require_hsm(hsm)
    name, object_id = ctx.fields["name"], ctx.random_bytes(ID_BYTES)
    if before is None:
        await store.check_name_available(view, name)  # before an object is created in the HSM
    elif not private:
        before.with_version(Version(created=ctx.now))  # raises if the key must not be rotated
    key_id = before.id if before else ctx.random_bytes(ID_BYTES).hex()
    label, created, response_data = label_of(key_id), list[Version](), dict[str, Any]()
    leftover = label if before is None else f"{label}:{object_id.hex()}"
    mark_for_destruction(view, leftover, int(ctx.now.timestamp()) + TAKEN_S)

    async def do(_: SideEffectContext) -> Mapping[str, Any]:
        if private:
            await hsm.import_key(label, object_id, kind.name, to_import_format(kind, private))
            created.append(Version(created=ctx.now, public=public_key_bytes(kind, private), hsm=object_id))
        else:
            created.append(await _generate_version(hsm, label, object_id, kind, ctx.now))
        return response_data  # filled in by `record`

    async def record(view: StorageView) -> None:
        current = await store.find(view, name)
        if (current and current.id) != (before and before.id) or await view.get(f"{LEFTOVER}/{leftover}") is None:
            raise Conflict("the key was concurrently replaced or deleted: retry")
        if current is None:
            key = Key(id=key_id, type=kind.name, latest=1, versions={1: created[0]}, imported=bool(private))
        else:
            key = msgspec.structs.replace(current, type=kind.name).with_version(created[0], imported=bool(private))
        key = changed(key)
        view.delete(f"{LEFTOVER}/{leftover}")
        await store.save(view, name, current, key, {})
        if describe is not None:
            response_data.update(await describe(view, key))

    return Response(data={}, act=SideEffect(do=do, record=record))


async def rotate(
    hsm: Hsm, planned: dict[str, bytes], context: PeriodicContext, view: StorageView, name: str, key: Key
) -> None:
    """Perform the next step of an automatic rotation: first mark the future HSM object for cleanup, then generate it.

    `planned` holds the object id between the steps. It is local to this node, so two nodes never generate the same
    object.
    """
    label = label_of(key.id)
    object_id = planned.pop(label, b"")
    leftover = f"{label}:{object_id.hex()}"
    if not object_id or await view.get(f"{LEFTOVER}/{leftover}") is None:
        planned[label] = object_id = context.random_bytes(ID_BYTES)
        mark_for_destruction(view, f"{label}:{object_id.hex()}", int(context.now.timestamp()) + TAKEN_S)
        return
    version = await _generate_version(hsm, label, object_id, key.kind, context.now)
    view.delete(f"{LEFTOVER}/{leftover}")
    await store.save(view, name, key, key.with_version(version), {})


async def use(
    hsm: Hsm, ctx: HandlerContext, key: Key, number: int, value: bytes, iv: bytes = b"", aad: bytes | None = None
) -> bytes:
    """Perform the JOSE operation of the request (`jose.py`) on a value in the HSM."""
    arguments = (
        label_of(key.id),
        key.versions[number].hsm,
        key.type,
        ctx.fields["operation"],
        ctx.data["algorithm"],
        value,
    )
    return await hsm.use(*arguments, iv=iv, aad=aad or b"")


async def sign(hsm: Hsm, key: Key, number: int, data: bytes, form: SignatureOptions) -> bytes:
    """Sign in the HSM, in Vault's signature format. Raises InvalidArgument for unsupported options."""
    algorithm = f"ES{key.kind.size}"
    if key.kind.family is Family.RSA:
        bits = form.hash.removeprefix("sha2-")
        if bits not in ("256", "384", "512") or form.salt not in ("auto", "hash", str(int(bits) // 8)):
            raise InvalidArgument(
                "RSA keys in the HSM sign with sha2-256, sha2-384 or sha2-512, and a salt as long as the hash",
                field="hash_algorithm",
            )
        algorithm = f"{'RS' if form.algorithm == PKCS1 else 'PS'}{bits}"
    key_ref = label_of(key.id), key.versions[number].hsm, key.type
    signature = await hsm.use(*key_ref, "sign", algorithm, digest_for(key.kind, data, form))
    return from_jws(signature) if key.kind.family is Family.ECDSA and form.marshaling == ASN1 else signature


async def hmac(hsm: Hsm, key: Key, number: int, data: bytes, algorithm: str) -> bytes:
    """Compute an HMAC with the HMAC key that is stored alongside the key in the HSM."""
    if algorithm.startswith("sha3"):
        raise InvalidArgument("the HSM supports HMACs only with sha1 and sha2", field="algorithm")
    return await hsm.use(label_of(key.id), key.versions[number].hsm, key.type, "hmac", algorithm, data)


async def _generate_version(hsm: Hsm, label: str, object_id: bytes, kind: KeyType, now: datetime) -> Version:
    return Version(created=now, public=await generate_hsm_key(hsm, label, object_id, kind.name), hsm=object_id)

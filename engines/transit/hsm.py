"""Keys in a hardware security module: made there, used there, and named by the version that is stored. See also
`core/plugin/helpers/crypto/hsm.py`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.acting import Act, ActContext
from holdfast.core.plugin.helpers.crypto.hsm import (
    ID_BYTES,
    LEFTOVER,
    TAKEN_S,
    Hsm,
    label_of,
    mark_for_destruction,
    public_of_new,
    require_hsm,
)
from holdfast.core.plugin.helpers.crypto.jose import from_jws
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.engines.transit import store
from holdfast.engines.transit.key_types import TYPES, Family, KeyType, import_form, public_of
from holdfast.engines.transit.keyring import Key, Version
from holdfast.engines.transit.recovery import check_free
from holdfast.engines.transit.showing import shown
from holdfast.engines.transit.signatures import ASN1, PKCS1, Form, digest_for
from holdfast.proto.errors import Conflict, InvalidArgument

_TYPES = tuple(name for name in TYPES if name.startswith(("rsa-", "ecdsa-", "aes")))


async def make(
    hsm: Hsm,
    ctx: HandlerContext,
    view: StorageView,
    before: Key | None,
    kind: KeyType,
    changed: Callable[[Key], Key],
    about: Mapping[str, Any] | None = None,
    *,
    private: bytes = b"",
) -> Response:
    """Make a version in the module, and the key if there is none. changed: what the request wants beside. about: what
    the answer says beside the version; None for an empty answer. private: one that was made elsewhere, as it is kept
    (`key_types`), and put there instead."""
    if kind.name not in _TYPES:
        raise InvalidArgument(f"a key in the HSM must have one of the types {', '.join(_TYPES)}", field="type")
    require_hsm(hsm)
    name, which = ctx.fields["name"], ctx.random_bytes(ID_BYTES)
    key_id = before.id if before else ctx.random_bytes(ID_BYTES).hex()
    label, made, told = label_of(key_id), list[Version](), dict[str, Any]()
    leftover = label if before is None else f"{label}:{which.hex()}"
    mark_for_destruction(view, leftover, int(ctx.now.timestamp()) + TAKEN_S)

    async def do(_: ActContext) -> Mapping[str, Any]:
        if private:
            await hsm.bring(label, which, kind.name, import_form(kind, private))
            made.append(Version(created=ctx.now, public=public_of(kind, private), hsm=which))
        else:
            made.append(await _generated(hsm, label, which, kind, ctx.now))
        return told  # which `record` fills

    async def record(view: StorageView) -> None:
        there = await store.find(view, name)
        if (there and there.id) != (before and before.id) or await view.get(f"{LEFTOVER}/{leftover}") is None:
            raise Conflict("the key was concurrently replaced or deleted: retry")
        if there is None:
            await check_free(view, name)
            key = Key(id=key_id, type=kind.name, latest=1, versions={1: made[0]}, imported=bool(private))
        else:
            key = msgspec.structs.replace(there, type=kind.name).with_version(made[0], imported=bool(private))
        key = changed(key)
        view.delete(f"{LEFTOVER}/{leftover}")
        store.save(view, name, there, key, {})
        if about is not None:
            told.update({**shown(name, key, key.latest), **about})

    return Response(data={}, act=Act(do=do, record=record))


async def rotate(
    hsm: Hsm, planned: dict[str, bytes], context: PeriodicContext, view: StorageView, name: str, key: Key
) -> None:
    """Do one of two pieces of a rotation by itself: enter what is going to be made as a leftover, then make it.
    planned: keeps that between them, on this node alone, so that no two nodes make the same."""
    label = label_of(key.id)
    which = planned.pop(label, b"")
    leftover = f"{label}:{which.hex()}"
    if not which or await view.get(f"{LEFTOVER}/{leftover}") is None:
        planned[label] = which = context.random_bytes(ID_BYTES)
        mark_for_destruction(view, f"{label}:{which.hex()}", int(context.now.timestamp()) + TAKEN_S)
        return
    version = await _generated(hsm, label, which, key.kind, context.now)
    view.delete(f"{LEFTOVER}/{leftover}")
    store.save(view, name, key, key.with_version(version), {})


async def use(
    hsm: Hsm, ctx: HandlerContext, key: Key, number: int, value: bytes, iv: bytes = b"", aad: bytes | None = None
) -> bytes:
    """What a version makes of a value, as the request wants it (`jose.py`)."""
    given = label_of(key.id), key.versions[number].hsm, key.type, ctx.fields["operation"], ctx.data["algorithm"], value
    return await hsm.use(*given, iv=iv, aad=aad or b"")


async def sign(hsm: Hsm, key: Key, number: int, data: bytes, form: Form) -> bytes:
    """A signature of Vault's forms. Raises InvalidArgument for what modules have no name for."""
    algorithm = f"ES{key.kind.size}"
    if key.kind.family is Family.RSA:
        bits = form.hash.removeprefix("sha2-")
        if bits not in ("256", "384", "512") or form.salt not in ("auto", "hash", str(int(bits) // 8)):
            raise InvalidArgument(
                "RSA keys in the HSM sign with sha2-256, sha2-384 or sha2-512, and a salt as long as the hash",
                field="hash_algorithm",
            )
        algorithm = f"{'RS' if form.algorithm == PKCS1 else 'PS'}{bits}"
    place = label_of(key.id), key.versions[number].hsm, key.type
    signature = await hsm.use(*place, "sign", algorithm, digest_for(data, form))
    return from_jws(signature) if key.kind.family is Family.ECDSA and form.marshaling == ASN1 else signature


async def hmac(hsm: Hsm, key: Key, number: int, data: bytes, algorithm: str) -> bytes:
    """An HMAC, by a secret that is beside the key in the module."""
    if algorithm.startswith("sha3"):
        raise InvalidArgument("the HSM supports HMACs only with sha1 and sha2", field="algorithm")
    return await hsm.use(label_of(key.id), key.versions[number].hsm, key.type, "hmac", algorithm, data)


async def _generated(hsm: Hsm, label: str, which: bytes, kind: KeyType, now: datetime) -> Version:
    return Version(created=now, public=await public_of_new(hsm, label, which, kind.name), hsm=which)

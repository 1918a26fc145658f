"""Certificates whose keys are in the hardware security module: see `core/plugin/helpers/crypto/hsm.py`."""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, TypeVar

import msgspec
from cryptography import x509

from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.acting import Act, ActContext
from holdfast.core.plugin.helpers.crypto import remote_keys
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
from holdfast.core.plugin.helpers.soft_delete import rules
from holdfast.engines.pki import keys, records
from holdfast.engines.pki.managed import store
from holdfast.engines.pki.managed.certifying import (
    by_role,
    requested,
    signed_by_itself,
    version_of,
)
from holdfast.engines.pki.managed.fields import shown
from holdfast.engines.pki.managed.model import COMPLETED, IN_PROGRESS, SELF, UNKNOWN, Managed, Pending, Policy, Version
from holdfast.proto.errors import Conflict, InvalidArgument

T = TypeVar("T")

_SIGNS: Mapping[str, tuple[str, Any]] = {
    "ecdsa-p256": ("ES256", hashlib.sha256),
    "ecdsa-p384": ("ES384", hashlib.sha384),
    "ecdsa-p521": ("ES512", hashlib.sha512),
}


class Made(msgspec.Struct, frozen=True, kw_only=True):
    """What came of a key. public, request: DER. certificate: by the key itself; b"" where somebody else signs."""

    public: bytes
    request: bytes
    certificate: bytes


async def create(
    hsm: Hsm, ctx: HandlerContext, view: StorageView, before: Managed | None, managed: Managed
) -> Response:
    """Make a version; or, for somebody else to sign, a request. managed: with the policy that is to hold."""
    policy, reused = managed.policy, _reused(managed)

    async def work(which: bytes) -> Made:
        return await make(hsm, ctx, managed, reused or which, new=not reused)

    async def finish(view: StorageView, after: Managed, which: bytes, made: Made) -> tuple[Managed, dict[str, Any]]:
        tags, enabled = ctx.data["tags"] or {}, ctx.data["enabled"] is not False
        said: dict[str, Any] = {"issuer": policy.issuer, "tags": tags, "enabled": enabled, "exportable": False}
        pending = Pending(status=COMPLETED, request=made.request, **said)
        if policy.issuer == UNKNOWN:
            pending = msgspec.structs.replace(pending, status=IN_PROGRESS, hsm=reused or which)
        else:
            version = await certified(ctx, view, after, made, reused or which, tags)
            after = after.with_version(msgspec.structs.replace(version, enabled=enabled))
        store.leave_pending(view, after)
        return msgspec.structs.replace(after, pending=pending), store.shown_pending(ctx.fields["name"], pending)

    return _kept(hsm, ctx, view, before, managed, work, finish)


async def bring(
    hsm: Hsm, ctx: HandlerContext, view: StorageView, before: Managed | None, managed: Managed, version: Version,
    private: bytes,
) -> Response:  # fmt: skip
    """A version whose certificate and key (PKCS #8) were made elsewhere."""
    label, held = label_of(managed.id), await rules(view)

    async def work(which: bytes) -> None:
        await hsm.bring(label, which, kind_of(version), private)

    async def finish(view: StorageView, after: Managed, which: bytes, _: None) -> tuple[Managed, dict[str, Any]]:  # noqa: ARG001
        after = after.with_version(msgspec.structs.replace(version, exportable=False, hsm=which))
        return after, shown(ctx.fields["name"], after, after.latest, held)

    return _kept(hsm, ctx, view, before, managed, work, finish)


def _kept(
    hsm: Hsm,
    ctx: HandlerContext,
    view: StorageView,
    before: Managed | None,
    managed: Managed,
    work: Callable[[bytes], Awaitable[T]],
    finish: Callable[[StorageView, Managed, bytes, T], Awaitable[tuple[Managed, dict[str, Any]]]],
) -> Response:
    """Have something done in the module by the id of a new key, and what came of it stored. finish: gives the
    certificate as it is then, and the answer."""
    require_hsm(hsm)
    name, which, done, told = ctx.fields["name"], ctx.random_bytes(ID_BYTES), list[T](), dict[str, Any]()
    leftover = f"{label_of(managed.id)}:{which.hex()}"
    mark_for_destruction(view, leftover, int(ctx.now.timestamp()) + TAKEN_S)

    async def do(_: ActContext) -> Mapping[str, Any]:
        done.append(await work(which))
        return told  # which `record` fills

    async def record(view: StorageView) -> None:
        there = await store.find(view, name)
        if (there and there.id) != (before and before.id) or await view.get(f"{LEFTOVER}/{leftover}") is None:
            raise Conflict("the certificate was concurrently replaced or purged: retry")
        if there and (there.deleted or (there.pending and there.pending.status == IN_PROGRESS)):
            raise Conflict("the certificate was concurrently deleted, or another version was started: retry")
        view.delete(f"{LEFTOVER}/{leftover}")
        after = managed if there is None else store.with_policy(ctx, there, managed.policy, managed.role)
        after, answer = await finish(view, after, which, done[0])
        store.save(view, name, there, after)
        told.update(answer)

    return Response(data={}, act=Act(do=do, record=record))


async def renewed(
    hsm: Hsm, planned: dict[str, bytes], ctx: HandlerContext, view: StorageView, before: Managed, tags: dict[str, str]
) -> Version | None:
    """The next version, in two pieces of periodic work: first the new key is entered as a leftover, and None is the
    answer; then it is made. planned: keeps that in between, on this node alone, so that no two nodes make the same."""
    label, reused = label_of(before.id), _reused(before)
    which = reused or planned.pop(label, b"")
    leftover = f"{label}:{which.hex()}"
    if not reused and (not which or await view.get(f"{LEFTOVER}/{leftover}") is None):
        planned[label] = which = ctx.random_bytes(ID_BYTES)
        mark_for_destruction(view, f"{label}:{which.hex()}", int(ctx.now.timestamp()) + TAKEN_S)
        return None
    made = await make(hsm, ctx, before, which, new=not reused)
    version = await certified(ctx, view, before, made, which, tags)
    view.delete(f"{LEFTOVER}/{leftover}")
    return version


async def make(hsm: Hsm, ctx: HandlerContext, managed: Managed, which: bytes, *, new: bool) -> Made:
    """A request by a key, and where the policy says so a certificate. new: whether the key is to be made."""
    policy, label = managed.policy, label_of(managed.id)
    kind = _kind(policy) if new else kind_of(managed.versions[managed.latest])
    if new:
        public = await public_of_new(hsm, label, which, kind)
    else:
        public = keys.public_der(_certificate(managed.versions[managed.latest]).public_key())
    algorithm, hashed = _SIGNS.get(kind, ("RS256", hashlib.sha256))

    async def sign(data: bytes) -> bytes:
        signature = await hsm.use(label, which, kind, "sign", algorithm, hashed(data).digest())
        return from_jws(signature) if kind in _SIGNS else signature

    request = await remote_keys.signed(partial(requested, policy, b""), public, sign)
    certificate = b""
    if policy.issuer == SELF:
        given = policy, int(ctx.now.timestamp()), records.new_serial(ctx), b""
        certificate = await remote_keys.signed(partial(signed_by_itself, *given), public, sign)
    return Made(public=public, request=request, certificate=certificate)


async def certified(
    ctx: HandlerContext, view: StorageView, managed: Managed, made: Made, which: bytes, tags: dict[str, str]
) -> Version:
    """The version that a key is for; a role was allowed to sign it before."""
    if made.certificate:
        version = version_of(ctx, made.certificate, (), tags)
    else:
        version = await by_role(ctx, view, managed, made.public, tags)
    return msgspec.structs.replace(version, exportable=False, hsm=which)


def kind_of(version: Version) -> str:
    """The type of a version's key, as the transit engine names it."""
    kind, bits = keys.kind_of(_certificate(version).public_key())
    return {"rsa": f"rsa-{bits}", "ec": f"ecdsa-p{bits}"}.get(kind, kind)


def _certificate(version: Version) -> x509.Certificate:
    return x509.load_der_x509_certificate(version.certificate)


def _kind(policy: Policy) -> str:
    bits = keys.bits_of(policy.key_type, policy.key_bits)
    if bits == 224:
        raise InvalidArgument("an EC key in the HSM must have 256, 384 or 521 bits", field="key_bits")
    return f"rsa-{bits}" if policy.key_type == "rsa" else f"ecdsa-p{bits}"


def _reused(managed: Managed) -> bytes:
    """The key that the next version has, too."""
    return managed.versions[managed.latest].hsm if managed.policy.reuse_key and managed.latest else b""

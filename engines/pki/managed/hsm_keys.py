"""Managed certificates whose keys are in the HSM. See also `core/plugin/helpers/crypto/hsm.py`."""

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any

import msgspec
from cryptography import x509

from holdfast.common.certificates.x509_reader import parse_certificate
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
from holdfast.core.plugin.helpers.crypto.signers import RemoteSigner
from holdfast.core.plugin.helpers.soft_delete import rules
from holdfast.core.plugin.internal.context import inline
from holdfast.core.plugin.side_effects import SideEffect, SideEffectContext
from holdfast.engines.pki import keys, records
from holdfast.engines.pki.managed import store
from holdfast.engines.pki.managed.fields import certificate_to_response
from holdfast.engines.pki.managed.model import (
    COMPLETED,
    IN_PROGRESS,
    SELF,
    UNKNOWN,
    ManagedCertificate,
    Pending,
    Policy,
    Version,
)
from holdfast.engines.pki.managed.policy_issuance import (
    build_policy_csr,
    self_sign,
    sign_with_role,
    version_of,
)
from holdfast.proto.errors import Conflict, InvalidArgument


class HsmKeyMaterial(msgspec.Struct, frozen=True, kw_only=True):
    """The public key, CSR and self-signed certificate of an HSM key, in DER. `certificate` is b"" if a CA signs."""

    public: bytes
    request: bytes
    certificate: bytes


async def create(
    hsm: Hsm, ctx: HandlerContext, view: StorageView, before: ManagedCertificate | None, managed: ManagedCertificate
) -> Response:
    """Create a version, or a pending CSR if an external CA signs. `managed` already has the new policy."""
    policy, reused = managed.policy, _reused_key_id(managed)

    async def work(object_id: bytes) -> HsmKeyMaterial:
        return await prepare_key(hsm, ctx, managed, reused or object_id, new=not reused)

    async def finish(
        view: StorageView, after: ManagedCertificate, object_id: bytes, made: HsmKeyMaterial
    ) -> tuple[ManagedCertificate, dict[str, Any]]:
        tags, enabled = ctx.data["tags"] or {}, ctx.data["enabled"] is not False
        attributes: dict[str, Any] = {"issuer": policy.issuer, "tags": tags, "enabled": enabled, "exportable": False}
        pending = Pending(status=COMPLETED, request=made.request, created=ctx.now, **attributes)
        if policy.issuer == UNKNOWN:
            pending = msgspec.structs.replace(pending, status=IN_PROGRESS, hsm=reused or object_id)
        else:
            version = await issue_hsm_version(ctx, view, after, made, reused or object_id, tags)
            after = after.with_version(msgspec.structs.replace(version, enabled=enabled))
        store.discard_pending_hsm_key(view, after)
        return msgspec.structs.replace(after, pending=pending), store.pending_to_response(ctx.fields["name"], pending)

    return _run_in_hsm(hsm, ctx, view, before, managed, work, finish)


async def import_version(
    hsm: Hsm,
    ctx: HandlerContext,
    view: StorageView,
    before: ManagedCertificate | None,
    managed: ManagedCertificate,
    version: Version,
    private: bytes,
) -> Response:
    """Import a PKCS #8 key into the HSM, and add its certificate as a new version."""
    label, retention = label_of(managed.id), await rules(view)

    async def work(object_id: bytes) -> None:
        await hsm.import_key(label, object_id, kind_of(version), private)

    async def finish(
        view: StorageView,  # noqa: ARG001
        after: ManagedCertificate,
        object_id: bytes,
        _: None,
    ) -> tuple[ManagedCertificate, dict[str, Any]]:
        after = after.with_version(msgspec.structs.replace(version, exportable=False, hsm=object_id))
        return after, certificate_to_response(ctx.fields["name"], after, retention)

    return _run_in_hsm(hsm, ctx, view, before, managed, work, finish)


def _run_in_hsm[T](
    hsm: Hsm,
    ctx: HandlerContext,
    view: StorageView,
    before: ManagedCertificate | None,
    managed: ManagedCertificate,
    work: Callable[[bytes], Awaitable[T]],
    finish: Callable[[StorageView, ManagedCertificate, bytes, T], Awaitable[tuple[ManagedCertificate, dict[str, Any]]]],
) -> Response:
    """Return a response whose external side effect runs `work` in the HSM with a new key id, then stores the result.

    finish: returns the updated certificate and the response data.
    """
    require_hsm(hsm)
    name, key_id, results, response_data = ctx.fields["name"], ctx.random_bytes(ID_BYTES), list[T](), dict[str, Any]()
    leftover = f"{label_of(managed.id)}:{key_id.hex()}"
    mark_for_destruction(view, leftover, int(ctx.now.timestamp()) + TAKEN_S)

    async def do(_: SideEffectContext) -> Mapping[str, Any]:
        results.append(await work(key_id))
        return response_data  # filled in later by `record`

    async def record(view: StorageView) -> None:
        current = await store.find(view, name)
        if (current and current.id) != (before and before.id) or await view.get(f"{LEFTOVER}/{leftover}") is None:
            raise Conflict("the certificate was concurrently replaced or purged: retry")
        if current and (current.deleted or (current.pending and current.pending.status == IN_PROGRESS)):
            raise Conflict("the certificate was concurrently deleted, or another version was started: retry")
        view.delete(f"{LEFTOVER}/{leftover}")
        after = managed if current is None else store.with_policy(ctx, current, managed.policy, managed.role)
        after, body = await finish(view, after, key_id, results[0])
        await store.save(view, name, current, after)
        response_data.update(body)

    return Response(data={}, act=SideEffect(do=do, record=record))


async def renew_version(
    hsm: Hsm,
    planned: dict[str, bytes],
    ctx: HandlerContext,
    view: StorageView,
    before: ManagedCertificate,
    tags: dict[str, str],
) -> Version | None:
    """Create the next version in two periodic steps.

    The first step registers a new key id for cleanup and returns None. The second generates the key and returns the
    version. Between the steps, `planned` holds the id on this node only, so that no two nodes generate the same key. A
    reused key needs only the second step.
    """
    label, reused = label_of(before.id), _reused_key_id(before)
    key_id = reused or planned.pop(label, b"")
    leftover = f"{label}:{key_id.hex()}"
    if not reused and (not key_id or await view.get(f"{LEFTOVER}/{leftover}") is None):
        planned[label] = key_id = ctx.random_bytes(ID_BYTES)
        mark_for_destruction(view, f"{label}:{key_id.hex()}", int(ctx.now.timestamp()) + TAKEN_S)
        return None
    material = await prepare_key(hsm, ctx, before, key_id, new=not reused)
    version = await issue_hsm_version(ctx, view, before, material, key_id, tags)
    view.delete(f"{LEFTOVER}/{leftover}")
    return version


async def prepare_key(
    hsm: Hsm, ctx: HandlerContext, managed: ManagedCertificate, object_id: bytes, *, new: bool
) -> HsmKeyMaterial:
    """Sign a CSR, and a self-signed certificate if the policy requires it. Generate the key first if `new` is set."""
    policy, label = managed.policy, label_of(managed.id)
    kind = _kind(policy) if new else kind_of(managed.current)
    if new:
        public = await generate_hsm_key(hsm, label, object_id, kind)
    else:
        public = keys.public_der(_certificate(managed.current).public_key())
    signer = RemoteSigner(inline, public, partial(hsm.use, label, object_id, kind, "sign"))
    request = await signer.sign(build_policy_csr, policy)
    certificate = b""
    if policy.issuer == SELF:
        certificate = await signer.sign(self_sign, policy, int(ctx.now.timestamp()), records.new_serial(ctx))
    return HsmKeyMaterial(public=public, request=request, certificate=certificate)


async def issue_hsm_version(
    ctx: HandlerContext,
    view: StorageView,
    managed: ManagedCertificate,
    made: HsmKeyMaterial,
    object_id: bytes,
    tags: dict[str, str],
) -> Version:
    """Return a new certificate version for an HSM key.

    It is self-signed, or signed with the PKI role that the author of the certificate's policy was authorized to use.
    """
    if made.certificate:
        version = version_of(ctx, made.certificate, (), tags)
    else:
        version = await sign_with_role(ctx, view, managed, made.public, tags)
    return msgspec.structs.replace(version, is_issued=True, exportable=False, hsm=object_id)


def kind_of(version: Version) -> str:
    """Return the type of a version's key, as the transit engine names it."""
    kind, bits = keys.type_and_bits(_certificate(version).public_key())
    return {"rsa": f"rsa-{bits}", "ec": f"ecdsa-p{bits}"}.get(kind, kind)


def _certificate(version: Version) -> x509.Certificate:
    return parse_certificate(version.certificate)


def _kind(policy: Policy) -> str:
    bits = keys.resolve_key_bits(policy.key_type, policy.key_bits)
    if bits == 224:
        raise InvalidArgument("an EC key in the HSM must have 256, 384 or 521 bits", field="key_bits")
    return f"rsa-{bits}" if policy.key_type == "rsa" else f"ecdsa-p{bits}"


def _reused_key_id(managed: ManagedCertificate) -> bytes:
    """Return the id of the HSM key that the next version reuses, or b"" if it needs a new key."""
    return managed.current.hsm if managed.asks_for_current_key else b""

"""The handlers that create, import, read and update managed certificates."""

import base64
import binascii

import msgspec
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.serialization import Encoding

from holdfast.common.certificates.x509_reader import parse_certificate, parse_csr
from holdfast.common.padded_base64 import decode_padded
from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.helpers import version_ids
from holdfast.core.plugin.helpers.crypto import private_keys
from holdfast.core.plugin.helpers.crypto.hsm import Hsm
from holdfast.core.plugin.helpers.crypto.signers import StoredSigner
from holdfast.core.plugin.helpers.soft_delete import rules
from holdfast.core.plugin.names import names_in, paced
from holdfast.engines.pki import encoding as forms
from holdfast.engines.pki import keys
from holdfast.engines.pki.effects import authorize_key_use
from holdfast.engines.pki.managed import hsm_keys, store, withheld_keys
from holdfast.engines.pki.managed.derived_policy import derive_parameters, policy_to_update
from holdfast.engines.pki.managed.fields import (
    certificate_to_response,
    policy_of,
    policy_to_response,
    version_to_response,
)
from holdfast.engines.pki.managed.model import (
    CANCELLED,
    COMPLETED,
    IN_PROGRESS,
    PEM,
    UNKNOWN,
    ManagedCertificate,
    Pending,
    Version,
)
from holdfast.engines.pki.managed.pkcs12 import encode_pkcs12
from holdfast.engines.pki.managed.policy_issuance import authorize, build_policy_csr, issue_version, new_key, version_of
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied


async def create(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Create a version, or a pending CSR if an external CA signs."""
    name, before = ctx.fields["name"], await store.load_for_create(ctx, view)
    policy = policy_of(ctx.data, policy_to_update(before) if before else None)
    managed = store.with_policy(ctx, before, policy, await authorize(ctx, view, policy))
    if before is not None and before.pending is not None and before.pending.status == IN_PROGRESS:
        raise FailedPrecondition("a version is already pending: merge its certificate, or cancel it first")
    if policy.hsm:
        return await hsm_keys.create(hsm, ctx, view, before, managed)
    reused = await store.key_of(view, managed, managed.latest) if managed.reuses_key else None
    private = reused or await new_key(ctx, policy)
    exportable = reused is None or managed.current.exportable
    tags, enabled = ctx.data["tags"] or {}, ctx.data["enabled"] is not False
    store.discard_pending_hsm_key(view, managed)
    csr = await StoredSigner(ctx.compute, private).sign(build_policy_csr, policy)
    if policy.issuer == UNKNOWN:
        pending = Pending(
            status=IN_PROGRESS,
            request=csr,
            issuer=UNKNOWN,
            tags=tags,
            enabled=enabled,
            exportable=exportable,
            created=ctx.now,
        )
        managed = msgspec.structs.replace(managed, pending=pending)
        store.save_key(view, managed, 0, private, policy.key_type)
    else:
        version = await issue_version(ctx, view, managed, private, tags)
        managed = managed.with_version(msgspec.structs.replace(version, enabled=enabled, exportable=exportable))
        pending = Pending(status=COMPLETED, request=csr, issuer=policy.issuer)
        managed = msgspec.structs.replace(managed, pending=pending)
        store.save_key(view, managed, managed.latest, private, policy.key_type)
    await store.save(view, name, before, managed)
    return Response(data=store.pending_to_response(name, pending), warnings=_warn_of_exportable_keys(before, managed))


async def import_certificate(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Import a certificate and its private key as a new version."""
    name, before = ctx.fields["name"], await store.load_for_create(ctx, view)
    private, certificates = await _parse_bundle(ctx)
    derived = derive_parameters(parse_certificate(certificates[0]))
    parameters = {**ctx.data, **{field: ctx.data[field] or value for field, value in derived.items()}}
    parameters["key_bits"] = derived["key_bits"]
    policy = policy_of(parameters, before.policy if before else None)
    # Authorize even if the policy is unchanged, because a renewal may have the role sign the imported key.
    managed = store.with_policy(ctx, before, policy, await authorize(ctx, view, policy))
    version = version_of(ctx, certificates[0], tuple(certificates[1:]), ctx.data["tags"] or {})
    version = msgspec.structs.replace(version, enabled=ctx.data["enabled"] is not False)
    if managed.policy.hsm:
        return await hsm_keys.import_version(hsm, ctx, view, before, managed, version, private)
    managed = managed.with_version(version)
    store.save_key(view, managed, managed.latest, private, derived["key_type"])
    managed = await store.save(view, name, before, managed)
    body = certificate_to_response(name, managed, await rules(view))
    return Response(data=body, warnings=_warn_of_exportable_keys(before, managed))


async def merge(ctx: HandlerContext, view: StorageView) -> Response:
    """Complete the pending version with the certificate that an external CA has signed."""
    name, before = ctx.fields["name"], await store.load(ctx, view)
    pending = before.pending
    if pending is None or pending.status != IN_PROGRESS:
        raise FailedPrecondition("no version is pending: request a certificate first")
    certificates = forms.read_certificates_der(ctx.data["certificates"], "certificates")
    public = keys.public_der(parse_csr(pending.request).public_key())
    leaf = next((cert for cert in certificates if _public_key_of(cert) == public), None)
    if leaf is None:
        raise InvalidArgument("none of the certificates matches the key of the pending version", field="certificates")
    chain = tuple(cert for cert in certificates if cert is not leaf)
    version = version_of(ctx, leaf, chain, ctx.data["tags"] or pending.tags)
    enabled = pending.enabled and ctx.data["enabled"] is not False
    version = msgspec.structs.replace(version, enabled=enabled, exportable=pending.exportable, hsm=pending.hsm)
    managed = before.with_version(version)
    if not pending.hsm:
        store.save_key(view, managed, managed.latest, await store.key_of(view, before, 0), before.policy.key_type)
    completed = msgspec.structs.replace(pending, status=COMPLETED, hsm=b"")
    managed = msgspec.structs.replace(store.drop_pending(view, managed), pending=completed)
    await store.save(view, name, before, managed)
    return await _latest_response(view, name, managed)


async def read(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a version without its private key."""
    name = ctx.fields["name"]
    managed = await store.load(ctx, view)
    if _names_placeholder(managed, ctx.fields["version"]):
        return await _latest_response(view, name, managed)
    number, version = await store.load_version(view, managed, ctx.fields["version"])
    return Response(data=version_to_response(name, managed, number, version, await rules(view)))


async def update(ctx: HandlerContext, view: StorageView) -> Response:
    """Update a version's enabled flag and tags, or make its key non-exportable."""
    name = ctx.fields["name"]
    before = await store.load(ctx, view)
    changes = {field: ctx.data[field] for field in ("enabled", "tags") if ctx.data[field] is not None}
    if before.pending and _names_placeholder(before, ctx.fields["version"]):
        await _update_exportable(ctx, view, before, before.pending)
        managed = msgspec.structs.replace(before, pending=msgspec.structs.replace(before.pending, **changes))
    else:
        number, version = await store.load_version(view, before, ctx.fields["version"])
        await _update_exportable(ctx, view, before, version)
        changed = msgspec.structs.replace(before.versions.get(number, version), updated=ctx.now, **changes)
        managed = msgspec.structs.replace(before, versions={**before.versions, number: changed})
    await store.save(view, name, before, managed)
    return await read(ctx, view)


async def private(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a version with its private key, in the version's content type."""
    managed = await store.load(ctx, view)
    await authorize_key_use(ctx, managed.role)
    number, version = await store.load_version(view, managed, ctx.fields["version"])
    if not version.enabled:
        raise FailedPrecondition("this version is disabled: enable it, or read another", details=store.DISABLED)
    if not version.exportable and not ctx.data["without_key"]:
        raise FailedPrecondition(
            "this version's key is not exportable: set exportable=true and create a version with a new key"
        )
    key = await store.key_of(view, managed, number) if version.exportable else b""
    value = await ctx.compute(
        _encode_bundle, ctx.fields["name"], key, (version.certificate, *version.chain), version.content_type
    )
    body = version_to_response(ctx.fields["name"], managed, number, version, await rules(view))
    return Response(data={**body, "value": value})


async def list_certificates(ctx: HandlerContext, view: StorageView) -> Response:
    """List the active or the soft-deleted certificates, each with its latest version."""
    names, warnings = await names_in(ctx, view, store.FOLDER)
    info, retention = {}, await rules(view)
    async for name in paced(names):
        managed = await store.find(view, name)
        if managed is None or (managed.deleted is not None) is not ctx.data["deleted"]:
            continue
        if managed.latest or (managed.pending and (managed.deleted or ctx.data["pending"])):
            info[name] = certificate_to_response(name, managed, retention)
    return Response(data={"keys": names, "key_info": info}, warnings=warnings)


async def versions(ctx: HandlerContext, view: StorageView) -> Response:
    """List a certificate's versions, oldest first."""
    name, managed, retention = ctx.fields["name"], await store.load(ctx, view), await rules(view)
    page = store.scan_versions(view, managed, ctx.data["after"], ctx.data["limit"])
    info = {
        str(number): version_to_response(name, managed, number, version, retention) async for number, version in page
    }
    return Response(data={"keys": list(info), "key_info": info})


async def read_policy(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a certificate's policy."""
    return Response(data=policy_to_response((await store.load(ctx, view)).policy))


async def write_policy(ctx: HandlerContext, view: StorageView) -> Response:
    """Update the policy for future versions."""
    before = await store.load(ctx, view)
    policy = policy_of(ctx.data, policy_to_update(before))
    try:
        role = await authorize(ctx, view, policy)
    except PermissionDenied, FailedPrecondition, InvalidArgument:
        if policy != policy_to_update(before):
            raise
        # Writing the same policy needs no authorization, and grants none.
        return Response(data=policy_to_response(before.policy))
    managed = store.with_policy(ctx, before, policy, role)
    await store.save(view, ctx.fields["name"], before, managed)
    return Response(data=policy_to_response(managed.policy), warnings=_warn_of_exportable_keys(before, managed))


async def read_pending(ctx: HandlerContext, view: StorageView) -> Response:
    """Return the status and CSR of the latest request to create a version."""
    pending = (await store.load(ctx, view)).pending
    if pending is None:
        raise NotFound("no version is pending")
    return Response(data=store.pending_to_response(ctx.fields["name"], pending))


async def cancel(ctx: HandlerContext, view: StorageView) -> Response:
    """Cancel the pending request."""
    before = await store.load(ctx, view)
    if before.pending is None or before.pending.status != IN_PROGRESS:
        raise FailedPrecondition("no pending version exists that could be cancelled")
    pending = msgspec.structs.replace(before.pending, status=CANCELLED)
    await store.save(view, ctx.fields["name"], before, msgspec.structs.replace(before, pending=pending))
    return Response(data=store.pending_to_response(ctx.fields["name"], pending))


async def delete_pending(ctx: HandlerContext, view: StorageView) -> Response:
    """Delete the pending request and its key."""
    name, before = ctx.fields["name"], await store.load(ctx, view)
    if before.pending is None:
        raise NotFound("no version is pending")
    body = store.pending_to_response(name, before.pending)
    store.discard_pending_hsm_key(view, before)
    if before.versions:
        await store.save(view, name, before, store.drop_pending(view, before))
    else:
        await store.remove(view, name, before)
    return Response(data=body)


async def _update_exportable(
    ctx: HandlerContext, view: StorageView, managed: ManagedCertificate, version: Version | Pending
) -> None:
    if ctx.data["exportable"] is False:
        await withheld_keys.add(view, managed, version)
    elif ctx.data["exportable"] and not version.exportable:
        raise FailedPrecondition("a non-exportable key cannot become exportable: create a version with a new key")


def _warn_of_exportable_keys(before: ManagedCertificate | None, after: ManagedCertificate) -> tuple[str, ...]:
    if before is None or not before.latest or not before.current.exportable or after.policy.exportable:
        return ()
    return ("exportable=false applies only to new versions: set it on each earlier version to withhold its key",)


def _names_placeholder(managed: ManagedCertificate, text: str) -> bool:
    """Return whether `text` names the first version while that is pending."""
    return not managed.latest and text.lower() in (version_ids.LATEST, "1", version_ids.id_of(managed.id, 1))


async def _latest_response(view: StorageView, name: str, managed: ManagedCertificate) -> Response:
    return Response(data=certificate_to_response(name, managed, await rules(view)))


def _public_key_of(certificate: bytes) -> bytes:
    return keys.public_der(parse_certificate(certificate).public_key())


async def _parse_bundle(ctx: HandlerContext) -> tuple[bytes, list[bytes]]:
    """Return the private key and the certificates in the request's bundle, leaf first.

    Raise InvalidArgument if the bundle is invalid.
    """
    text = ctx.data["bundle"]
    if "-----BEGIN" not in text:
        try:
            data = decode_padded(text)
            if b"-----BEGIN" not in data:
                data = await ctx.compute(private_keys.read_pkcs12, data, ctx.data["password"])
            text = data.decode()
        except ValueError, binascii.Error:
            raise InvalidArgument(
                "bundle is neither PEM nor base64 of a PKCS #12 file that this password decrypts", field="bundle"
            ) from None
    pem_blocks = forms.blocks(text, "bundle")
    private = [block for label, block in pem_blocks if label.endswith("PRIVATE KEY")]
    if len(private) != 1:
        raise InvalidArgument("bundle must contain exactly one private key", field="bundle")
    key = await ctx.compute(keys.read_pem, private[0], "bundle")
    public = keys.public_of(key)
    certificates = forms.read_certificates_der(text, "bundle")
    matching = [cert for cert in certificates if _public_key_of(cert) == public]
    if not matching:
        raise InvalidArgument("none of the certificates in the bundle matches its private key", field="bundle")
    return key, [matching[0], *(cert for cert in certificates if cert is not matching[0])]


def _encode_bundle(name: str, key: bytes, certificates: tuple[bytes, ...], content_type: str) -> str:
    """Encode certificates and an optional key as PEM, or as base64 of a PKCS #12 file with an empty password."""
    if key:
        encoding = Encoding.PEM if content_type == PEM else Encoding.DER
        key = keys.load(key).private_bytes(encoding, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    if content_type == PEM:
        return key.decode() + "\n".join(map(forms.pem, certificates)) + "\n"
    return base64.b64encode(encode_pkcs12(name, key, certificates)).decode()

"""The endpoints that revoke certificates and issuers. A revocation is published, or the response says why not."""

from collections.abc import Mapping
from datetime import datetime

import msgspec

from holdfast.common.certificates.x509_reader import parse_certificate
from holdfast.core.plugin import Field, HandlerContext, Response, StorageView, Text
from holdfast.core.plugin.fields import NotNull
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.plugin.internal.endings import Ending, note_ending
from holdfast.core.plugin.internal.replicas import read_without_retries
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.presentation import Format
from holdfast.engines.pki import encoding, keys, records
from holdfast.engines.pki.effects import REVOKE_ISSUER, authorize_issuer
from holdfast.engines.pki.issuers import issuer_endpoints, reconciliation
from holdfast.engines.pki.records import Certificate, Issuer
from holdfast.engines.pki.revocation import crl_probe, ledger
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

_REASON_CODES = {reason.name: code for code, reason in ledger.REASONS.items()}

REASON: Mapping[str, Field] = {
    "reason": Text("The revocation reason that CRLs and OCSP responses state.", choices=tuple(_REASON_CODES)),
}
REVOKE: Mapping[str, Field] = {
    "serial_number": Text("The certificate's serial number, with colons or dashes.", null_value=NotNull()),
    "certificate": Text(
        "The certificate itself, instead of serial_number. Needed if the certificate was not stored.",
        null_value=NotNull(),
        bytes_max=encoding.PEM_BYTES_MAX,
        value_format=Format.MULTILINE,
    ),
    **REASON,
}
REVOKE_WITH_KEY: Mapping[str, Field] = {
    **REVOKE,
    "private_key": Text(
        "The certificate's private key, as proof of possession.",
        bytes_max=64 * 1024,
        required=True,
        secret=True,
        value_format=Format.MULTILINE,
    ),
}


async def select_lock(ctx: HandlerContext, view: StorageView) -> str:  # noqa: ARG001
    """Queue the revocations of one shard before they are evaluated, which saves each a lost conflict."""
    serial = encoding.read_serial(ctx.data["serial_number"] or "")
    return "" if serial is None else f"revoke/{serial % ledger.SHARDS}"


async def revoke(ctx: HandlerContext, view: StorageView) -> Response:
    """Revoke a certificate."""
    reason = _read_reason(ctx)
    return await _revoke_and_respond(ctx, view, await _find_requested(ctx, view), reason)


async def revoke_with_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Revoke a certificate for a caller who presents its private key."""
    reason = _read_reason(ctx)
    record = await _find_requested(ctx, view)
    private = keys.read_pem(ctx.data["private_key"], "private_key")
    if keys.public_of(private) != keys.public_der(parse_certificate(record.certificate).public_key()):
        raise InvalidArgument("private_key does not match the certificate", field="private_key")
    return await _revoke_and_respond(ctx, view, record, reason)


async def _revoke_and_respond(ctx: HandlerContext, view: StorageView, record: Certificate, reason: int) -> Response:
    if not record.revoked and record.expires < ctx.now.timestamp():
        return Response(warnings=("the certificate has already expired, so it was not added to the CRL",))
    failure = await crl_probe.explain_failure(ctx, view, record)
    record = await record_revocation(view, record, ctx.now, reason)
    data = {
        "revocation_time": record.revoked,
        "revocation_time_rfc3339": rfc3339_of(record.revoked),
        "state": "revoked",
    }
    obstacle = await reconciliation.explain_unpublished(view, record) or failure
    return Response(data=data, warnings=_warnings(obstacle, requested=reason, recorded=record.reason))


async def revoke_issuer(ctx: HandlerContext, view: StorageView) -> Response:
    """Revoke an issuer, so that it issues no more certificates, and add it to its parent's CRL."""
    reason = _read_reason(ctx)
    issuer_id, issuer = await records.resolve_issuer(view, ctx.fields["issuer"])
    await authorize_issuer(ctx, REVOKE_ISSUER, await records.load_index(view), issuer_id)
    record = ledger.identify(await records.load_issuers(view), issuer.certificate)
    failure = await crl_probe.explain_failure(ctx, view, record) if record else ""
    if not issuer.revoked:
        issuer = msgspec.structs.replace(issuer, revoked=int(ctx.now.timestamp()), revocation_reason=reason)
        records.save(view, f"issuers/{issuer_id}", issuer)
    by_id = await reconciliation.reconcile(view, ctx.now)
    obstacle = await reconciliation.publish_issuer(view, by_id, issuer, ctx.now) or failure
    warnings = _warnings(obstacle, requested=reason, recorded=issuer.revocation_reason)
    return Response(data=(await issuer_endpoints.read(ctx, view)).data, warnings=warnings)


def _read_reason(ctx: HandlerContext) -> int:
    return _REASON_CODES.get(ctx.data["reason"], 0)


def _warnings(obstacle: str, *, requested: int, recorded: int) -> tuple[str, ...]:
    warnings = []
    if obstacle:
        warnings.append(f"the revocation is recorded, but the certificate is not on its CA's CRL, because {obstacle}")
    if requested and requested != recorded:
        warnings.append(f"the certificate was already revoked, and keeps the reason {ledger.REASONS[recorded].name}")
    return tuple(warnings)


async def record_revocation(view: StorageView, record: Certificate, now: datetime, reason: int = 0) -> Certificate:
    """Record a certificate's revocation and return the updated record. Idempotent."""
    if not record.issuer_id:
        record = ledger.assign(await records.load_issuers(view), record)
    if not record.revoked:
        record = msgspec.structs.replace(record, revoked=int(now.timestamp()), reason=reason)
    return await ledger.publish(view, record, now)


async def revoke_leased_certificate(context: LeaseContext, view: StorageView) -> None:
    """Revoke the certificate of a terminated lease, unless the certificate has expired."""
    record = await records.find(view, f"certs/{context.private['serial']}", Certificate)
    if record is not None and record.expires > context.now.timestamp():
        await record_revocation(view, record, context.now)
        if context.has_expired and not record.revoked:
            note_ending(view, f"cert/{encoding.format_serial(ledger.serial_of(record))}", Ending.EXPIRY)


async def list_revoked(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """List the serial numbers of revoked certificates."""
    if not (serials := await read_without_retries(view, _load_serials(view))):
        raise NotFound("no certificates are revoked")
    return Response(data={"keys": sorted(serials)})


async def _load_serials(view: StorageView) -> set[str]:
    serials: set[str] = set()
    names = [name for folder in ("revoked", "taken") async for name in scan(view, folder)]  # either may be lost
    for authority in dict.fromkeys(ledger.authority_of(name.removesuffix("/")) for name in names):
        async for serial, _ in ledger.scan_entries(view, authority):
            serials.add(encoding.format_serial(serial))
    return serials


async def revoked_serials(view: StorageView, issuer: Issuer, *, valid_at: float) -> set[int]:
    """Return the serial numbers on an issuer's CRL whose certificates expire after a Unix time."""
    return {serial async for serial, expires in ledger.scan_entries(view, issuer.authority) if expires > valid_at}


async def _find_requested(ctx: HandlerContext, view: StorageView) -> Certificate:
    if ctx.data["certificate"]:
        return await find_certificate(view, encoding.read_first_certificate_der(ctx.data["certificate"], "certificate"))
    if not ctx.data["serial_number"]:
        raise InvalidArgument("send either serial_number or certificate", field="serial_number")
    serial = encoding.read_serial(ctx.data["serial_number"])
    if serial is None or not (candidates := await ledger.find_all(view, serial)):
        raise _not_found()
    record = candidates[0]
    if await _find_issuers_with_serial(view, serial):
        await _check_not_issuer(view, serial, record)
    elif len(candidates) == 1:
        return record
    raise InvalidArgument(
        "several CAs have used this serial number, so it does not identify a certificate: send certificate instead",
        field="serial_number",
    )


async def find_certificate(view: StorageView, der: bytes) -> Certificate:
    """Return the stored record of a certificate, or a new one.

    Raise InvalidArgument if this mount did not issue it, and FailedPrecondition if it is an issuer's certificate.
    """
    serial = parse_certificate(der).serial_number
    if serial not in ledger.SERIALS:
        raise InvalidArgument(
            "a CRL cannot list a serial number that is negative or longer than 20 bytes: revoke the certificate's CA",
            field="certificate",
        )
    record = next((stored for stored in await ledger.find_all(view, serial) if stored.certificate == der), None)
    if record is None:
        signers = {id_: issuer for id_, issuer in (await records.load_issuers(view)).items() if issuer.key_id}
        record = ledger.identify(signers, der)
    if record is None:
        raise _not_found()
    await _check_not_issuer(view, serial, record)
    return record


async def _find_issuers_with_serial(view: StorageView, serial: int) -> list[str]:
    text = encoding.format_serial(serial)
    return [issuer_id for issuer_id, entry in (await records.load_index(view)).issuers.items() if entry.serial == text]


async def _check_not_issuer(view: StorageView, serial: int, record: Certificate) -> None:
    """Raise FailedPrecondition if a certificate has the identity of an issuer, whose revocation needs other rights."""
    for issuer_id in await _find_issuers_with_serial(view, serial):
        by_id = await records.load_issuers(view)
        certificate = by_id[issuer_id].certificate
        other = ledger.identify(by_id, certificate)
        if certificate == record.certificate or (other is not None and other.authority == record.authority):
            raise FailedPrecondition("the certificate belongs to an issuer: revoke it at issuer/<name>/revoke")


def _not_found() -> InvalidArgument:
    return InvalidArgument(
        "certificate not found: this mount issued no certificate with this serial number and CA", field="serial_number"
    )

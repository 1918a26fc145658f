"""Certificate revocation and CRL generation.

A CRL is built on demand from the pages of revocation entries, and cached in memory until the next revocation or the end
of its rebuild period (`CrlCache`). Every node can therefore serve it, and a revocation costs one small write regardless
of the CRL's size.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.serialization import Encoding

from holdfast.core.plugin import Field, HandlerContext, Response, StorageView, Text
from holdfast.core.plugin.bad_records import MissingRecord
from holdfast.core.plugin.fields import NotNull
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.names import paced, scan
from holdfast.core.plugin.presentation import Format
from holdfast.core.plugin.times import rfc3339
from holdfast.engines.pki import encoding as forms
from holdfast.engines.pki import issuers, keys, records
from holdfast.engines.pki.effects import REVOKE_ISSUER, authorize_issuer
from holdfast.engines.pki.records import Certificate, Issuer, Record
from holdfast.engines.pki.x509_builder import CrlEntry, CrlTemplate, sign_crl
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

PAGE_SIZE = 500
"""The maximum number of revocation entries in a page."""

CLOCK_SKEW_S = 30
"""The clock skew that is tolerated without a CRL being rejected or a delta CRL missing entries."""

REVOKE: Mapping[str, Field] = {
    "serial_number": Text("The certificate's serial number, with colons or dashes.", null_value=NotNull()),
    "certificate": Text(
        "The certificate itself, instead of serial_number. Needed if the certificate was not stored.",
        null_value=NotNull(),
        bytes_max=forms.PEM_BYTES_MAX,
        value_format=Format.MULTILINE,
    ),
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


class Revocations(Record, frozen=True, kw_only=True):
    """A CA's revocation summary: the number of pages, a change counter and the last revocation time (Unix time)."""

    pages: int = 0
    count: int = 0
    latest: int = 0


class RevocationPage(Record, frozen=True, kw_only=True):
    """A page of revocation entries, each a tuple of serial number, revocation time and certificate expiry."""

    taken: tuple[tuple[bytes, int, int], ...] = ()


class CrlCache:
    """A CA's revocation summary and the CRLs built from it, cached until the summary changes."""

    __slots__ = ("made", "making", "revocations")

    def __init__(self, record: bytes | None) -> None:
        self.revocations = records.decoded(Revocations, record) or Revocations()
        self.made: dict[Any, bytes] = {}
        self.making = asyncio.Lock()  # CRLs are public: concurrent requests share one build


async def revoke(ctx: HandlerContext, view: StorageView) -> Response:
    """Revoke a certificate."""
    return await _revoke_and_respond(
        ctx, view, *await find_certificate(view, ctx.data["certificate"], ctx.data["serial_number"])
    )


async def revoke_with_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Revoke a certificate for a caller who presents its private key."""
    serial, record = await find_certificate(view, ctx.data["certificate"], ctx.data["serial_number"])
    private = keys.read_pem(ctx.data["private_key"], "private_key")
    public_key = x509.load_der_x509_certificate(record.certificate).public_key()
    if keys.public_of(private) != keys.public_der(public_key):
        raise InvalidArgument("private_key does not match the certificate", field="private_key")
    return await _revoke_and_respond(ctx, view, serial, record)


async def _revoke_and_respond(ctx: HandlerContext, view: StorageView, serial: int, found: Certificate) -> Response:
    if not found.revoked and found.expires < ctx.now.timestamp():
        return Response(warnings=("the certificate has already expired, so it was not added to the CRL",))
    return Response(data=_revocation_response(await record_revocation(view, serial, found, ctx.now)))


async def revoke_issuer(ctx: HandlerContext, view: StorageView) -> Response:
    """Revoke an issuer, so that it issues no more certificates. If its parent is in this mount, add it to that CRL."""
    issuer_id, issuer = await records.resolve_issuer(view, ctx.fields["issuer"])
    await authorize_issuer(ctx, REVOKE_ISSUER, await records.load_index(view), issuer_id)
    if not issuer.revoked:
        now = int(ctx.now.timestamp())
        records.save(view, f"issuers/{issuer_id}", msgspec.structs.replace(issuer, revoked=now))
        certificate = x509.load_der_x509_certificate(issuer.certificate)
        if certificate.issuer != certificate.subject and (record := await _record_if_issued_here(view, certificate)):
            await record_revocation(view, certificate.serial_number, record, ctx.now)
    return await issuers.read(ctx, view)


async def record_revocation(view: StorageView, serial: int, found: Certificate, now: datetime) -> Certificate:
    """Record a certificate's revocation and return the updated record. Idempotent."""
    if found.revoked:
        return found
    revoked_at = int(now.timestamp())
    name = f"revoked/{found.authority}"
    before = await records.find(view, name, Revocations) or Revocations()
    number = max(before.pages, 1)
    page = await _load_page(view, found.authority, before, number)
    if len(page.taken) >= PAGE_SIZE:
        number, page = number + 1, RevocationPage()
    entry = (serial.to_bytes(20), revoked_at, found.expires)
    records.save(view, f"taken/{found.authority}/{number}", RevocationPage(taken=(*page.taken, entry)))
    changed = Revocations(pages=number, count=before.count + 1, latest=max(revoked_at, before.latest))
    records.save(view, name, changed)
    revoked = msgspec.structs.replace(found, revoked=revoked_at)
    records.save(view, f"certs/{forms.serial_key(serial)}", revoked)
    return revoked


async def revoke_leased_certificate(context: LeaseContext, view: StorageView) -> None:
    """Revoke the certificate of a terminated lease, unless the certificate has expired."""
    name = str(context.private["serial"])
    record = await records.find(view, f"certs/{name}", Certificate)
    serial = forms.read_serial(name)
    if record is not None and serial is not None and record.expires > context.now.timestamp():
        await record_revocation(view, serial, record, context.now)


async def list_revoked(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """List the serial numbers of revoked certificates."""
    serials: list[str] = []
    names = [name for folder in ("revoked", "taken") async for name in scan(view, folder)]  # either may be lost
    for authority in dict.fromkeys(name.removesuffix("/") for name in names):
        summary = await records.find(view, f"revoked/{authority}", Revocations) or Revocations()
        async for serial, _, _ in paced(await _load_entries(view, authority, summary)):
            serials.append(forms.format_serial(int.from_bytes(serial)))
    if not serials:
        raise NotFound("no certificates are revoked")
    return Response(data={"keys": sorted(serials)})


# --- CRLs


async def crl(ctx: HandlerContext, view: StorageView, *, delta: bool = False) -> bytes:
    """Return an issuer's complete or delta CRL in DER."""
    _, issuer = await records.resolve_issuer(view, ctx.fields.get("issuer", "default"), "crl-signing")
    settings, now = (await records.load_settings(view)).crl, int(ctx.now.timestamp())
    lists = await view.parsed(f"revoked/{issuer.authority}", CrlCache)
    summary = lists.revocations
    period = settings.expiry_s - settings.grace_s if settings.auto_rebuild else settings.expiry_s // 4
    base = max(now - now % max(1, period), settings.since)  # a delta applies to any complete CRL since then
    this_update = max(base, summary.latest)
    key = (delta, this_update, summary.count, settings, issuer.revocation_algorithm, issuer.certificate)
    async with lists.making:
        if key not in lists.made:
            entries = () if settings.disabled else await _load_entries(view, issuer.authority, summary)
            if delta:
                entries = tuple(item for item in entries if item[1] >= base - CLOCK_SKEW_S)
            der = await ctx.compute(
                _build_crl,
                entries,
                this_update,
                this_update + settings.expiry_s,
                this_update << 32 | summary.count,
                base << 32 if delta else -1,
                issuer.certificate,
                await records.load_private_key(view, issuer),
                issuer.revocation_algorithm,
            )
            for old in [item for item in lists.made if item[0] == delta and item[-1] == issuer.certificate]:
                del lists.made[old]
            lists.made[key] = der
        return lists.made[key]


def _build_crl(
    taken: Iterable[tuple[bytes, int, int]],
    not_before: int,
    not_after: int,
    number: int,
    base: int,
    issuer: bytes,
    private: bytes,
    algorithm: str,
) -> bytes:
    """Build and sign a CRL.

    taken: the revoked certificates, as (serial number, revocation time, expiry).
    not_before, not_after: the CRL's validity period, as Unix times. number: the CRL number.
    base: the base CRL number for a delta CRL, or -1 for a complete CRL.
    issuer, private: the CA's certificate and private key.
    """
    template = CrlTemplate(
        entries=tuple(CrlEntry(int.from_bytes(serial), revoked_at) for serial, revoked_at, _ in taken),
        this_update=not_before - CLOCK_SKEW_S,
        next_update=not_after,
        number=number,
        base_number=base,
    )
    return sign_crl(template, issuer, private, algorithm)


async def rotate(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Handle `crl/rotate` by doing nothing, because CRLs are built on demand."""
    return Response(data={"success": True})


async def revoked_serials(view: StorageView, issuer: Issuer, *, valid_at: float) -> set[int]:
    """Return the serial numbers on an issuer's CRL whose certificates expire after a Unix time."""
    summary = await records.find(view, f"revoked/{issuer.authority}", Revocations) or Revocations()
    entries = await _load_entries(view, issuer.authority, summary)
    return {int.from_bytes(serial) for serial, _, expires in entries if expires > valid_at}


async def _load_entries(view: StorageView, authority: str, head: Revocations) -> Sequence[tuple[bytes, int, int]]:
    entries: list[tuple[bytes, int, int]] = []
    for number in range(1, max(head.pages, 1) + 1):
        entries += (await _load_page(view, authority, head, number)).taken
    return tuple(entries)


async def _load_page(view: StorageView, authority: str, head: Revocations, number: int) -> RevocationPage:
    """Return a page of revocations. Raises BadRecord if the summary disagrees, because a CRL would then omit some."""
    page = await records.find(view, f"taken/{authority}/{number}", RevocationPage)
    if page is None and number <= head.pages:
        raise MissingRecord("a page of a CA's revocations is missing")
    if page is not None and not head.pages and await view.get(f"revoked/{authority}") is None:
        raise MissingRecord("the summary of a CA's revocations is missing")
    return page or RevocationPage()


# --- certificate lookup


async def find_certificate(view: StorageView, pem: str, serial_number: str = "") -> tuple[int, Certificate]:
    """Return the serial number and record of a certificate identified by PEM or by serial number.

    Raise InvalidArgument if this mount did not issue it, and FailedPrecondition if it is an issuer's certificate.
    """
    if pem:
        certificate = forms.read_certificate(pem, "certificate")
        serial: int | None = certificate.serial_number
    elif serial_number:
        certificate, serial = None, forms.read_serial(serial_number)
    else:
        raise InvalidArgument("send either serial_number or certificate", field="serial_number")
    record = None if serial is None else await records.find(view, f"certs/{forms.serial_key(serial)}", Certificate)
    if record is None and certificate is not None:
        record = await _record_if_issued_here(view, certificate)
    if record is None or serial is None:
        raise InvalidArgument(
            "certificate not found: this mount issued no certificate with this serial number", field="serial_number"
        )
    if any(entry.serial == forms.format_serial(serial) for entry in (await records.load_index(view)).issuers.values()):
        raise FailedPrecondition("the certificate belongs to an issuer: revoke it at issuer/<name>/revoke")
    return serial, record


async def _record_if_issued_here(view: StorageView, certificate: x509.Certificate) -> Certificate | None:
    """Build a record for a certificate that was not stored. Return None if no issuer of this mount signed it."""
    for issuer_id in (await records.load_index(view)).issuers:
        issuer = await records.find_cached(view, f"issuers/{issuer_id}", Issuer)
        try:
            if issuer is not None and issuer.key_id:
                certificate.verify_directly_issued_by(x509.load_der_x509_certificate(issuer.certificate))
                return Certificate(
                    certificate=certificate.public_bytes(Encoding.DER),
                    issuer_id=issuer_id,
                    authority=issuer.authority,
                    expires=int(certificate.not_valid_after_utc.timestamp()),
                )
        except (ValueError, TypeError, InvalidSignature):
            continue
    return None


def _revocation_response(found: Certificate) -> dict[str, Any]:
    moment = datetime.fromtimestamp(found.revoked, UTC)
    return {"revocation_time": found.revoked, "revocation_time_rfc3339": rfc3339(moment), "state": "revoked"}

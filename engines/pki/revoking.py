"""Taking certificates back, and telling of it: revocation lists and answers to OCSP.

A list is made when it is asked for, from the pages of what was revoked, and kept in memory until something else is
revoked or its time is over (`Lists`). So every node serves it, and a revocation costs one small write however many
there were before.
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
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.names import paced, scan
from holdfast.core.plugin.times import rfc3339
from holdfast.engines.pki import certificates, forms, issuers, keys, records
from holdfast.engines.pki.records import Certificate, Issuer, Record
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

PAGE_SIZE = 500
"""How many revocations one record holds."""

LATE_S = 30
"""How far clocks may differ without a list being refused, or lacking something, for it."""

REVOKE: Mapping[str, Field] = {
    "serial_number": Text("The certificate's serial number, with colons or dashes."),
    "certificate": Text(
        "The certificate itself, instead of serial_number. Needed if the certificate was not stored.",
        bytes_max=forms.PEM_BYTES_MAX,
    ),
}
REVOKE_WITH_KEY: Mapping[str, Field] = {
    **REVOKE,
    "private_key": Text(
        "The certificate's private key, as proof of possession.", bytes_max=64 * 1024, required=True, secret=True
    ),
}


class Revocations(Record, frozen=True, kw_only=True):
    """How many pages there are, how often something was revoked, and when last (Unix time)."""

    pages: int = 0
    count: int = 0
    latest: int = 0


class Page(Record, frozen=True, kw_only=True):
    """Serial number, when it was revoked and when it would have ended, one after the other."""

    taken: tuple[tuple[bytes, int, int], ...] = ()


class Lists:
    """An issuer's revocations, and the lists made of them, while nothing changes."""

    __slots__ = ("made", "making", "revocations")

    def __init__(self, record: bytes | None) -> None:
        self.revocations = records.decoded(Revocations, record) or Revocations()
        self.made: dict[Any, bytes] = {}
        self.making = asyncio.Lock()  # anybody may ask: a list is made once, however many wait for it


async def revoke(ctx: HandlerContext, view: StorageView) -> Response:
    """Take a certificate back."""
    return await _revoked(ctx, view, *await named(view, ctx.data["certificate"], ctx.data["serial_number"]))


async def revoke_with_key(ctx: HandlerContext, view: StorageView) -> Response:
    """The same for who has its key."""
    serial, found = await named(view, ctx.data["certificate"], ctx.data["serial_number"])
    private = keys.read_pem(ctx.data["private_key"], "private_key")
    own = x509.load_der_x509_certificate(found.certificate).public_key()
    if keys.public_of(private) != keys.public_der(own):
        raise InvalidArgument("private_key does not match the certificate", field="private_key")
    return await _revoked(ctx, view, serial, found)


async def _revoked(ctx: HandlerContext, view: StorageView, serial: int, found: Certificate) -> Response:
    if not found.revoked and found.expires < ctx.now.timestamp():
        return Response(warnings=("the certificate has already expired, so it was not added to the CRL",))
    return Response(data=_told(await taken_back(view, serial, found, ctx.now)))


async def revoke_issuer(ctx: HandlerContext, view: StorageView) -> Response:
    """Take an issuer back: it signs nothing more, and who is above it says so where that is here."""
    issuer_id, issuer = await records.issuer_of(view, ctx.fields["issuer"])
    if not issuer.revoked:
        now = int(ctx.now.timestamp())
        records.save(view, f"issuers/{issuer_id}", msgspec.structs.replace(issuer, revoked=now))
        certificate = x509.load_der_x509_certificate(issuer.certificate)
        if certificate.issuer != certificate.subject and (kept := await _signed_here(view, certificate)):
            await taken_back(view, certificate.serial_number, kept, ctx.now)
    return await issuers.read(ctx, view)


async def taken_back(view: StorageView, serial: int, found: Certificate, now: datetime) -> Certificate:
    """Write that a certificate counts no more, if it is not written yet."""
    if found.revoked:
        return found
    moment = int(now.timestamp())
    name = f"revoked/{found.authority}"
    before = await records.find(view, name, Revocations) or Revocations()
    number = max(before.pages, 1)
    page = await records.find(view, f"taken/{found.authority}/{number}", Page) or Page()
    if len(page.taken) >= PAGE_SIZE:
        number, page = number + 1, Page()
    line = (serial.to_bytes(20), moment, found.expires)
    records.save(view, f"taken/{found.authority}/{number}", Page(taken=(*page.taken, line)))
    changed = Revocations(pages=number, count=before.count + 1, latest=max(moment, before.latest))
    records.save(view, name, changed)
    revoked = msgspec.structs.replace(found, revoked=moment)
    records.save(view, f"certs/{forms.dashes(serial)}", revoked)
    return revoked


async def end_of_lease(context: LeaseContext, view: StorageView) -> None:
    """A certificate's lease has ended."""
    name = str(context.private["serial"])
    found = await records.find(view, f"certs/{name}", Certificate)
    serial = forms.read_serial(name)
    if found is not None and serial is not None and found.expires > context.now.timestamp():
        await taken_back(view, serial, found, context.now)


async def list_revoked(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """The serial numbers of what was revoked."""
    found: list[str] = []
    async for authority in scan(view, "revoked"):
        head = await records.find(view, f"revoked/{authority}", Revocations) or Revocations()
        async for serial, _, _ in paced(await _all(view, authority, head)):
            found.append(forms.colons(int.from_bytes(serial)))
    if not found:
        raise NotFound("no certificates are revoked")
    return Response(data={"keys": sorted(found)})


# --- lists


async def crl(ctx: HandlerContext, view: StorageView, *, delta: bool = False) -> bytes:
    """An issuer's list, or what came after its latest whole list."""
    _, issuer = await records.issuer_of(view, ctx.fields.get("issuer", "default"), "crl-signing")
    settings, now = (await records.settings(view)).crl, int(ctx.now.timestamp())
    if delta and not settings.delta:
        raise NotFound("delta CRLs are disabled: write enable_delta=true to config/crl")
    lists = await view.parsed(f"revoked/{issuer.authority}", Lists)
    head = lists.revocations
    period = settings.expiry_s - settings.grace_s if settings.auto_rebuild else settings.expiry_s // 4
    base = max(now - now % max(1, period), settings.since)  # every whole list since then goes with a delta
    begins = max(base, head.latest)
    key = (delta, begins, head.count, settings, issuer.certificate)
    async with lists.making:
        if key not in lists.made:
            taken = () if settings.disabled else await _all(view, issuer.authority, head)
            if delta:
                taken = tuple(one for one in taken if one[1] >= base - LATE_S)
            made = await ctx.compute(
                _list, taken, begins, begins + settings.expiry_s, begins << 32 | head.count,
                base << 32 if delta else -1, issuer.certificate, await records.private_of(view, issuer),
            )  # fmt: skip
            for old in [one for one in lists.made if one[0] == delta and one[-1] == issuer.certificate]:
                del lists.made[old]
            lists.made[key] = made
        return lists.made[key]


def _list(
    taken: Iterable[tuple[bytes, int, int]],
    begins: int,
    ends: int,
    number: int,
    base: int,
    issuer: bytes,
    private: bytes,
) -> bytes:
    """A revocation list. base: the number of the list that it goes on from; -1 for a whole one."""
    own = x509.load_der_x509_certificate(issuer)
    revoked = [
        x509.RevokedCertificateBuilder()
        .serial_number(int.from_bytes(serial))
        .revocation_date(datetime.fromtimestamp(moment, UTC))
        .build()
        for serial, moment, _ in taken
    ]
    builder = (
        x509.CertificateRevocationListBuilder(revoked_certificates=revoked)  # adding one by one copies all each time
        .issuer_name(own.subject)
        .last_update(datetime.fromtimestamp(begins - LATE_S, UTC))
        .next_update(datetime.fromtimestamp(ends, UTC))
        .add_extension(certificates.authority_id(own), critical=False)
        .add_extension(x509.CRLNumber(number), critical=False)
    )
    if base >= 0:
        builder = builder.add_extension(x509.DeltaCRLIndicator(base), critical=True)
    key = keys.signing(private)
    return builder.sign(key, certificates.digest(key, 0)).public_bytes(Encoding.DER)


async def rotate(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Lists are made when they are asked for, so that there is nothing to do."""
    return Response(data={"success": True})


async def _all(view: StorageView, authority: str, head: Revocations) -> Sequence[tuple[bytes, int, int]]:
    found: list[tuple[bytes, int, int]] = []
    for number in range(1, head.pages + 1):
        page = await records.find(view, f"taken/{authority}/{number}", Page)
        found += page.taken if page else ()
    return tuple(found)


# --- finding


async def named(view: StorageView, pem: str, serial_number: str = "") -> tuple[int, Certificate]:
    """The certificate that somebody sends, or names. Raises InvalidArgument, and FailedPrecondition for an issuer's."""
    if pem:
        certificate = forms.read_certificate(pem, "certificate")
        serial: int | None = certificate.serial_number
    elif serial_number:
        certificate, serial = None, forms.read_serial(serial_number)
    else:
        raise InvalidArgument("send either serial_number or certificate", field="serial_number")
    found = None if serial is None else await records.find(view, f"certs/{forms.dashes(serial)}", Certificate)
    if found is None and certificate is not None:
        found = await _signed_here(view, certificate)
    if found is None or serial is None:
        raise InvalidArgument("this mount issued no certificate with this serial number", field="serial_number")
    if any(known.serial == forms.colons(serial) for known in (await records.index(view)).issuers.values()):
        raise FailedPrecondition("the certificate belongs to an issuer: revoke it at issuer/<name>/revoke")
    return serial, found


async def _signed_here(view: StorageView, certificate: x509.Certificate) -> Certificate | None:
    """The record of a certificate that was not kept; None when no issuer of the mount has signed it."""
    for issuer_id in (await records.index(view)).issuers:
        issuer = await records.kept(view, f"issuers/{issuer_id}", Issuer)
        try:
            if issuer is not None and issuer.key_id:
                certificate.verify_directly_issued_by(x509.load_der_x509_certificate(issuer.certificate))
                return Certificate(
                    certificate=certificate.public_bytes(Encoding.DER), issuer_id=issuer_id,
                    authority=issuer.authority, expires=int(certificate.not_valid_after_utc.timestamp()),
                )  # fmt: skip
        except (ValueError, TypeError, InvalidSignature):
            continue
    return None


def _told(found: Certificate) -> dict[str, Any]:
    moment = datetime.fromtimestamp(found.revoked, UTC)
    return {"revocation_time": found.revoked, "revocation_time_rfc3339": rfc3339(moment), "state": "revoked"}

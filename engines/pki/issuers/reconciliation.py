"""Stores what follows from a mount's issuers and keys: chains, key links, and revocations that can now be published.

Each change of an issuer or key ends here. The periodic task repeats it for what an earlier release or an import wrote.
"""

import asyncio
import hashlib
from collections.abc import AsyncIterator, Collection, Mapping
from datetime import datetime

import msgspec

from holdfast.common.certificates.x509_reader import parse_certificate
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.internal.replicas import read_without_retries
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.walking import walk
from holdfast.engines.pki import encoding, records
from holdfast.engines.pki.issuers import hierarchy
from holdfast.engines.pki.records import Certificate, Issuer, Record
from holdfast.engines.pki.revocation import freshness, ledger
from holdfast.proto.errors import FailedPrecondition

UNKNOWN_CA = "no issuer of this mount signed it: import its CA's certificate and key, or revoke it at that CA"

_REVIEW = "upkeep/review"
_REPORTED_MAX = 100


class Review(Record, frozen=True, kw_only=True):
    """The progress of a pass over the ledger, which finds the CAs of certificates that were imported without one."""

    inputs: bytes
    """A digest of what the result depends on. The pass starts again when it changes."""
    after: str = ""
    is_complete: bool = False
    unassigned: tuple[str, ...] = ()
    """The first serial numbers whose CA is still unknown."""


async def reconcile(view: StorageView, now: datetime, deleted: Collection[bytes] = ()) -> Mapping[str, Issuer]:
    """Bring all issuers up to date, and return them. deleted: the certificates of issuers that were just deleted."""
    index = await records.load_index(view)
    stored = await records.load_issuers(view)
    issuers = {}
    async for issuer_id, issuer in paced(hierarchy.derive(stored, index.keys, deleted)):
        issuers[issuer_id] = issuer
        if issuer != stored[issuer_id]:
            records.save(view, f"issuers/{issuer_id}", issuer)
    entries = {id_: msgspec.structs.replace(entry, key_id=issuers[id_].key_id) for id_, entry in index.issuers.items()}
    if entries != index.issuers:
        records.save(view, "index", msgspec.structs.replace(index, issuers=entries))
    for issuer in issuers.values():
        if issuer.revoked:
            await publish_issuer(view, issuers, issuer, now)
    return issuers


async def publish_issuer(view: StorageView, issuers: Mapping[str, Issuer], issuer: Issuer, now: datetime) -> str:
    """Put a revoked issuer on its parent's CRL. Return why no CRL lists it, or ""."""
    facts = hierarchy.describe(issuer.certificate)
    if facts.is_root:
        return "it is self-signed: remove it from the clients' trust stores"
    if facts.not_after < now.timestamp():
        return "it has expired"
    serial = parse_certificate(issuer.certificate).serial_number
    if serial not in ledger.SERIALS:
        return "its serial number is longer than 20 bytes: revoke its parent CA"
    stored = (record for record in await ledger.find_all(view, serial) if record.certificate == issuer.certificate)
    record = next((record for record in stored if record.issuer_id), None)
    record = record or ledger.identify(issuers, issuer.certificate)
    if record is None:
        return UNKNOWN_CA
    record = msgspec.structs.replace(record, revoked=issuer.revoked, reason=issuer.revocation_reason)
    try:
        await ledger.publish(view, record, now)
    except FailedPrecondition as error:
        return error.message
    return await explain_unpublished(view, record)


async def explain_unpublished(view: StorageView, record: Certificate) -> str:
    """Return why the mount serves no CRL with a certificate that is in the ledger, or ""."""
    if not record.issuer_id:
        return UNKNOWN_CA
    if not await ledger.find_crl_signer(view, record):
        return (
            "this mount has no issuer of its CA with a private key and the usage crl-signing: add one, or revoke the"
            " certificate where that CA's key is"
        )
    if (await records.load_settings(view)).crl.disabled:
        return "CRLs are disabled: write disable=false to config/crl"
    return ""


async def run_step(context: PeriodicContext, view: StorageView) -> bool:
    """Reconcile the issuers, and review one page of the ledger if a pass is due. Return whether work remains."""
    if not (await records.load_index(view)).issuers:
        return False
    await freshness.update(view, int(context.now.timestamp()))
    issuers = await context.attempt("issuers", reconcile, view, context.now)
    return issuers is not None and await _review_page(context, view, issuers)


async def _review_page(context: PeriodicContext, view: StorageView, issuers: Mapping[str, Issuer]) -> bool:
    authorities = sorted({issuer.authority for issuer in issuers.values()})
    unassigned_count = (await ledger.load_summary(view, ledger.UNASSIGNED)).count
    inputs = hashlib.sha256(msgspec.msgpack.encode((authorities, unassigned_count))).digest()
    review = await records.find(view, _REVIEW, Review)
    if review is None or review.inputs != inputs:
        review = Review(inputs=inputs)
    if review.is_complete:
        return False
    names = await walk(view, "taken", after=review.after, limit=2)
    if not names:
        return False
    unassigned = dict.fromkeys(review.unassigned)
    page = await read_without_retries(view, view.get(f"taken/{names[0]}"))
    async for serial, _, expires in paced(ledger.decode_page(page).taken):
        name = encoding.serial_key(int.from_bytes(serial))
        if expires < context.now.timestamp():
            continue
        if await context.attempt(f"certs/{name}", _stays_unassigned, view, issuers, name, context.now):
            unassigned[name] = None
    reported = tuple(unassigned)[:_REPORTED_MAX]
    review = Review(inputs=inputs, after=names[0], is_complete=len(names) == 1, unassigned=reported)
    records.save(view, _REVIEW, review)
    return not review.is_complete


async def _stays_unassigned(view: StorageView, issuers: Mapping[str, Issuer], name: str, now: datetime) -> bool:
    """Publish a revocation whose CA was unknown, and return whether it still is."""
    record = await records.find(view, f"certs/{name}", Certificate)
    if record is None or record.issuer_id or not record.revoked:
        return False
    await asyncio.sleep(0)  # between signature checks
    record = ledger.assign(issuers, record)
    if record.issuer_id:
        await ledger.publish(view, record, now)
    return not record.issuer_id


async def diagnose(view: StorageView, now: datetime) -> AsyncIterator[Finding]:
    """Report the revoked certificates whose CA is unknown."""
    review = await records.find(view, _REVIEW, Review)
    for name in review.unassigned if review else ():
        record = await records.find(view, f"certs/{name}", Certificate)
        if record is not None and not record.issuer_id and record.expires >= now.timestamp():
            yield Finding(
                f"cert/{name}",
                "the certificate is revoked, but no issuer of this mount signed it, so its CA's CRL does not list it",
                "import its CA's certificate and key, or revoke it at that CA",
            )

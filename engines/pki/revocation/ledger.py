"""The revocations of each CA, from which CRLs and OCSP responses derive.

A certificate's identity is its CA (`hierarchy.Facts.authority`) and its serial number. `publish` is the only writer of
a revocation. It updates the certificate's record, which OCSP reads, and one last page, so neither grows in cost.

A shard is a summary and its pages. A CA's first shard has the CA's name. A CA with many
revocations has further shards, so that concurrent revocations write different records and can share a commit.
"""

from collections.abc import AsyncIterator, Mapping
from datetime import datetime

import msgspec
from cryptography import x509

from holdfast.common.certificates.x509_reader import parse_certificate
from holdfast.common.clock import is_ahead
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.bad_records import MissingRecord
from holdfast.core.plugin.names import paced
from holdfast.engines.pki import encoding, records
from holdfast.engines.pki.issuers import hierarchy
from holdfast.engines.pki.records import Certificate, Issuer, Record

PAGE_SIZE = 500
"""The maximum number of revocation entries in a page."""

SHARDS = 16
"""How many further shards a CA can have. It is part of the stored format."""

SHARDING_CHANGES_MIN = 64
"""They exist only after this many changes of the first, so that a small CRL reads one. Also part of the format."""

CLOCK_SKEW_S = 30
"""The clock skew that is tolerated without a CRL being rejected or a delta CRL missing entries."""

UNASSIGNED = "unassigned"
"""Stands for the CA of an imported certificate that no issuer of the mount has signed."""

SERIALS = range(1 << 160)
"""The serial numbers that an entry can hold."""

REASONS = {
    0: x509.ReasonFlags.unspecified,
    1: x509.ReasonFlags.key_compromise,
    2: x509.ReasonFlags.ca_compromise,
    3: x509.ReasonFlags.affiliation_changed,
    4: x509.ReasonFlags.superseded,
    5: x509.ReasonFlags.cessation_of_operation,
    9: x509.ReasonFlags.privilege_withdrawn,
    10: x509.ReasonFlags.aa_compromise,
}
"""The reason codes of RFC 5280, except those of a temporary hold: a revocation is permanent."""


class Revocations(Record, frozen=True, kw_only=True):
    """A shard's summary: the number of pages, a change counter and the Unix time of the last change."""

    pages: int = 0
    count: int = 0
    latest: int = 0

    @property
    def last_page(self) -> int:
        """The number of the only page that can gain entries."""
        return max(self.pages, 1)


class RevocationPage(Record, frozen=True, kw_only=True):
    """A page of revocation entries, each a tuple of serial number, revocation time and certificate expiry."""

    taken: tuple[tuple[bytes, int, int], ...] = ()
    reasons: dict[bytes, int] = msgspec.field(default_factory=dict)
    """The reason codes other than 0, by serial number."""


class SameSerial(Record, frozen=True, kw_only=True):
    """The revoked certificates whose place in `certs/` another CA's certificate has taken."""

    certificates: tuple[Certificate, ...] = ()


class Backdated(Record, frozen=True, kw_only=True):
    """When a CA last published a revocation later than its date, which a delta CRL would miss."""

    published: int = 0


def serial_of(record: Certificate) -> int:
    """Return a certificate's serial number."""
    return parse_certificate(record.certificate).serial_number


def reason_to_response(reason: int) -> dict[str, str]:
    """Return the response field for a reason code, unless it is unspecified."""
    return {"revocation_reason": REASONS[reason].name} if reason else {}


def revoked_in(path: str, value: bytes | None) -> tuple[Certificate, ...]:
    """Return the revoked certificates in any record of a mount."""
    if path.startswith("same-serial/"):
        return (records.decoded(SameSerial, value) or SameSerial()).certificates
    record = records.decoded(Certificate, value) if path.startswith("certs/") else None
    return (record,) if record is not None and record.revoked else ()


def identify(issuers: Mapping[str, Issuer], certificate: bytes) -> Certificate | None:
    """Return a new record for a DER certificate, or None if none of the issuers signed it."""
    if not (issuer_id := hierarchy.find_signer(issuers, certificate)):
        return None
    expires = int(parse_certificate(certificate).not_valid_after_utc.timestamp())
    authority = issuers[issuer_id].authority
    return Certificate(certificate=certificate, issuer_id=issuer_id, authority=authority, expires=expires)


def assign(issuers: Mapping[str, Issuer], record: Certificate) -> Certificate:
    """Find the CA of a certificate that was imported without its issuer. The import may have used another CA's CRL."""
    if issuer_id := hierarchy.find_signer(issuers, record.certificate):
        return msgspec.structs.replace(record, issuer_id=issuer_id, authority=issuers[issuer_id].authority)
    return record if record.revoked else msgspec.structs.replace(record, authority=UNASSIGNED)


async def find_crl_signer(view: StorageView, record: Certificate) -> Issuer | None:
    """Return an issuer that signs the CRL of a certificate's CA, or None."""
    own = await records.find_cached(view, f"issuers/{record.issuer_id}", Issuer) if record.issuer_id else None
    signer = hierarchy.find_crl_signer([own] if own else [], record.authority)
    return signer or hierarchy.find_crl_signer((await records.load_issuers(view)).values(), record.authority)


async def find_all(view: StorageView, serial: int) -> tuple[Certificate, ...]:
    """Return the certificates of any CA that have a serial number."""
    if serial not in SERIALS:
        return ()
    stored = await records.find(view, f"certs/{encoding.serial_key(serial)}", Certificate)
    others = await _load_others(view, serial)
    return others if stored is None else (stored, *others)


async def find(view: StorageView, authority: str, serial: int) -> Certificate | None:
    """Return the record of a CA's certificate, or None."""
    own = [record for record in await find_all(view, serial) if record.authority == authority]
    return max(own, key=lambda record: record.revoked, default=None)


async def publish(view: StorageView, record: Certificate, now: datetime) -> Certificate:
    """Put a revoked certificate on its CA's CRL, and return its record. An earlier revocation stays as it is."""
    serial = serial_of(record)
    known = await find(view, record.authority, serial)
    if known is not None and known.revoked:
        return msgspec.structs.replace(record, revoked=known.revoked, reason=known.reason)
    await _store(view, serial, record)
    now_s = int(now.timestamp())
    shard = await _select_shard(view, record, serial, now_s)
    summary = await load_summary(view, shard)
    number = summary.last_page
    page = decode_page(await read_page(view, shard, summary, number))
    if len(page.taken) >= PAGE_SIZE:
        number += 1
        page = RevocationPage()
    key = serial.to_bytes(20)
    reasons = {**page.reasons, key: record.reason} if record.reason else page.reasons
    page = RevocationPage(taken=(*page.taken, (key, record.revoked, record.expires)), reasons=reasons)
    records.save(view, f"taken/{shard}/{number}", page)
    _save_change(view, shard, msgspec.structs.replace(summary, pages=number), now_s)
    if record.revoked < now_s:
        records.save(view, f"upkeep/backdated/{record.authority}", Backdated(published=now_s))
    return record


async def _select_shard(view: StorageView, record: Certificate, serial: int, now_s: int) -> str:
    if record.authority == UNASSIGNED:  # its review watches one summary
        return record.authority
    if record.revoked < now_s:  # imports and merges publish many in one transaction
        return record.authority
    further = _further_shards(record.authority, await load_summary(view, record.authority))
    return further[serial % SHARDS] if further else record.authority


def _further_shards(authority: str, first: Revocations) -> list[str]:
    """Return the names of a CA's further shards. The first needs a page, which would show the loss of its summary."""
    is_sharded = first.pages and first.count >= SHARDING_CHANGES_MIN
    return [f"{authority}.{number}" for number in range(SHARDS)] if is_sharded else []


def authority_of(shard: str) -> str:
    """Return the CA that a shard belongs to."""
    return shard.partition(".")[0]


async def _store(view: StorageView, serial: int, record: Certificate) -> None:
    name = encoding.serial_key(serial)
    stored = await records.find(view, f"certs/{name}", Certificate)
    if stored is None or stored.certificate == record.certificate:
        records.save(view, f"certs/{name}", record)
    elif stored.issuer_id and stored.authority == record.authority:  # the CA used the serial number twice
        expires = max(stored.expires, record.expires)
        changed = msgspec.structs.replace(stored, revoked=record.revoked, reason=record.reason, expires=expires)
        records.save(view, f"certs/{name}", changed)
    else:
        records.save(view, f"same-serial/{name}", SameSerial(certificates=(*await _load_others(view, serial), record)))


async def _load_others(view: StorageView, serial: int) -> tuple[Certificate, ...]:
    path = f"same-serial/{encoding.serial_key(serial)}"
    return revoked_in(path, await view.get(path))


async def renew(view: StorageView, authority: str, now_s: int) -> None:
    """Make every node build a new CRL for a CA, dated now."""
    for shard, summary in (await load_summaries(view, authority)).items():
        if shard == authority or summary.latest > now_s:
            await _renew_shard(view, shard, now_s)


async def _renew_shard(view: StorageView, shard: str, now_s: int) -> None:
    summary = await load_summary(view, shard)
    decode_page(await read_page(view, shard, summary, 1))  # a new summary must not hide that the old one is lost
    _save_change(view, shard, summary, now_s)


def not_ahead(stored: int, now_s: int) -> int:
    """Return a stored Unix time, or the present if a wrong clock must have written it."""
    return now_s if is_ahead(stored, now_s, skew_s=CLOCK_SKEW_S) else stored


def _save_change(view: StorageView, shard: str, summary: Revocations, now_s: int) -> None:
    latest = max(now_s, not_ahead(summary.latest, now_s))
    records.save(view, f"revoked/{shard}", Revocations(pages=summary.pages, count=summary.count + 1, latest=latest))


async def unlist_expired(view: StorageView, page_name: str, before: int, now_s: int) -> int:
    """Remove a page's certificates that expired before a Unix time, with their records. Return how many."""
    shard = page_name.partition("/")[0]
    page = decode_page(await view.get(f"taken/{page_name}"))
    expired = [serial for serial, _, expires in page.taken if expires < before]
    if not expired:
        return 0
    remaining = tuple(entry for entry in page.taken if entry[2] >= before)
    reasons = {serial: page.reasons[serial] for serial, _, _ in remaining if serial in page.reasons}
    records.save(view, f"taken/{page_name}", RevocationPage(taken=remaining, reasons=reasons))
    await _renew_shard(view, shard, now_s)
    for serial in expired:
        await _delete_record(view, authority_of(shard), int.from_bytes(serial))
    return len(expired)


async def _delete_record(view: StorageView, authority: str, serial: int) -> None:
    name = encoding.serial_key(serial)
    stored = await records.find(view, f"certs/{name}", Certificate)
    if stored is not None and stored.revoked and stored.authority == authority:
        view.delete(f"certs/{name}")
    others = await _load_others(view, serial)
    if remaining := tuple(other for other in others if other.authority != authority):
        records.save(view, f"same-serial/{name}", SameSerial(certificates=remaining))
    elif others:
        view.delete(f"same-serial/{name}")


async def load_summary(view: StorageView, shard: str) -> Revocations:
    """Return a shard's summary."""
    return _decode_summary(await view.get(f"revoked/{shard}"))


async def load_summaries(view: StorageView, authority: str) -> dict[str, Revocations]:
    """Return the summary of each shard of a CA, through the cache."""
    summaries = {authority: await view.parsed(f"revoked/{authority}", _decode_summary)}
    for shard in _further_shards(authority, summaries[authority]):
        summaries[shard] = await view.parsed(f"revoked/{shard}", _decode_summary)
    return summaries


def _decode_summary(stored: bytes | None) -> Revocations:
    return records.decoded(Revocations, stored) or Revocations()


async def read_page(view: StorageView, shard: str, summary: Revocations, number: int) -> bytes | None:
    """Return a stored page. Raises BadRecord if the summary disagrees, because a CRL would then omit revocations."""
    page = await view.get(f"taken/{shard}/{number}")
    if page is None and number <= summary.pages:
        raise MissingRecord("a page of a CA's revocations is missing")
    if page is not None and not summary.pages and await view.get(f"revoked/{shard}") is None:
        raise MissingRecord("the summary of a CA's revocations is missing")
    return page


def decode_page(stored: bytes | None) -> RevocationPage:
    """Decode the result of `read_page`."""
    return records.decoded(RevocationPage, stored) or RevocationPage()


async def scan_entries(view: StorageView, authority: str) -> AsyncIterator[tuple[int, int]]:
    """Yield the serial number and the expiry of each certificate that a CA has revoked."""
    for shard, summary in (await load_summaries(view, authority)).items():
        for number in range(1, summary.last_page + 1):
            async for serial, _, expires in paced(decode_page(await read_page(view, shard, summary, number)).taken):
                yield int.from_bytes(serial), expires

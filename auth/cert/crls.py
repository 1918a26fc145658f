"""The `crls/` paths: certificate revocation lists that are uploaded or fetched periodically.

crls/<name>        a CRL's metadata (`revocation.CrlMetadata`)
revoked/<name>     the CRL, in DER; for a CRL imported from Vault, its decimal serial numbers, separated by spaces
unverified/<name>  a fetched CRL that may not replace it, in DER (`unverified_crls.py`)
dropped/<name>     the hexadecimal serial numbers that only earlier unverified CRLs listed, separated by spaces
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from holdfast.auth.cert import unverified_crls
from holdfast.auth.cert.revocation import (
    SKEW,
    CrlMetadata,
    Revoked,
    build_crl_metadata,
    check_crl,
    check_serial,
    check_successor,
    claims_same_ca,
    covers,
    decode_stored_crl,
    fetch_crl,
    is_of_another_ca,
    is_same_name,
    is_signed_by,
    is_superseded,
    key_id_of,
    parse_crl,
)
from holdfast.auth.common.http_client import BYTES_MAX, check_http_url
from holdfast.auth.common.records import Records, RecordWithWarnings
from holdfast.common.certificates.x509_loading import load_pem_certificates
from holdfast.common.clock import is_ahead
from holdfast.core.outbound.caller import in_lane
from holdfast.core.outbound.fallbacks import Fallback
from holdfast.core.outbound.threads import run_in_thread
from holdfast.core.plugin import (
    Boolean,
    FeatureLevel,
    Field,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Subject, check_records
from holdfast.core.plugin.bad_records import BadRecord, MissingRecord
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.presentation import Format
from holdfast.core.plugin.records import decoded
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Rejected

LISTS_MAX = 100
"""The limit of CRLs per mount. Old data can exceed it, so logins check all of them."""

FETCH_S = 3600
"""The refresh interval of a CRL, in seconds. An expired CRL is refreshed sooner."""

_LIST: Mapping[str, Field] = {
    "crl": Text(
        "CRL in PEM or base64-encoded DER. Set either crl or url.", bytes_max=BYTES_MAX, value_format=Format.MULTILINE
    ),
    "url": Text("URL from which the CRL is fetched every hour. Set either crl or url."),
    "fail_open": Boolean(
        "Allow logins while the CRL is past its next update time. If omitted, a fetched CRL allows them for 24 hours,"
        " and an uploaded one without a limit."
    ),
}
_IMPORT: Mapping[str, Field] = {
    "serials": Text(
        "Revoked serial numbers in decimal, separated by spaces.",
        bytes_max=BYTES_MAX,
        pattern="[0-9 -]+",
        rule="decimal numbers",
    ),
    "url": Text("URL from which the CRL is fetched every hour, if any."),
}


async def check(
    view: StorageView, chain: Sequence[x509.Certificate], anchors: Sequence[x509.Certificate], now: datetime
) -> None:
    """Raise Revoked if a CRL lists a certificate of the chain, or cannot be trusted. anchors: those of the role."""
    async for name in scan(view, "crls"):
        listed = await view.parsed(f"crls/{name}", _decode_crl_metadata)
        if listed is not None and listed.serials_only:
            if await _has_imported_serial(view, name, [certificate.serial_number for certificate in chain]):
                raise Revoked("the certificate, or a CA certificate in its chain, was revoked")
            continue
        for place, certificate in enumerate(chain):
            if listed is None or not is_same_name(listed.issuer, certificate.issuer.public_bytes()):
                continue
            if 0 < place == len(chain) - 1 and certificate.issuer == certificate.subject:
                continue  # a root CA
            await _check_one(view, name, listed, chain[place:], anchors, now)


async def _check_one(
    view: StorageView,
    name: str,
    listed: CrlMetadata,
    chain: Sequence[x509.Certificate],
    anchors: Sequence[x509.Certificate],
    now: datetime,
) -> None:
    """Check the first certificate of a chain against a CRL that has the name of its CA."""
    certificate, *cas = chain
    crl = await _load_crl(view, name)
    unverified = await unverified_crls.find(view, name, crl)
    is_refuted = unverified is not None and is_of_another_ca(unverified, cas, anchors)
    if unverified is not None and not is_refuted:
        check_serial(unverified, certificate)
    if not covers(listed, crl, chain, anchors):
        return
    if unverified is not None:
        if not is_refuted and any(ca in anchors for ca in cas):
            crl = unverified  # the chain proves it genuine
        elif await unverified_crls.has_dropped(view, name, certificate.serial_number):
            raise Revoked("the certificate, or a CA certificate in its chain, was revoked")
    if is_refuted:  # the metadata may have the forgery's next update time
        listed = build_crl_metadata(crl, listed.url, now, fail_open=listed.fail_open_setting)
    if listed.fail_open and listed.is_overdue(now) and await view.feature_level() < FeatureLevel.V0_10:
        check_serial(crl, certificate)  # the limit waits until no node can drop an explicit fail_open
    else:
        check_crl(listed, crl, certificate, now)
    fallback = Fallback(f"crls/{name}", "certificates are checked against an outdated CRL")
    if is_refuted:
        fallback.report_use("the latest fetched CRL is not signed by the CA")
    elif listed.is_overdue(now):
        fallback.report_use("the CRL is past its next update time")
    else:
        fallback.report_end()


async def lists_serial(
    view: StorageView, serial: int, issuer: bytes, key_id: bytes, anchors: Sequence[x509.Certificate]
) -> bool:
    """Return whether a CRL of a CA lists a serial number.

    issuer: the CA's name, in DER. key_id: the CA's key ID. Either is empty if it is unknown.
    anchors: the role's certificates. If the CA is among them, its key tells its CRLs from those of a namesake.
    """
    async for name in scan(view, "crls"):
        listed = await view.parsed(f"crls/{name}", _decode_crl_metadata)
        if listed is not None and listed.serials_only:
            if await _has_imported_serial(view, name, [serial]):
                return True
            continue
        if listed is None or (issuer and not is_same_name(issuer, listed.issuer)):
            continue
        crl = await _load_crl(view, name)
        unverified = await unverified_crls.find(view, name, crl)
        if unverified is not None and await unverified_crls.has_dropped(view, name, serial):
            return True
        for candidate in (crl, unverified):
            if candidate is None or candidate.get_revoked_certificate_by_serial_number(serial) is None:
                continue
            if candidate is crl and listed.names_exactly(issuer, key_id):
                return True
            cas = [ca for ca in anchors if key_id and key_id_of(ca, x509.SubjectKeyIdentifier) == key_id]
            if not cas or any(is_signed_by(candidate, ca) for ca in cas):
                return True
    return False


async def _load_content(view: StorageView, name: str) -> bytes:
    if (stored := await view.get(f"revoked/{name}")) is None:
        raise MissingRecord("a CRL's content is missing")
    return stored


async def _load_crl(view: StorageView, name: str) -> x509.CertificateRevocationList:
    return decode_stored_crl(await _load_content(view, name))


async def _load_serials(view: StorageView, name: str) -> bytes:
    stored = await _load_content(view, name)
    if stored.translate(None, b"0123456789 -"):
        raise BadRecord("the serial numbers of an imported CRL do not parse", stored)
    return stored


async def _has_imported_serial(view: StorageView, name: str, serials: Sequence[int]) -> bool:
    revoked = b" %b " % await _load_serials(view, name)
    return any(b" %d " % serial in revoked for serial in serials)


async def fetch_next(
    context: PeriodicContext, view: StorageView, authorities: Callable[[StorageView], Awaitable[Sequence[str]]]
) -> bool:
    """Refresh one CRL that is due, and return whether one was refreshed.

    The CRLs that are due are tried in order of their last successful fetch, most recent first, so that a CRL whose URL
    stays unreachable does not block the others.

    authorities: returns the roles' certificates, in PEM.
    """
    now = int(context.now.timestamp())

    async def refresh(name: str, listed: CrlMetadata) -> bool:
        with in_lane(listed.url):
            crl = parse_crl(await run_in_thread(fetch_crl, listed.url))
        metadata = build_crl_metadata(crl, listed.url, context.now, fail_open=listed.fail_open_setting)
        if not listed.serials_only:  # an imported CRL has no issuer or date to compare
            existing = await _load_crl(view, name)
            trusted = [load_pem_certificates(pem)[0] for pem in await authorities(view)]
            is_verified = check_successor(crl, existing, trusted)
            if not is_verified and crl.last_update_utc > context.now + SKEW:  # it would block every genuine one
                raise Rejected("the fetched CRL is dated in the future, and no role has its CA: check the clocks")
            if is_superseded(crl, existing, context.now):
                raise _older_than_stored()
            if not is_verified and not claims_same_ca(crl, existing):
                is_later = crl.last_update_utc >= existing.last_update_utc
                if is_later and await unverified_crls.save_if_changed(view, name, crl, existing, context.now):
                    return False  # an error would discard the write, so the next attempt reports it
                raise Rejected(
                    "the fetched CRL identifies its CA differently than the stored CRL, and no role has that CA to"
                    " verify it, so it only adds revocations: to replace the stored CRL, write crls/<name> again"
                )
            # The CRL keeps the identity under which it was stored.
            metadata = msgspec.structs.replace(metadata, issuer=listed.issuer, key_id=listed.key_id)
            is_authentic = is_verified or listed.url.lower().startswith("https:")
            previous = await unverified_crls.find(view, name, existing)
            is_replay = previous is not None and is_superseded(crl, previous, context.now)
            if not is_authentic:
                if is_replay or crl.last_update_utc < existing.last_update_utc:  # `find` would ignore the latter
                    raise _older_than_stored()
                await unverified_crls.save(view, name, crl, previous)
                LISTS.put(view, name, metadata)
                return True
            if not is_replay:
                unverified_crls.delete(view, name)
        _put(view, name, crl, metadata)
        return True

    due = []
    async for name in scan(view, "crls"):
        listed = await context.attempt(f"crls/{name}", view.parsed, f"crls/{name}", _decode_crl_metadata)
        if listed is None or not listed.url:
            continue
        is_overdue = 0 < listed.next_update <= now
        if is_ahead(listed.fetched, now) or now - listed.fetched >= (FETCH_S / 60 if is_overdue else FETCH_S):
            due.append((name, listed))
    for name, listed in sorted(due, key=lambda one: -one[1].fetched):
        if await context.attempt(f"crls/{name}", refresh, name, listed):
            return True
    return False


def _older_than_stored() -> Rejected:
    return Rejected("the fetched CRL is older than the stored one: if a clock was wrong, write crls/<name> again")


def _inspect(context: AttentionContext, name: str, crl: CrlMetadata) -> list[Item]:
    """Report a CRL that is not being refreshed, or whose expiry will reject logins."""
    subject = Subject.listed(Kind.CRL, f"crls/{name}")
    items = context.check_rotation(subject, datetime.fromtimestamp(crl.fetched + FETCH_S, UTC)) if crl.url else []
    will_refresh = crl.url and not items and crl.next_update > context.now.timestamp()
    if crl.usable_until is not None and not will_refresh:
        items += context.check_expiry(subject, datetime.fromtimestamp(crl.usable_until, UTC))
    return items


CHECK = check_records("crls/", CrlMetadata, _inspect)


def _put(view: StorageView, name: str, found: x509.CertificateRevocationList, listed: CrlMetadata) -> None:
    view.put(f"crls/{name}", msgspec.msgpack.encode(listed))
    view.put(f"revoked/{name}", found.public_bytes(Encoding.DER))


def _decode_crl_metadata(record: bytes | None) -> CrlMetadata | None:
    return decoded(CrlMetadata, record)


class _Lists(Records[CrlMetadata]):
    async def build_record(
        self,
        ctx: HandlerContext,
        view: StorageView,
        before: CrlMetadata | None,  # noqa: ARG002
    ) -> RecordWithWarnings[CrlMetadata]:
        crl, url = ctx.data["crl"], ctx.data["url"]
        if bool(crl) == bool(url):
            raise InvalidArgument("set exactly one of crl and url", field="crl")
        with in_lane(url):
            parsed_crl = parse_crl(crl.encode() if crl else await ctx.compute(fetch_crl, check_http_url(url, "url")))
        listed = build_crl_metadata(parsed_crl, url, ctx.now, fail_open=ctx.data["fail_open"])
        _put(view, self.named(ctx), parsed_crl, listed)
        unverified_crls.delete(view, self.named(ctx))
        return listed, ()

    async def to_response(self, ctx: HandlerContext, view: StorageView, record: CrlMetadata) -> dict[str, Any]:
        if record.serials_only:
            numbers = (await _load_serials(view, self.named(ctx))).decode().split()
        else:
            crl = await _load_crl(view, self.named(ctx))
            unverified = await unverified_crls.find(view, self.named(ctx), crl)
            numbers = [str(revoked.serial_number) for revoked in (*crl, *(unverified or ()))]
        expires_at = rfc3339(datetime.fromtimestamp(record.next_update, UTC)) if record.next_update else ""
        place = {"url": record.url, "valid_until": expires_at} if record.url else None
        serials: dict[str, Any] = {number: {} for number in numbers}
        return {"cdp": place, "serials": serials, "fail_open": record.fail_open_setting}

    async def delete_dependents(self, ctx: HandlerContext, view: StorageView, record: CrlMetadata) -> None:  # noqa: ARG002
        view.delete(f"revoked/{self.named(ctx)}")
        unverified_crls.delete(view, self.named(ctx))


def import_path() -> PathSpec:
    """Return the path that imports a CRL from a Vault snapshot."""
    operation = OperationSpec(_import, "Import the serial numbers of a CRL.", _IMPORT, imports=True)
    return PathSpec(
        "import/crls/{name}", {Operation.UPDATE: operation}, operation.help, captures=LISTS.captures, caseless=True
    )


async def _import(ctx: HandlerContext, view: StorageView) -> Response:
    name, url = LISTS.named(ctx), ctx.data["url"]
    if len({name, *await view.list("crls", limit=LISTS_MAX)}) > LISTS_MAX:
        raise FailedPrecondition(f"a mount can have at most {LISTS_MAX} CRLs: combine some of them")
    LISTS.put(view, name, CrlMetadata(url=url and check_http_url(url, "url"), serials_only=True))
    view.put(f"revoked/{name}", ctx.data["serials"].encode())
    return Response()


LISTS = _Lists(
    CrlMetadata,
    "crls",
    _LIST,
    path="crls",
    singular="CRL",
    plural="CRLs",
    count_max=LISTS_MAX,
    calls_external=True,
    about="Manage a certificate revocation list (CRL).",
)

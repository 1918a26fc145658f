"""Builds CRLs from the ledger, on demand and on any node. Each is cached until its date or its CA's summary changes."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable

import msgspec

from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.replicas import read_without_retries, version_of
from holdfast.engines.pki import crl_encoding, freshness, hierarchy, ledger, records
from holdfast.engines.pki.ledger import CLOCK_SKEW_S, Backdated, Revocations
from holdfast.engines.pki.records import CrlSettings, Issuer
from holdfast.engines.pki.x509_builder import CrlTemplate
from holdfast.proto.errors import Unavailable

_COUNTER_BITS = 32
"""A CRL number is a Unix time followed by a counter of this size."""


class CrlCache:
    """A CA's revocation summary, and the latest CRL of each kind and issuer with the inputs that it was built from."""

    __slots__ = ("crls", "lock", "summary")

    def __init__(self, record: bytes | None) -> None:
        self.summary = records.decoded(Revocations, record) or Revocations()
        self.crls: dict[tuple[bool, bytes], tuple[Hashable, bytes]] = {}
        self.lock = asyncio.Lock()  # CRLs are public: concurrent requests share one build


async def load(ctx: HandlerContext, view: StorageView, *, delta: bool) -> bytes:
    """Return an issuer's complete or delta CRL in DER. Raise InvalidArgument if its CA signs none."""
    issuer = await _resolve_signer(view, ctx.fields.get("issuer", "default"))
    settings = (await records.load_settings(view)).crl
    if await freshness.is_stale(view, settings, int(ctx.now.timestamp())):
        raise Unavailable(
            "this secondary is further behind its primary than max_staleness in config/crl allows, so its CRL may lack"
            " revocations: fetch it from the primary, or restore replication"
        )
    return await read_without_retries(view, _build(ctx, view, issuer, settings, delta=delta))


async def _resolve_signer(view: StorageView, reference: str) -> Issuer:
    """Return an issuer whose CA signs CRLs. Certificates name a retired issuer's URL, and its key identifier."""
    _, issuer = await records.resolve_issuer(view, reference)
    if hierarchy.find_crl_signer([issuer], issuer.authority):
        return issuer
    if other := hierarchy.find_crl_signer((await records.load_issuers(view)).values(), issuer.authority):
        return msgspec.structs.replace(other, certificate=issuer.certificate)
    return (await records.resolve_issuer(view, reference, "crl-signing"))[1]


async def _build(
    ctx: HandlerContext, view: StorageView, issuer: Issuer, settings: CrlSettings, *, delta: bool
) -> bytes:
    """Return the CRL as of one summary. Later revocations change only the last page, which is read with the summary."""
    authority = issuer.authority
    cache = await view.parsed(f"revoked/{authority}", CrlCache)
    last = max(cache.summary.pages, 1)
    last_page = None if settings.disabled else await ledger.read_page(view, authority, cache.summary, last)
    template = await _plan(view, cache.summary, settings, int(ctx.now.timestamp()), delta=delta)
    since = await _find_delta_start(view, authority, template) if delta else 0
    slot = (delta, issuer.certificate)
    inputs = (template, settings.disabled, issuer.revocation_algorithm)
    async with cache.lock:
        if slot in cache.crls and cache.crls[slot][0] == inputs:
            return cache.crls[slot][1]
        private = await records.load_private_key(view, issuer)
        pages = []
        for number in () if settings.disabled else range(1, last + 1):
            page = last_page if number == last else await ledger.read_page(view, authority, cache.summary, number)
            pages.append(crl_encoding.encode_page(page, since=since, until=template.this_update + CLOCK_SKEW_S))
            await asyncio.sleep(0)
        der = await ctx.compute(
            crl_encoding.sign_pages, template, tuple(pages), issuer.certificate, private, issuer.revocation_algorithm
        )
        cache.crls[slot] = (inputs, der)
        return der


async def _plan(
    view: StorageView, summary: Revocations, settings: CrlSettings, now_s: int, *, delta: bool
) -> CrlTemplate:
    """Return the dates and numbers of a CRL."""
    period = settings.expiry_s - settings.grace_s if settings.auto_rebuild else settings.expiry_s // 4
    base = now_s - now_s % max(1, period)  # a delta applies to any complete CRL since then
    configured = ledger.not_ahead(settings.since, now_s)
    if configured == settings.since:
        base = max(base, configured)
    version = await version_of(view, "index")
    floor = await freshness.load_floor(view, version, now_s)
    date = max(base, configured, floor, ledger.not_ahead(summary.latest, now_s))
    # A restore within the same second lowers the count, but raises the revision.
    counter = (summary.count + version.revision) % (1 << _COUNTER_BITS)
    return CrlTemplate(
        entries=(),
        this_update=date - CLOCK_SKEW_S,
        next_update=date + settings.expiry_s,
        number=date << _COUNTER_BITS | counter,
        base_number=base << _COUNTER_BITS if delta else -1,
    )


async def _find_delta_start(view: StorageView, authority: str, template: CrlTemplate) -> int:
    """Return the earliest revocation date that a delta CRL must list."""
    start = (template.base_number >> _COUNTER_BITS) - CLOCK_SKEW_S
    backdated = await records.find(view, f"upkeep/backdated/{authority}", Backdated) or Backdated()
    return start if backdated.published < start else 0


async def rotate(ctx: HandlerContext, view: StorageView) -> Response:
    """Give every CRL of the mount its whole lifetime, from now."""
    now_s = int(ctx.now.timestamp())
    issuers = await records.load_issuers(view)
    for authority in dict.fromkeys(issuer.authority for issuer in issuers.values() if issuer.key_id):
        await ledger.renew(view, authority, now_s)
    settings = await records.load_settings(view)
    if settings.crl.since > now_s + CLOCK_SKEW_S:
        repaired = msgspec.structs.replace(settings.crl, since=now_s)
        records.save(view, "settings", msgspec.structs.replace(settings, crl=repaired))
    return Response(data={"success": True})


async def rotate_delta(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Do nothing, because delta CRLs are always current."""
    return Response(data={"success": True})

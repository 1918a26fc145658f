"""Builds CRLs from the ledger, on demand and on any node. Each is cached until its date or a summary changes."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Hashable, Mapping
from dataclasses import dataclass, field

import msgspec

from holdfast.common.clock import is_ahead
from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.internal.replicas import RecordVersion, read_without_retries, version_of
from holdfast.engines.pki import records
from holdfast.engines.pki.issuers import hierarchy
from holdfast.engines.pki.records import CrlSettings, Issuer
from holdfast.engines.pki.revocation import crl_encoding, freshness, ledger
from holdfast.engines.pki.revocation.ledger import CLOCK_SKEW_S, Backdated, Revocations
from holdfast.engines.pki.signers import load_signer
from holdfast.engines.pki.x509_builder import CrlTemplate
from holdfast.proto.errors import Unavailable

_COUNTER_BITS = 32
"""A CRL number is a Unix time followed by a counter of this size."""


@dataclass
class _Build:
    """A CRL and what it depends on. der: empty until it is built."""

    inputs: Hashable
    der: bytes = b""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """CRLs are public: concurrent requests share one build."""


def _new_cache(_record: bytes | None) -> dict[tuple[bool, bytes], _Build]:
    """Return a place for a CA's latest CRL of each kind and issuer, which the node's record cache holds."""
    return {}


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
    """Return the CRL as of one moment. Later revocations change only the last pages, read with the summaries."""
    authority = issuer.authority
    version = await version_of(view, "index")  # first, because reading a large record yields
    cache = await view.parsed(f"revoked/{authority}", _new_cache)
    summaries = await ledger.load_summaries(view, authority)
    template = await _plan(view, summaries.values(), version, settings, int(ctx.now.timestamp()), delta=delta)
    since = await _find_delta_start(view, authority, template) if delta else 0
    slot = (delta, issuer.certificate)
    inputs = (template, settings.disabled, issuer.revocation_algorithm, *summaries.values())
    if slot not in cache or cache[slot].inputs != inputs:
        cache[slot] = _Build(inputs)
    build = cache[slot]
    if build.der:
        return build.der
    listed = {} if settings.disabled else summaries
    last_pages = {shard: await ledger.read_page(view, shard, one, one.last_page) for shard, one in listed.items()}
    async with build.lock:
        if not build.der:
            signer = await load_signer(ctx, view, issuer)
            pages = await _encode_pages(view, listed, last_pages, since, template.this_update + CLOCK_SKEW_S)
            build.der = await signer.sign(
                crl_encoding.sign_pages, template, pages, issuer.certificate, issuer.revocation_algorithm
            )
    return build.der


async def _encode_pages(
    view: StorageView,
    summaries: Mapping[str, Revocations],
    last_pages: Mapping[str, bytes | None],
    since: int,
    until: int,
) -> tuple[bytes, ...]:
    pages = []
    for shard, summary in summaries.items():
        for number in range(1, summary.last_page + 1):
            is_last = number == summary.last_page
            page = last_pages[shard] if is_last else await ledger.read_page(view, shard, summary, number)
            if page is not None:
                pages.append(crl_encoding.encode_page(page, since=since, until=until))
                await asyncio.sleep(0)
    return tuple(pages)


async def _plan(
    view: StorageView,
    summaries: Collection[Revocations],
    version: RecordVersion,
    settings: CrlSettings,
    now_s: int,
    *,
    delta: bool,
) -> CrlTemplate:
    """Return the dates and numbers of a CRL."""
    period = settings.expiry_s - settings.grace_s if settings.auto_rebuild else settings.expiry_s // 4
    base = now_s - now_s % max(1, period)  # a delta applies to any complete CRL since then
    configured = ledger.not_ahead(settings.since, now_s)
    if configured == settings.since:
        base = max(base, configured)
    floor = await freshness.load_floor(view, version, now_s)
    date = max(base, configured, floor, *(ledger.not_ahead(summary.latest, now_s) for summary in summaries))
    # A restore within the same second lowers the count, but raises the revision.
    counter = (sum(summary.count for summary in summaries) + version.revision) % (1 << _COUNTER_BITS)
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
    if is_ahead(settings.crl.since, now_s, skew_s=CLOCK_SKEW_S):
        repaired = msgspec.structs.replace(settings.crl, since=now_s)
        records.save(view, "settings", msgspec.structs.replace(settings, crl=repaired))
    return Response(data={"success": True})


async def rotate_delta(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Do nothing, because delta CRLs are always current."""
    return Response(data={"success": True})

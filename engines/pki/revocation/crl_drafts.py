"""Decides a CRL's dates, number and entries from the ledger, so that all nodes agree on them."""

import asyncio
import hashlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass

import msgspec

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.helpers.crypto.signers import Signer
from holdfast.core.plugin.internal.replicas import RecordVersion
from holdfast.engines.pki import records
from holdfast.engines.pki.issuers import hierarchy
from holdfast.engines.pki.records import CrlSettings, Issuer
from holdfast.engines.pki.revocation import crl_encoding, freshness, ledger
from holdfast.engines.pki.revocation.ledger import CLOCK_SKEW_S, Backdated, Revocations
from holdfast.engines.pki.x509_builder import CrlTemplate

_COUNTER_BITS = 32
"""A CRL number is a Unix time followed by a counter of this size."""

LastPages = Mapping[str, bytes | None]


@dataclass(frozen=True)
class CrlDraft:
    """A CRL as of one moment. Equal drafts have the same content."""

    certificate: bytes
    algorithm: str
    template: CrlTemplate
    summaries: Mapping[str, Revocations]
    is_disabled: bool
    since: int
    """The earliest revocation date that it lists."""

    @property
    def is_delta(self) -> bool:
        """Whether it is a delta CRL."""
        return self.template.base_number >= 0

    def compute_digest(self) -> bytes:
        """Return a value that equal drafts share."""
        return hashlib.sha256(msgspec.json.encode(self)).digest()

    async def read_last_pages(self, view: StorageView) -> LastPages:
        """Read the pages that later revocations change. Call it together with `draft_crl`, before any waiting."""
        listed = {} if self.is_disabled else self.summaries
        return {shard: await ledger.read_page(view, shard, one, one.last_page) for shard, one in listed.items()}

    async def sign(self, view: StorageView, last_pages: LastPages, signer: Signer) -> bytes:
        """Return the CRL in DER."""
        until = self.template.this_update + CLOCK_SKEW_S
        pages = []
        for shard, last_page in last_pages.items():
            summary = self.summaries[shard]
            for number in range(1, summary.last_page + 1):
                page = (
                    last_page if number == summary.last_page else await ledger.read_page(view, shard, summary, number)
                )
                if page is not None:
                    pages.append(crl_encoding.encode_page(page, since=self.since, until=until))
                    await asyncio.sleep(0)
        return await signer.sign(crl_encoding.sign_pages, self.template, tuple(pages), self.certificate, self.algorithm)


async def find_signing_issuer(view: StorageView, issuer: Issuer) -> Issuer | None:
    """Return the issuer that signs another's CRL. Certificates name a retired issuer's URL, and its key identifier."""
    if hierarchy.find_crl_signer([issuer], issuer.authority):
        return issuer
    other = hierarchy.find_crl_signer((await records.load_issuers(view)).values(), issuer.authority)
    return None if other is None else msgspec.structs.replace(other, certificate=issuer.certificate)


async def draft_crl(
    view: StorageView, issuer: Issuer, version: RecordVersion, settings: CrlSettings, now_s: int, *, delta: bool
) -> CrlDraft:
    """Return the draft of an issuer's current CRL. version: that of the index."""
    summaries = await ledger.load_summaries(view, issuer.authority)
    template = await _plan(view, summaries.values(), version, settings, now_s, delta=delta)
    return CrlDraft(
        certificate=issuer.certificate,
        algorithm=issuer.revocation_algorithm,
        template=template,
        summaries=summaries,
        is_disabled=settings.disabled,
        since=await _find_delta_start(view, issuer.authority, template) if delta else 0,
    )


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

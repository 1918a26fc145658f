"""Signs CRLs on demand and on any node. Each is cached until its date or a summary changes."""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Awaitable
from dataclasses import dataclass, field

import msgspec

from holdfast.common.clock import is_ahead
from holdfast.common.tasks import shield
from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.helpers.crypto.signers import Signer
from holdfast.core.plugin.internal.replicas import read_without_retries, version_of
from holdfast.engines.pki import records
from holdfast.engines.pki.records import CrlSettings, Issuer
from holdfast.engines.pki.revocation import crl_copies, freshness, ledger
from holdfast.engines.pki.revocation.crl_copies import CrlCopy
from holdfast.engines.pki.revocation.crl_drafts import CrlDraft, LastPages, draft_crl, find_signing_issuer
from holdfast.engines.pki.revocation.ledger import CLOCK_SKEW_S
from holdfast.engines.pki.signers import MANAGED_KEY_ERRORS, load_key, signer_of
from holdfast.proto.errors import Unavailable

RETRY_S = 5
"""How long a node does not ask the HSM for a CRL that it failed to sign, counted from the start of that request."""

_WAIT_S = 2.0
"""How long a request waits for the signature that another request has asked the HSM for."""


@dataclass
class _Build:
    """A draft and its CRL, which is empty until it is signed."""

    draft: CrlDraft
    der: bytes = b""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """CRLs are public: concurrent requests share one build."""


def _new_cache(_record: bytes | None) -> dict[tuple[bool, bytes], _Build]:
    """Return a place for a CA's latest CRL of each kind and issuer, which the node's record cache holds."""
    return {}


@dataclass
class _ManagedCrl:
    """What a node knows of one CRL that a managed key signs. Unlike a `_Build`, it outlasts a revocation."""

    latest: CrlCopy | None = None
    failed_at: float = 0.0
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    def offer(self, copy: CrlCopy | None) -> None:
        """Keep a CRL if its number is the highest."""
        if copy is not None and (self.latest is None or copy.order >= self.latest.order):
            self.latest = copy


class _ManagedCrls(defaultdict[tuple[str, bool], _ManagedCrl]):
    """A key's CRLs, by issuer ID and `is_delta`. They are cached with the key's record, which rarely changes."""

    bytes_max = records.CACHED_BYTES_MAX

    def __init__(self, _record: bytes | None) -> None:
        super().__init__(_ManagedCrl)


async def load(ctx: HandlerContext, view: StorageView, *, delta: bool) -> bytes:
    """Return an issuer's complete or delta CRL in DER. Raise InvalidArgument if its CA signs none."""
    reference = ctx.fields.get("issuer", "default")
    issuer_id, own = await records.resolve_issuer(view, reference)
    issuer = await find_signing_issuer(view, own) or (await records.resolve_issuer(view, reference, "crl-signing"))[1]
    settings = (await records.load_settings(view)).crl
    if await freshness.is_stale(view, settings, int(ctx.now.timestamp())):
        raise Unavailable(
            "this secondary is further behind its primary than max_staleness in config/crl allows, so its CRL may lack"
            " revocations: fetch it from the primary, or restore replication"
        )
    return await read_without_retries(view, _build(ctx, view, issuer_id, issuer, settings, delta=delta))


async def _build(
    ctx: HandlerContext, view: StorageView, issuer_id: str, issuer: Issuer, settings: CrlSettings, *, delta: bool
) -> bytes:
    """Return the CRL as of one moment. Later revocations change only the last pages, read with the summaries."""
    version = await version_of(view, "index")  # first, because reading a large record yields
    cache = await view.parsed(f"revoked/{issuer.authority}", _new_cache)
    draft = await draft_crl(view, issuer, version, settings, int(ctx.now.timestamp()), delta=delta)
    slot = (delta, issuer.certificate)
    if slot not in cache or cache[slot].draft != draft:
        cache[slot] = _Build(draft)
    build = cache[slot]
    if build.der:
        return build.der
    last_pages = await draft.read_last_pages(view)
    key = await load_key(view, issuer)
    signer = signer_of(ctx, view, key)
    if key.managed:
        state = (await view.parsed(f"keys/{issuer.key_id}", _ManagedCrls))[issuer_id, delta]
        return await _sign_or_use_earlier(view, issuer_id, state, build, last_pages, signer, ctx.now.timestamp())
    async with build.lock:
        if not build.der:
            build.der = await draft.sign(view, last_pages, signer)
    return build.der


async def _sign_or_use_earlier(
    view: StorageView,
    issuer_id: str,
    state: _ManagedCrl,
    build: _Build,
    last_pages: LastPages,
    signer: Signer,
    now_s: float,
) -> bytes:
    """Return the current CRL of a managed key or, while the key cannot sign, the latest that has not expired."""
    draft = build.draft

    async def sign_and_release() -> None:
        try:
            if not build.der and abs(now_s - state.failed_at) >= RETRY_S:
                copy = await crl_copies.find_copy(view, issuer_id, delta=draft.is_delta)
                state.offer(copy)
                if copy is None or copy.digest != draft.compute_digest():
                    copy = CrlCopy.of(draft, await draft.sign(view, last_pages, signer))
                    state.offer(copy)
                build.der = copy.der
        except MANAGED_KEY_ERRORS:
            state.failed_at = now_s
        finally:
            state.lock.release()

    if await _acquire(state.lock):
        await _finish_despite_cancellation(sign_and_release())
    if build.der:
        return build.der
    if state.latest is None or state.latest.expires <= now_s:
        raise Unavailable(  # without the reason, because the client is anonymous
            "the issuer's key in the HSM cannot sign now, and no earlier CRL is valid: retry, and see `holdfast"
            " operator attention` for the reason"
        )
    return state.latest.der


async def _finish_despite_cancellation(work: Awaitable[None]) -> None:
    """Keep a signature whose client has gone. Otherwise each impatient client would add one to the HSM's queue."""
    task = asyncio.ensure_future(work)
    try:
        await shield(task)
    except asyncio.CancelledError:
        await asyncio.wait([task])  # it reads from the request's transaction
        raise


async def _acquire(lock: asyncio.Lock) -> bool:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_WAIT_S):
            return await lock.acquire()
    return False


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

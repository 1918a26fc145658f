"""Stores the CRLs that a managed key signs, so that every node can serve them while the HSM is unavailable.

upkeep/crls/<issuer id>                            the leader's latest attempt (`CrlStatus`)
upkeep/crl-copies/<issuer id>/{complete,delta}     what it last signed (`CrlCopy`)
"""

import msgspec

from holdfast.core.plugin import HandlerContext, Operation, StorageView
from holdfast.core.plugin.helpers.crypto.hsm import Hsm
from holdfast.core.plugin.helpers.crypto.signing_context import SigningContext
from holdfast.core.plugin.internal.replicas import read_without_retries, version_of
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.engines.pki import records
from holdfast.engines.pki.issuers import hierarchy
from holdfast.engines.pki.records import Issuer, Key, Record
from holdfast.engines.pki.revocation.crl_drafts import CrlDraft, draft_crl, find_signing_issuer
from holdfast.engines.pki.signers import MANAGED_KEY_ERRORS, load_key, signer_of

STATUSES = "upkeep/crls"

COPY_BYTES_MAX = 1_000_000
"""A larger CRL, with about 25,000 entries, has no copy. A complete and a delta CRL must fit into one transaction."""

_PAUSE_S = 20
"""The shortest time between two attempts for an issuer. It is below the task's period."""

_SIGNING_S = 20.0


class CrlStatus(Record, frozen=True, kw_only=True):
    """The leader's latest attempt to sign an issuer's CRLs. Times are Unix times."""

    attempted: int = 0
    failure: str = ""
    digest: bytes = b""
    """That of the draft of the last complete CRL that it signed."""
    expires: int = 0
    """When that CRL expires, or 0."""


class CrlCopy(Record, frozen=True, kw_only=True):
    """A signed CRL."""

    der: bytes
    digest: bytes
    order: tuple[int, int]
    """The CRL number, which is too large for a record, in two halves."""
    expires: int

    @classmethod
    def of(cls, draft: CrlDraft, der: bytes) -> CrlCopy:
        """Return the copy of a signed draft."""
        order = divmod(draft.template.number, 1 << 32)
        return cls(der=der, digest=draft.compute_digest(), order=order, expires=draft.template.next_update)


def _status_path(issuer_id: str) -> str:
    return f"{STATUSES}/{issuer_id}"


def _copy_path(issuer_id: str, *, delta: bool) -> str:
    return f"upkeep/crl-copies/{issuer_id}/{'delta' if delta else 'complete'}"


def _decode_status(record: bytes | None) -> CrlStatus | None:
    return records.decoded(CrlStatus, record)


async def find_status(view: StorageView, issuer_id: str) -> CrlStatus | None:
    """Return the status of an issuer with a managed key, or None."""
    return await view.parsed(_status_path(issuer_id), _decode_status)


async def find_copy(view: StorageView, issuer_id: str, *, delta: bool) -> CrlCopy | None:
    """Return an issuer's stored CRL, which may be outdated or expired, or None."""
    return await records.find(view, _copy_path(issuer_id, delta=delta), CrlCopy)


async def delete(view: StorageView, issuer_id: str) -> None:
    """Delete an issuer's status and copies."""
    if await view.get(_status_path(issuer_id)) is not None:
        view.delete(_status_path(issuer_id))
        for delta in (False, True):
            view.delete(_copy_path(issuer_id, delta=delta))


async def run_step(hsm: Hsm, context: PeriodicContext, view: StorageView) -> bool:
    """Try to sign the CRLs of one issuer whose copies are outdated, and return whether there was one."""
    async for issuer_id in paced((await records.load_index(view)).issuers):
        if await context.attempt(f"issuer/{issuer_id}/crl", _update, hsm, context, view, issuer_id):
            return True
    return False


async def _update(hsm: Hsm, context: PeriodicContext, view: StorageView, issuer_id: str) -> bool:
    now_s = int(context.now.timestamp())
    found = await read_without_retries(view, _find_managed_signer(view, issuer_id, now_s))
    status = await find_status(view, issuer_id)
    if found is None:
        if status is not None:
            await delete(view, issuer_id)
        return False
    status = status or CrlStatus()
    if abs(now_s - status.attempted) < _PAUSE_S:
        return False
    ctx = SigningContext(
        Operation.READ, "", {}, {}, context.now, context.random_bytes, compute=context.compute, hsm=hsm
    )
    try:
        copies = await read_without_retries(view, _sign_if_outdated(ctx, context, view, *found, status))
    except MANAGED_KEY_ERRORS as error:
        records.save(
            view, _status_path(issuer_id), msgspec.structs.replace(status, attempted=now_s, failure=error.message)
        )
        return True
    if not copies:
        return False
    for delta, copy in copies.items():
        if len(copy.der) <= COPY_BYTES_MAX:
            records.save(view, _copy_path(issuer_id, delta=delta), copy)
        else:
            view.delete(_copy_path(issuer_id, delta=delta))
    complete = copies[False]
    records.save(
        view, _status_path(issuer_id), CrlStatus(attempted=now_s, digest=complete.digest, expires=complete.expires)
    )
    return True


async def _find_managed_signer(view: StorageView, issuer_id: str, now_s: int) -> tuple[Issuer, Key] | None:
    """Return what signs the CRL of an unexpired issuer, if the key is a managed key."""
    _, issuer = await records.resolve_issuer(view, issuer_id)
    if not issuer.key_id or hierarchy.describe(issuer.certificate).not_after < now_s:
        return None
    key = await load_key(view, issuer)
    signing = await find_signing_issuer(view, issuer) if key.managed else None
    return None if signing is None else (signing, key)


async def _sign_if_outdated(
    ctx: HandlerContext, context: PeriodicContext, view: StorageView, issuer: Issuer, key: Key, status: CrlStatus
) -> dict[bool, CrlCopy]:
    """Return the new complete (False) and delta (True) CRLs, or nothing if the stored ones are current."""
    now_s = int(context.now.timestamp())
    version = await version_of(view, "index")
    settings = (await records.load_settings(view)).crl
    copies = {}
    for delta in (False, True):
        draft = await draft_crl(view, issuer, version, settings, now_s, delta=delta)
        if draft.compute_digest() == status.digest and not status.failure:
            break
        last_pages = await draft.read_last_pages(view)
        with context.extend_timeout(_SIGNING_S):
            copies[delta] = CrlCopy.of(draft, await draft.sign(view, last_pages, signer_of(ctx, view, key)))
    return copies

"""Tests a managed key before a revocation, so that the response can warn of a CRL that will lack it."""

import asyncio
import contextlib

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.helpers.crypto.signers import Signer
from holdfast.core.plugin.helpers.crypto.signing_context import managed_signer
from holdfast.core.plugin.internal.replicas import read_without_retries
from holdfast.engines.pki import records
from holdfast.engines.pki.records import Certificate, Key
from holdfast.engines.pki.revocation import crl_encoding, ledger
from holdfast.engines.pki.signers import MANAGED_KEY_ERRORS

REUSE_S = 5
"""How long a node reuses a result, so that a slow HSM does not limit the rate of revocations."""

WAIT_S = 2.0
"""The longest time by which a test delays a revocation."""

_MESSAGE = b"Holdfast tests whether this key signs."


class _Probe:
    """A node's latest test of a key, which its record cache holds."""

    bytes_max = records.CACHED_BYTES_MAX

    def __init__(self, record: bytes | None) -> None:
        key = records.decoded(Key, record)
        self.managed = key.managed if key else None
        self._lock = asyncio.Lock()
        self._tested_at = 0.0
        self._signs = True

    async def can_sign(self, signer: Signer, algorithm: str, now_s: float) -> bool:
        async with self._lock:
            if abs(now_s - self._tested_at) >= REUSE_S:
                try:
                    async with asyncio.timeout(WAIT_S):
                        await signer.sign(crl_encoding.sign_body, _MESSAGE, algorithm, is_quick=True)
                    self._signs = True
                except (TimeoutError, *MANAGED_KEY_ERRORS):
                    self._signs = False
                self._tested_at = now_s
            return self._signs


async def explain_failure(ctx: HandlerContext, view: StorageView, record: Certificate) -> str:
    """Return why this node cannot sign a certificate's CRL with a managed key, or "".

    Call it before the ledger is read, so that the wait causes no conflict with other revocations.
    """
    with contextlib.suppress(BadRecord):  # a damaged key must not prevent a revocation
        if not await read_without_retries(view, _can_sign(ctx, view, record)):
            return "the CA's key in the HSM cannot sign now: it is published once the key signs again"
    return ""


async def _can_sign(ctx: HandlerContext, view: StorageView, record: Certificate) -> bool:
    if not record.issuer_id:
        record = ledger.assign(await records.load_issuers(view), record)
    issuer = await ledger.find_crl_signer(view, record)
    if issuer is None:
        return True
    probe = await view.parsed(f"keys/{issuer.key_id}", _Probe)
    if not probe.managed:
        return True
    signer = managed_signer(ctx, view, probe.managed)
    return await probe.can_sign(signer, issuer.revocation_algorithm, ctx.now.timestamp())

"""Counts a PKI mount's expiring certificates and failing renewals, for the usage gauges.

Only issuers and managed certificates count. The mount cannot know whether an issued certificate is still in use.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from datetime import datetime, timedelta

from cryptography import x509

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.usage import Measure, UsageContext
from holdfast.engines.pki import records
from holdfast.engines.pki.managed import store

EXPIRY_WARNING = timedelta(days=30)


async def report_usage(context: UsageContext, view: StorageView) -> AsyncIterator[tuple[Measure, int]]:
    """Yield each certificate that needs attention. A managed certificate that will be renewed in time needs none."""
    now = context.now
    async for issuer_id in scan(view, "issuers"):
        if (issuer := await records.find(view, f"issuers/{issuer_id}", records.Issuer)) is not None:
            expires = x509.load_der_x509_certificate(issuer.certificate).not_valid_after_utc
            if expires <= now + EXPIRY_WARNING:
                yield _expiry_measure(expires, now), 1
    async for name in scan(view, store.FOLDER):
        managed = await store.find(view, name)
        current = None if managed is None or managed.deleted else managed.versions.get(managed.latest)
        if managed is None or current is None or not current.enabled:
            continue
        yield Measure.FAILING_ROTATIONS, bool(managed.failed)
        will_renew = managed.due is not None and not managed.failed and now < current.not_after
        if current.not_after <= now + EXPIRY_WARNING and not will_renew:
            yield _expiry_measure(current.not_after, now), 1


def _expiry_measure(expires: datetime, now: datetime) -> Measure:
    return Measure.EXPIRED_CERTIFICATES if expires <= now else Measure.EXPIRING_CERTIFICATES

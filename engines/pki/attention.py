"""Reports a PKI mount's expiring issuers, the roles that they will stop, and its managed certificates.

Other certificates are not reported, because the mount cannot know whether they are still in use.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta

import msgspec
from cryptography import x509

from holdfast.core.plugin import Operation, StorageView
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, RecordCheck, Subject
from holdfast.engines.pki import records
from holdfast.engines.pki.issuance import read_time
from holdfast.engines.pki.managed import store
from holdfast.engines.pki.role import Role
from holdfast.proto.errors import InvalidArgument


async def _inspect_issuer(context: AttentionContext, view: StorageView, issuer_id: str) -> AsyncIterator[Item]:
    if (issuer := await records.find(view, f"issuers/{issuer_id}", records.Issuer)) is not None:
        subject = Subject(Kind.ISSUER, f"issuer/{issuer_id}", (Operation.LIST, "issuers/"))
        for item in context.check_expiry(subject, _expiry(issuer)):
            yield item


async def _inspect_role(context: AttentionContext, view: StorageView, name: str) -> AsyncIterator[Item]:
    if (role := await records.find(view, f"roles/{name}", Role)) is None:
        return
    subject = Subject.listed(Kind.PKI_ROLE, f"roles/{name}")
    if role.not_after:
        items = context.check_expiry(subject, datetime.fromtimestamp(read_time(role.not_after), UTC), "its not_after")
    else:
        detail = "its default TTL reaches beyond the issuer's expiry"
        items = context.check_expiry(subject, await _last_issuance(context, view, role), detail)
    for item in items:
        yield item


async def _last_issuance(context: AttentionContext, view: StorageView, role: Role) -> datetime | None:
    """Return the time from which the issuer rejects the role's default TTL, or None if it never does."""
    try:
        _, issuer = await records.resolve_issuer(view, role.issuer_ref)
    except InvalidArgument:  # the mount is still being set up
        return None
    if issuer.beyond not in ("err", records.ALWAYS_ERR):
        return None
    ttl_s = min(role.ttl or context.default_ttl_s, role.max_ttl or context.max_ttl_s, context.max_ttl_s)
    return _expiry(issuer) - timedelta(seconds=ttl_s)


async def _inspect_managed(context: AttentionContext, view: StorageView, name: str) -> AsyncIterator[Item]:
    managed = await store.find(view, name)
    current = None if managed is None or managed.deleted else managed.versions.get(managed.latest)
    if managed is None or current is None or not current.enabled:
        return
    subject = Subject.listed(Kind.CERTIFICATE, f"managed/certificates/{name}")
    due = msgspec.structs.replace(managed, again_at=None).due
    items = context.check_rotation(subject, due, managed.failed)
    if items or due is None or current.not_after <= context.now:
        items += context.check_expiry(subject, current.not_after)
    for item in items:
        yield item


def _expiry(issuer: records.Issuer) -> datetime:
    return x509.load_der_x509_certificate(issuer.certificate).not_valid_after_utc


CHECKS = (
    RecordCheck("issuers/", _inspect_issuer),
    RecordCheck("roles/", _inspect_role),
    RecordCheck(f"{store.FOLDER}/", _inspect_managed),
)

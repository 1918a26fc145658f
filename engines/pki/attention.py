"""Reports a PKI mount's expiring issuers and CRLs, the roles that they will stop, and its managed certificates.

Other certificates are not reported, because the mount cannot know whether they are still in use.
"""

from collections.abc import AsyncIterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import msgspec
from cryptography.x509 import NameOID

from holdfast.common.certificates.x509_reader import parse_certificate
from holdfast.core.plugin import Operation, StorageView
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, RecordCheck, Subject
from holdfast.core.plugin.helpers.crypto import managed_keys
from holdfast.engines.pki import records
from holdfast.engines.pki.issuance.issuance_steps import read_time
from holdfast.engines.pki.issuers import hierarchy
from holdfast.engines.pki.managed import store
from holdfast.engines.pki.revocation import crl_copies
from holdfast.engines.pki.role import Role
from holdfast.engines.pki.signers import load_key
from holdfast.proto.errors import InvalidArgument


async def _inspect_issuer(context: AttentionContext, view: StorageView, issuer_id: str) -> AsyncIterator[Item]:
    if (issuer := await records.find(view, f"issuers/{issuer_id}", records.Issuer)) is not None:
        subject = Subject(Kind.ISSUER, f"issuer/{issuer_id}", (Operation.LIST, "issuers/"))
        items = context.check_expiry(subject, _expiry(issuer))
        if not items and await _needs_successor(context, view, issuer):
            detail = "the root is in the last fifth of its lifetime: import and distribute its successor"
            items = [Item(subject, Reason.EXPIRING, _expiry(issuer), detail=detail)]
        for item in items:
            yield replace(item, name=await _find_name(view, issuer_id, issuer))


async def _find_name(view: StorageView, issuer_id: str, issuer: records.Issuer) -> str:
    """Return the name that the list of issuers shows, or else the common name of the public certificate."""
    entry = (await records.load_index(view)).issuers.get(issuer_id)
    if entry is not None and entry.name:
        return entry.name
    common_names = parse_certificate(issuer.certificate).subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    return str(common_names[-1].value) if common_names else ""


async def _needs_successor(context: AttentionContext, view: StorageView, issuer: records.Issuer) -> bool:
    """Return whether an offline root is due for rotation, which takes much longer than the usual warning allows."""
    facts = hierarchy.describe(issuer.certificate)
    if issuer.key_id or issuer.revoked or not facts.is_root:
        return False
    if context.now.timestamp() < facts.not_after - (facts.not_after - facts.not_before) / 5:
        return False
    issuers = (await records.load_issuers(view)).values()
    others = (hierarchy.describe(other.certificate) for other in issuers if not other.revoked)
    return not any(other.is_root and other.not_after > facts.not_after for other in others)


async def _inspect_crl(context: AttentionContext, view: StorageView, issuer_id: str) -> AsyncIterator[Item]:
    """Report the CRL of a managed key that cannot sign, however long that CRL is still valid."""
    status = await crl_copies.find_status(view, issuer_id)
    issuer = await records.find(view, f"issuers/{issuer_id}", records.Issuer)
    if status is None or issuer is None:
        return
    managed = (await load_key(view, issuer)).managed
    if problem := status.failure or (managed and await managed_keys.explain(view, managed)):
        expires = datetime.fromtimestamp(status.expires, UTC) if status.expires else None
        yield Item(
            Subject(Kind.CRL, f"issuer/{issuer_id}/crl", (Operation.LIST, "issuers/")),
            Reason.EXPIRING if expires is not None and expires > context.now else Reason.EXPIRED,
            expires,
            last_error=problem,
            detail="the issuer's key in the HSM cannot sign, so its CRL is not renewed and gains no revocations",
            name=await _find_name(view, issuer_id, issuer),
        )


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
    return datetime.fromtimestamp(hierarchy.describe(issuer.certificate).not_after, UTC)


CHECKS = (
    RecordCheck("issuers/", _inspect_issuer),
    RecordCheck(f"{crl_copies.STATUSES}/", _inspect_crl),
    RecordCheck("roles/", _inspect_role),
    RecordCheck(f"{store.FOLDER}/", _inspect_managed),
)

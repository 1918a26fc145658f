"""Loading and saving of managed certificates. `model.py` describes the storage layout."""

from __future__ import annotations

from datetime import datetime

import msgspec

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.helpers.crypto.hsm import label_of, mark_for_destruction
from holdfast.core.plugin.inventory import StoredObjects
from holdfast.core.plugin.needs import HsmKey
from holdfast.engines.pki import encoding as forms
from holdfast.engines.pki import records
from holdfast.engines.pki.managed.model import ManagedCertificate, Pending, Policy
from holdfast.engines.pki.records import Key
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, NotFound

FOLDER, KEYS, DUE = "managed", "managed-keys", "managed-due"

DELETED = {"kind": "certificate_deleted"}
DISABLED = {"kind": "version_disabled"}
"""The error details by which gateways recognize the use of a disabled version of a managed certificate."""


async def find(view: StorageView, name: str) -> ManagedCertificate | None:
    """Return a certificate, even if it is soft-deleted, or None."""
    return await records.find(view, f"{FOLDER}/{name}", ManagedCertificate)


async def load(ctx: HandlerContext, view: StorageView) -> ManagedCertificate:
    """Return the certificate in the request's path. Raise NotFound if it is missing or soft-deleted."""
    managed = await find(view, ctx.fields["name"])
    if managed is None or managed.deleted is not None or not (managed.versions or managed.pending):
        raise NotFound("no certificate with this name exists", details=DELETED if managed and managed.deleted else None)
    return managed


async def load_for_create(ctx: HandlerContext, view: StorageView) -> ManagedCertificate | None:
    """Return the certificate to add a version to, or None. Raise AlreadyExists if it is soft-deleted."""
    managed = await find(view, ctx.fields["name"])
    if managed is not None and managed.deleted is not None:
        raise AlreadyExists("a deleted certificate has this name: recover it or purge it", details=DELETED)
    return managed


def save(view: StorageView, name: str, before: ManagedCertificate | None, after: ManagedCertificate) -> None:
    """Store a changed certificate, and reschedule its renewal or purge."""
    records.save(view, f"{FOLDER}/{name}", after)
    _schedule(view, name, before, after)


def save_key(view: StorageView, managed: ManagedCertificate, number: int, private: bytes, kind: str) -> None:
    """Store the private key of a version. Number 0 is the pending version. `kind` is the key type."""
    records.save(view, f"{KEYS}/{managed.id}/{number}", Key(private=private, type=kind))


async def key_of(view: StorageView, managed: ManagedCertificate, number: int) -> bytes:
    """Return a version's PKCS #8 key. Raise NotFound if it is missing, or FailedPrecondition if it is in the HSM."""
    if number in managed.versions and managed.versions[number].hsm:
        raise FailedPrecondition("the certificate's key is in the HSM and cannot be exported")
    key = await records.find(view, f"{KEYS}/{managed.id}/{number}", Key)
    if key is None:
        raise NotFound("the certificate's private key is not stored in this mount")
    return key.private


def with_policy(
    ctx: HandlerContext, before: ManagedCertificate | None, policy: Policy, role: str = ""
) -> ManagedCertificate:
    """Return `before` with a new policy and authorized role, or a new certificate if `before` is None."""
    longest_s = ctx.mount_max_ttl_s or ctx.longest_ttl_s
    if before is None:
        return ManagedCertificate(id=ctx.random_bytes(16).hex(), policy=policy, role=role, longest_s=longest_s)
    return msgspec.structs.replace(before.with_policy(policy), role=role, longest_s=longest_s)


def pending_to_response(name: str, pending: Pending) -> dict[str, str]:
    """Return the response fields of a pending request."""
    csr = forms.pem(pending.request, "CERTIFICATE REQUEST")
    return {"name": name, "status": pending.status, "csr": csr, "issuer": pending.issuer}


def discard_pending_hsm_key(view: StorageView, managed: ManagedCertificate) -> None:
    """Schedule the HSM key of an abandoned pending request for destruction, unless a version uses it."""
    key_id = managed.pending.hsm if managed.pending else b""
    if key_id and all(version.hsm != key_id for version in managed.versions.values()):
        mark_for_destruction(view, f"{label_of(managed.id)}:{key_id.hex()}")


def drop_pending(view: StorageView, managed: ManagedCertificate) -> ManagedCertificate:
    """Delete the stored pending key, and return the certificate without its pending request."""
    view.delete(f"{KEYS}/{managed.id}/0")
    return msgspec.structs.replace(managed, pending=None)


def remove(view: StorageView, name: str, managed: ManagedCertificate) -> None:
    """Permanently delete a certificate and its keys."""
    view.delete(f"{FOLDER}/{name}")
    for number in (0, *managed.versions):
        view.delete(f"{KEYS}/{managed.id}/{number}")
    if any(version.hsm for version in managed.versions.values()) or (managed.pending and managed.pending.hsm):
        mark_for_destruction(view, label_of(managed.id))
    _schedule(view, name, managed, None)


def hour_of(moment: datetime) -> int:
    """Return the number of whole hours since the Unix epoch."""
    return int(moment.timestamp()) // 3600


def _schedule(
    view: StorageView, name: str, before: ManagedCertificate | None, after: ManagedCertificate | None
) -> None:
    old_hour, new_hour = (managed and managed.due and hour_of(managed.due) for managed in (before, after))
    if old_hour == new_hour:
        return
    if old_hour:
        view.delete(f"{DUE}/{old_hour}/{name}")
    if new_hour:
        view.put(f"{DUE}/{new_hour}/{name}", b"")


def _hsm_keys(managed: ManagedCertificate) -> list[HsmKey]:
    return [HsmKey(label_of(managed.id), version.hsm) for version in managed.versions.values() if version.hsm]


MANAGED_CERTIFICATES = StoredObjects(
    "managed/certificates/", ManagedCertificate, stored_at=f"{FOLDER}/", needs=_hsm_keys, rebuild=None
)

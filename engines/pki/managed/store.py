"""Finding and storing certificates that the mount keeps; `model.py` says where they stand."""

from __future__ import annotations

from datetime import datetime

import msgspec

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.helpers.crypto.hsm import label_of, mark_for_destruction
from holdfast.engines.pki import forms, records
from holdfast.engines.pki.managed.model import Managed, Pending, Policy
from holdfast.engines.pki.records import Key
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, NotFound

FOLDER, KEYS, DUE = "managed", "managed-keys", "managed-due"

DELETED = {"kind": "certificate_deleted"}
DISABLED = {"kind": "version_disabled"}
"""The details of refusals, by which a gateway knows them."""


async def find(view: StorageView, name: str) -> Managed | None:
    """A certificate, deleted or not."""
    return await records.find(view, f"{FOLDER}/{name}", Managed)


async def load(ctx: HandlerContext, view: StorageView) -> Managed:
    """The certificate that a request is about. Raises NotFound, for a deleted one as well."""
    found = await find(view, ctx.fields["name"])
    if found is None or found.deleted is not None or not (found.versions or found.pending):
        raise NotFound("no certificate with this name exists", details=DELETED if found and found.deleted else None)
    return found


async def load_to_make(ctx: HandlerContext, view: StorageView) -> Managed | None:
    """The one of a name under which something is to be made. Raises AlreadyExists for a deleted one."""
    found = await find(view, ctx.fields["name"])
    if found is not None and found.deleted is not None:
        raise AlreadyExists("a deleted certificate has this name: recover it or purge it", details=DELETED)
    return found


def save(view: StorageView, name: str, before: Managed | None, after: Managed) -> None:
    """Keep a certificate as it is after a change."""
    records.save(view, f"{FOLDER}/{name}", after)
    _schedule(view, name, before, after)


def save_key(view: StorageView, managed: Managed, number: int, private: bytes, kind: str) -> None:
    """Keep the key of a version, or of a pending one."""
    records.save(view, f"{KEYS}/{managed.id}/{number}", Key(private=private, type=kind))


async def key_of(view: StorageView, managed: Managed, number: int) -> bytes:
    """The key of a version, PKCS #8. Raises NotFound, and FailedPrecondition for one in the HSM."""
    if number in managed.versions and managed.versions[number].hsm:
        raise FailedPrecondition("the certificate's key is in the HSM and cannot be exported")
    found = await records.find(view, f"{KEYS}/{managed.id}/{number}", Key)
    if found is None:
        raise NotFound("the certificate's private key is not stored in this mount")
    return found.private


def with_policy(ctx: HandlerContext, before: Managed | None, policy: Policy, role: str = "") -> Managed:
    """A certificate that has this policy from now on, or a new one. role: see `Managed`."""
    longest_s = ctx.mount_max_ttl_s or ctx.longest_ttl_s
    if before is None:
        return Managed(id=ctx.random_bytes(16).hex(), policy=policy, role=role, longest_s=longest_s)
    return msgspec.structs.replace(before.with_policy(policy), role=role, longest_s=longest_s)


def shown_pending(name: str, pending: Pending) -> dict[str, str]:
    """What was asked for last, as answers have it."""
    csr = forms.pem(pending.request, "CERTIFICATE REQUEST")
    return {"name": name, "status": pending.status, "csr": csr, "issuer": pending.issuer}


def leave_pending(view: StorageView, managed: Managed) -> None:
    """Have the key of a request destroyed in the HSM that comes to nothing."""
    which = managed.pending.hsm if managed.pending else b""
    if which and all(version.hsm != which for version in managed.versions.values()):
        mark_for_destruction(view, f"{label_of(managed.id)}:{which.hex()}")


def drop_pending(view: StorageView, managed: Managed) -> Managed:
    """Without what is pending."""
    view.delete(f"{KEYS}/{managed.id}/0")
    return msgspec.structs.replace(managed, pending=None)


def remove(view: StorageView, name: str, managed: Managed) -> None:
    """Remove a certificate with its keys."""
    view.delete(f"{FOLDER}/{name}")
    for number in (0, *managed.versions):
        view.delete(f"{KEYS}/{managed.id}/{number}")
    if any(version.hsm for version in managed.versions.values()) or (managed.pending and managed.pending.hsm):
        mark_for_destruction(view, label_of(managed.id))
    _schedule(view, name, managed, None)


def hour_of(moment: datetime) -> int:
    """The hour that a moment is in, counted from 1970."""
    return int(moment.timestamp()) // 3600


def _schedule(view: StorageView, name: str, before: Managed | None, after: Managed | None) -> None:
    was, will_be = (one and one.due and hour_of(one.due) for one in (before, after))
    if was == will_be:
        return
    if was:
        view.delete(f"{DUE}/{was}/{name}")
    if will_be:
        view.put(f"{DUE}/{will_be}/{name}", b"")

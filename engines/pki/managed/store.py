"""Loading and saving of managed certificates. `model.py` describes the storage layout."""

from collections.abc import AsyncIterator

import msgspec

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.bad_records import MissingRecord
from holdfast.core.plugin.helpers import version_ids
from holdfast.core.plugin.helpers.crypto.hsm import label_of, mark_for_destruction
from holdfast.core.plugin.helpers.hour_index import entry_at
from holdfast.core.plugin.internal.inventory import StoredObjects
from holdfast.core.plugin.internal.needs import HsmKey
from holdfast.core.plugin.names import paced
from holdfast.engines.pki import encoding as forms
from holdfast.engines.pki import records
from holdfast.engines.pki.managed import withheld_keys
from holdfast.engines.pki.managed.model import EarlierVersion, ManagedCertificate, Pending, Policy, Version
from holdfast.engines.pki.records import Key
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, NotFound

FOLDER, KEYS, DUE = "managed", "managed-keys", "managed-due"
VERSIONS = "managed-versions"
MOVING = "managed-moving"
PURGED = "managed-purged"

PAGE = 500
_PAGE_BYTES = 512 * 1024
"""How many versions one write moves or deletes, and the size from which it moves no more."""

DELETED = {"kind": "certificate_deleted"}
PENDING = {"kind": "certificate_pending"}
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


async def load_version(view: StorageView, managed: ManagedCertificate, text: str) -> tuple[int, Version]:
    """Return the number and content of the version that an id, a number or "latest" names. Raise NotFound."""
    number = version_ids.number_of(managed.id, managed.numbers, managed.latest, text)
    withheld = await withheld_keys.load(view, managed)
    return number, withheld.restrict(await _load_stored_version(view, managed, number))


async def _load_stored_version(view: StorageView, managed: ManagedCertificate, number: int) -> Version:
    if number in managed.versions:
        return managed.versions[number].pinned(managed.policy)
    earlier = await records.find(view, _version_path(managed, number), EarlierVersion)
    if earlier is None:
        raise MissingRecord("a version of a managed certificate is missing")
    return earlier.version


async def scan_versions(
    view: StorageView, managed: ManagedCertificate, after: int = 0, limit: int | None = None
) -> AsyncIterator[tuple[int, Version]]:
    """Yield the versions that follow the number `after`, oldest first."""
    async for number in paced([str(number) for number in managed.numbers[max(after, 0) :][:limit]]):
        yield await load_version(view, managed, number)


async def save(
    view: StorageView, name: str, before: ManagedCertificate | None, after: ManagedCertificate
) -> ManagedCertificate:
    """Store a changed certificate, reschedule its renewal or purge, and return it as stored."""
    after = (await withheld_keys.load(view, after)).restrict_all(after)
    if page := _movable_versions(after):
        if len(page) == len(after.versions) - 1:
            await _copy_versions(view, after, page)
            after = _without_versions(after, page)
        else:
            view.put(f"{MOVING}/{name}", b"")
    records.save(view, f"{FOLDER}/{name}", after)
    _schedule(view, name, before, after)
    return after


async def move_versions(view: StorageView, name: str, managed: ManagedCertificate) -> bool:
    """Take one step in moving earlier versions to their own records, and return whether any was needed.

    One step copies a page and the next removes it from the certificate's record, which may fill a batch by itself.
    """
    page = _movable_versions(managed)
    if page and not await _copy_versions(view, managed, page):
        records.save(view, f"{FOLDER}/{name}", _without_versions(managed, page))
    return bool(page)


def _movable_versions(managed: ManagedCertificate) -> dict[int, Version]:
    page: dict[int, Version] = {}
    size = 0
    for number in sorted(managed.versions.keys() - {managed.latest})[:PAGE]:
        page[number] = managed.versions[number].pinned(managed.policy)
        size += len(msgspec.msgpack.encode(page[number]))
        if size >= _PAGE_BYTES:
            break
    return page


async def _copy_versions(view: StorageView, managed: ManagedCertificate, page: dict[int, Version]) -> bool:
    """Write the versions whose own record is missing or outdated, and return whether there were any."""
    has_written = False
    for number, version in page.items():
        record = msgspec.msgpack.encode(EarlierVersion(version=version))
        if await view.get(_version_path(managed, number)) != record:
            view.put(_version_path(managed, number), record)
            has_written = True
    return has_written


def _without_versions(managed: ManagedCertificate, page: dict[int, Version]) -> ManagedCertificate:
    versions = {number: version for number, version in managed.versions.items() if number not in page}
    hsm_keys = {*managed.moved_hsm_keys, *(version.hsm for version in page.values() if version.hsm)}
    return msgspec.structs.replace(managed, versions=versions, moved_hsm_keys=tuple(sorted(hsm_keys)))


def _version_path(managed: ManagedCertificate, number: int) -> str:
    return f"{VERSIONS}/{managed.id}/{number}"


def save_key(view: StorageView, managed: ManagedCertificate, number: int, private: bytes, kind: str) -> None:
    """Store the private key of a version. Number 0 is the pending version. `kind` is the key type."""
    records.save(view, f"{KEYS}/{managed.id}/{number}", Key(private=private, type=kind))


async def key_of(view: StorageView, managed: ManagedCertificate, number: int) -> bytes:
    """Return a version's PKCS #8 key. Raise NotFound if it is missing, or FailedPrecondition if it is in the HSM."""
    if number and (await load_version(view, managed, str(number)))[1].hsm:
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
    if key_id and key_id not in (*managed.hsm_keys, *managed.borrowed_hsm_keys):
        mark_for_destruction(view, f"{label_of(managed.id)}:{key_id.hex()}")


def drop_pending(view: StorageView, managed: ManagedCertificate) -> ManagedCertificate:
    """Delete the stored pending key, and return the certificate without its pending request."""
    view.delete(f"{KEYS}/{managed.id}/0")
    return msgspec.structs.replace(managed, pending=None)


async def remove(view: StorageView, name: str, managed: ManagedCertificate) -> None:
    """Permanently delete a certificate. If it has many versions, they and their keys follow in the background."""
    view.delete(f"{FOLDER}/{name}")
    if managed.latest > PAGE:
        view.put(f"{PURGED}/{managed.id}", b"")
    else:
        for number in (0, *managed.numbers):
            view.delete(f"{KEYS}/{managed.id}/{number}")
            view.delete(_version_path(managed, number))
    discard_pending_hsm_key(view, managed)
    for key_id in sorted(managed.hsm_keys.difference(managed.borrowed_hsm_keys)):  # another may have the same label
        mark_for_destruction(view, f"{label_of(managed.id)}:{key_id.hex()}")
    _schedule(view, name, managed, None)


def _schedule(
    view: StorageView, name: str, before: ManagedCertificate | None, after: ManagedCertificate | None
) -> None:
    old, new = (entry_at(DUE, managed.due, name) if managed and managed.due else "" for managed in (before, after))
    if old:
        view.delete(old)
    if new:
        view.put(new, b"")


def _hsm_keys(managed: ManagedCertificate) -> list[HsmKey]:
    key_ids = managed.hsm_keys
    if managed.pending and managed.pending.hsm:
        key_ids = key_ids | {managed.pending.hsm}
    return [HsmKey(label_of(managed.id), key_id) for key_id in sorted(key_ids)]


MANAGED_CERTIFICATES = StoredObjects(
    "managed/certificates/", ManagedCertificate, stored_at=f"{FOLDER}/", needs=_hsm_keys, rebuild=None
)

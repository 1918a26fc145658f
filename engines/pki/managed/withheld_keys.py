"""The keys of a managed certificate that were made non-exportable after their creation.

They are recorded by digest, because versions can share a key. The record outlives a purge, so that restoring an earlier
backup exports none of them.
"""

import hashlib
from dataclasses import dataclass

import msgspec

from holdfast.common.certificates.x509_reader import parse_certificate, parse_csr
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.engines.pki import keys
from holdfast.engines.pki.managed.model import ManagedCertificate, Pending, Version

FOLDER = "managed-withheld"
_DIGEST_BYTES = 32


@dataclass(frozen=True)
class WithheldKeys:
    """One certificate's record: the concatenated SHA-256 digests of the public keys."""

    digests: bytes

    def restrict[V: (Version, Pending)](self, version: V) -> V:
        """Return a version, made non-exportable if it has one of the keys."""
        if self.digests and version.exportable and _digest(version) in self.digests:
            return msgspec.structs.replace(version, exportable=False)
        return version

    def restrict_all(self, managed: ManagedCertificate) -> ManagedCertificate:
        """Apply `restrict` to the versions in a certificate's own record, including the pending one."""
        versions = {number: self.restrict(version) for number, version in managed.versions.items()}
        pending = managed.pending and self.restrict(managed.pending)
        return msgspec.structs.replace(managed, versions=versions, pending=pending)


async def load(view: StorageView, managed: ManagedCertificate) -> WithheldKeys:
    """Return a certificate's withheld keys."""
    digests = await view.get(f"{FOLDER}/{managed.id}") or b""
    if len(digests) % _DIGEST_BYTES:
        raise BadRecord("the list of a certificate's non-exportable keys does not parse", digests)
    return WithheldKeys(digests)


async def add(view: StorageView, managed: ManagedCertificate, version: Version | Pending) -> None:
    """Make a version's key non-exportable in all versions that have it. The caller must then save the certificate."""
    view.put(f"{FOLDER}/{managed.id}", merge((await load(view, managed)).digests, _digest(version)))


def merge(record: bytes, other: bytes) -> bytes:
    """Return a record with the digests of another appended, except those that it already has."""
    digests = (other[start : start + _DIGEST_BYTES] for start in range(0, len(other), _DIGEST_BYTES))
    return record + b"".join(digest for digest in digests if digest not in record)


def _digest(version: Version | Pending) -> bytes:
    if isinstance(version, Pending):
        public = parse_csr(version.request).public_key()
    else:
        public = parse_certificate(version.certificate).public_key()
    return hashlib.sha256(keys.public_der(public)).digest()

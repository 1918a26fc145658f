"""Fetched CRLs that may not replace the stored one, because their key ID is new and no role has the CA to verify them.

The CA was reissued, or another key signed the CRL. Only a client's chain can tell, so the CRL is kept beside the stored
one, and can only add revocations. Earlier releases neither read nor delete it, so a newer stored CRL supersedes it.
"""

from __future__ import annotations

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from holdfast.auth.cert.revocation import decode_stored_crl, is_same_name
from holdfast.core.plugin import StorageView

_FOLDER = "unverified"


async def find(
    view: StorageView, name: str, stored: x509.CertificateRevocationList
) -> x509.CertificateRevocationList | None:
    """Return the unverified successor of a stored CRL, or None."""
    record = await view.get(f"{_FOLDER}/{name}")
    if record is None:
        return None
    crl = decode_stored_crl(record)
    if crl.last_update_utc < stored.last_update_utc:
        return None
    return crl if is_same_name(crl.issuer.public_bytes(), stored.issuer.public_bytes()) else None


async def save_if_changed(
    view: StorageView, name: str, fetched: x509.CertificateRevocationList, stored: x509.CertificateRevocationList
) -> bool:
    """Keep a fetched CRL unless the previous one is newer or has the same entries. Return whether it was kept."""
    previous = await find(view, name, stored)
    if previous is not None:
        if fetched.last_update_utc < previous.last_update_utc:
            return False
        if {entry.serial_number for entry in fetched} == {entry.serial_number for entry in previous}:
            return False
    view.put(f"{_FOLDER}/{name}", fetched.public_bytes(Encoding.DER))
    return True


def delete(view: StorageView, name: str) -> None:
    """Delete a CRL's unverified successor, if it has one."""
    view.delete(f"{_FOLDER}/{name}")

"""Fetched CRLs that may not replace the stored one, because no role has the CA to verify them.

Only a client's chain can tell whether one is genuine, so the latest is kept beside the stored CRL. The serial numbers
that it dropped are kept too, and apply wherever it is not proven genuine. A forgery therefore undoes no revocation.
A newer stored CRL supersedes these records.
"""

from datetime import datetime

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from holdfast.auth.cert.revocation import decode_stored_crl, is_same_name, is_superseded
from holdfast.auth.common.http_client import BYTES_MAX
from holdfast.core.plugin import StorageView
from holdfast.proto.errors import Rejected

_FOLDER = "unverified"
_DROPPED = "dropped"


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
    view: StorageView,
    name: str,
    fetched: x509.CertificateRevocationList,
    stored: x509.CertificateRevocationList,
    now: datetime,
) -> bool:
    """Keep a fetched CRL unless the previous one is newer or has the same entries. Return whether it was kept."""
    previous = await find(view, name, stored)
    if previous is not None:
        if is_superseded(fetched, previous, now):
            return False
        if {entry.serial_number for entry in fetched} == {entry.serial_number for entry in previous}:
            return False
    await save(view, name, fetched, previous)
    return True


async def save(
    view: StorageView,
    name: str,
    fetched: x509.CertificateRevocationList,
    previous: x509.CertificateRevocationList | None,
) -> None:
    """Replace the result of `find`, and keep the serial numbers that only it listed. Raises Rejected."""
    dropped: set[bytes] = set()
    if previous is not None:
        dropped.update((await view.get(f"{_DROPPED}/{name}") or b"").split())
        dropped.update(b"%x" % entry.serial_number for entry in previous)
        dropped.difference_update(b"%x" % entry.serial_number for entry in fetched)
    record = b" ".join(sorted(dropped))
    if len(record) > BYTES_MAX:
        raise Rejected(
            "CRLs that no role's CA can verify have dropped too many revocations: write crls/<name> again, and add the"
            " CA to a role or use an https URL"
        )
    view.put(f"{_DROPPED}/{name}", record)
    view.put(f"{_FOLDER}/{name}", fetched.public_bytes(Encoding.DER))


async def has_dropped(view: StorageView, name: str, serial: int) -> bool:
    """Return whether an earlier unverified CRL listed a serial number that the latest does not."""
    return b" %x " % serial in b" %b " % (await view.get(f"{_DROPPED}/{name}") or b"")


def delete(view: StorageView, name: str) -> None:
    """Delete a CRL's unverified successor, if it has one."""
    view.delete(f"{_FOLDER}/{name}")
    view.delete(f"{_DROPPED}/{name}")

"""Merges revocations one by one, because a copied CRL page would lose those of the serving history."""

from collections.abc import AsyncIterator

import msgspec

from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Step
from holdfast.core.plugin.names import paced
from holdfast.engines.pki import encoding, records
from holdfast.engines.pki.records import Certificate
from holdfast.engines.pki.revocation import ledger

_PAGES = "taken/"
_REVOKED = "revoked-certificate"
"""Where a changed object has its certificate's record. It is not a path of the mount."""


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    for path, record in histories.changed.items():
        page = records.decoded(ledger.RevocationPage, record) if path.startswith(_PAGES) else None
        async for encoded_serial, _, _ in paced(page.taken if page else ()):
            serial = int.from_bytes(encoded_serial)
            certificate = await ledger.find(histories.other, ledger.authority_of(path.split("/")[1]), serial)
            if certificate is not None and certificate.revoked:
                yield ChangedObject(
                    name=f"{certificate.authority}/{serial}",
                    path=f"cert/{encoding.format_serial(serial)}",
                    records={_REVOKED: msgspec.msgpack.encode(certificate)},
                )


async def _merge(merge: Merge) -> None:
    revoked = records.decoded(Certificate, merge.changed[_REVOKED])
    assert revoked is not None
    serving = await ledger.find(merge.serving, revoked.authority, ledger.serial_of(revoked))
    if (serving is not None and serving.revoked) or revoked.expires < merge.context.now.timestamp():
        return
    if merge.propose(Step.RETIRE, "the certificate was revoked"):
        await ledger.publish(merge.serving, revoked, merge.context.now)


async def _is_revoked(histories: Histories, path: str) -> bool:
    copies = (histories.changed[path], await histories.serving.get(path))
    return any(ledger.revoked_in(path, record) for record in copies if record is not None)


REVOCATIONS = MergeRule(
    kind="certificate",
    owned=(_PAGES, "revoked/", "same-serial/", "upkeep/"),
    split=_split,
    merge=_merge,
    protects=_is_revoked,
    retires_unforced=True,
)

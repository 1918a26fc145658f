"""Re-applies the records of a PKI mount that a failover left unreplicated.

Revocations are merged, because copying a CRL page would remove the certificates that the primary has revoked since the
promotion, and revoking them again would not put them back. So are withheld keys, which a copy would export again.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from itertools import islice
from typing import cast

from holdfast.core.plugin import StorageView
from holdfast.engines.pki import records
from holdfast.engines.pki.managed import withheld_keys
from holdfast.engines.pki.records import Certificate
from holdfast.engines.pki.revocation import PAGE_SIZE, RevocationPage, Revocations
from holdfast.server.replication.unsent.change import Plan, plan_records
from holdfast.server.replication.unsent.retained import Retained
from holdfast.storage.transaction import Transaction

_Entry = tuple[bytes, int, int]


async def plan_pki(retained: Retained, mount: str, paths: Sequence[str], txn: Transaction) -> Plan | None:
    """Plan to copy a PKI mount's unreplicated records, and to merge its revocations into the new primary's CRLs.

    mount: its storage path, ending in "/".
    """
    copied: list[str] = []
    revoked: dict[str, list[_Entry]] = defaultdict(list)
    merged = Plan("write")
    for path in paths:
        folder, _, rest = path.partition("/")
        if folder == "taken":
            page = records.decoded(RevocationPage, retained.value(mount + path))
            revoked[rest.partition("/")[0]] += page.taken if page else ()
        elif folder == withheld_keys.FOLDER:
            present = await txn.get(mount + path) or b""
            if (digests := withheld_keys.merge(present, retained.value(mount + path) or b"")) != present:
                merged.put(path, digests)
        elif folder != "revoked" and not (folder == "certs" and await _is_revoked(txn, mount + path)):
            copied.append(mount + path)
    plan = await plan_records(retained, mount, copied, txn) or Plan("write")
    for authority, entries in revoked.items():
        await _add_missing(merged, txn.view(mount), authority, entries)
    if merged.writes:
        plan.action = "write"
        plan.writes |= {mount + path: value for path, value in merged.writes.items()}
        plan.records = {**plan.records, **dict.fromkeys(merged.writes, "write")}
    return plan if plan.writes else None


async def _is_revoked(txn: Transaction, path: str) -> bool:
    certificate = records.decoded(Certificate, await txn.get(path))
    return certificate is not None and bool(certificate.revoked)


async def _add_missing(plan: Plan, view: StorageView, authority: str, entries: Sequence[_Entry]) -> None:
    """Add the entries that a CA's CRL lacks, on new pages."""
    summary = await records.find(view, f"revoked/{authority}", Revocations) or Revocations()
    missing = {entry[0]: entry for entry in entries}
    for number in range(1, summary.pages + 1):
        page = await records.find(view, f"taken/{authority}/{number}", RevocationPage)
        for serial, _, _ in page.taken if page else ():
            missing.pop(serial, None)
    if not missing:
        return
    writer = cast("StorageView", plan)  # `save` only calls `put`
    pages, remaining = summary.pages, iter(missing.values())
    while taken := tuple(islice(remaining, PAGE_SIZE)):
        pages += 1
        records.save(writer, f"taken/{authority}/{pages}", RevocationPage(taken=taken))
    latest = max(summary.latest, *(revoked_at for _, revoked_at, _ in missing.values()))
    changed = Revocations(pages=pages, count=summary.count + len(missing), latest=latest)
    records.save(writer, f"revoked/{authority}", changed)

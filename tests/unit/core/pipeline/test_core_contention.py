"""Writes to different objects that share a record queue for that record instead of failing."""

import asyncio
from typing import Any

import pytest
from support.node.pki import crl, pki

from holdfast.core.plugin import StorageView
from holdfast.engines.pki import ledger, revocation
from holdfast.engines.pki.encoding import read_serial

CERTIFICATES = 60


async def test_concurrent_revocations_queue_for_the_shared_record() -> None:
    node = await pki()
    issued = [await node.ask("update", "pki/issue/r", {"common_name": "a.example.com"}) for _ in range(CERTIFICATES)]
    before = len(node.consensus.proposed)
    serials = [{"serial_number": response["serial_number"]} for response in issued]
    await asyncio.gather(*(node.ask("update", "pki/revoke", serial) for serial in serials))
    assert len(await crl(node)) == CERTIFICATES
    assert len(node.consensus.proposed) - before < 2 * CERTIFICATES, "a write loses at most one conflict"


async def test_new_writes_do_not_overtake_a_slow_queued_write(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await pki()
    issued = [await node.ask("update", "pki/issue/r", {"common_name": "a.example.com"}) for _ in range(CERTIFICATES)]
    slow, *others = (response["serial_number"] for response in issued)
    record_revocation, slow_evaluations = revocation.record_revocation, []

    async def record_slowly(view: StorageView, *arguments: Any) -> Any:
        record = await record_revocation(view, *arguments)
        serial = ledger.serial_of(record)
        if serial == read_serial(slow):
            slow_evaluations.append(serial)
            for _ in range(100):  # enough event loop iterations for another write to commit
                await asyncio.sleep(0)
        return record

    async def revoke(*serials: str) -> None:
        for serial in serials:
            await node.ask("update", "pki/revoke", {"serial_number": serial})

    monkeypatch.setattr(revocation, "record_revocation", record_slowly)
    await asyncio.gather(revoke(slow), revoke(*others))
    assert len(await crl(node)) == CERTIFICATES
    assert len(slow_evaluations) == 2

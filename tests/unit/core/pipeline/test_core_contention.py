"""Writes to different objects that share a record queue for that record instead of failing."""

import asyncio
from typing import Any

import pytest
from support.node.pki import crl, pki

from holdfast.core.plugin import StorageView
from holdfast.engines.pki.encoding import read_serial
from holdfast.engines.pki.revocation import ledger, revocation_endpoints

CERTIFICATES = 60


async def test_concurrent_revocations_queue_for_the_shared_record() -> None:
    node = await pki()
    issued = [await node.ask("update", "pki/issue/r", {"common_name": "a.example.com"}) for _ in range(CERTIFICATES)]
    before = len(node.consensus.proposed)
    bodies = [{"certificate": response["certificate"]} for response in issued]  # a serial_number would take a lock
    await asyncio.gather(*(node.ask("update", "pki/revoke", body) for body in bodies))
    assert len(await crl(node)) == CERTIFICATES
    assert len(node.consensus.proposed) - before < 2 * CERTIFICATES, "a write loses at most one conflict"


async def test_new_writes_do_not_overtake_a_slow_queued_write(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await pki()
    issued = [await node.ask("update", "pki/issue/r", {"common_name": "a.example.com"}) for _ in range(CERTIFICATES)]
    certificates = {response["serial_number"]: response["certificate"] for response in issued}
    slow, *others = certificates
    record_revocation, slow_evaluations = revocation_endpoints.record_revocation, []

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
            await node.ask("update", "pki/revoke", {"certificate": certificates[serial]})

    monkeypatch.setattr(revocation_endpoints, "record_revocation", record_slowly)
    await asyncio.gather(revoke(slow), revoke(*others))
    assert len(await crl(node)) == CERTIFICATES
    assert len(slow_evaluations) == 2


async def test_revocations_of_a_sharded_ca_lose_no_conflict(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ledger, "SHARDING_CHANGES_MIN", 1)
    node = await pki()
    issued = [await node.ask("update", "pki/issue/r", {"common_name": "a.example.com"}) for _ in range(CERTIFICATES)]
    first, *others = ({"serial_number": response["serial_number"]} for response in issued)
    await node.ask("update", "pki/revoke", first)
    before = len(node.consensus.proposed)
    await asyncio.gather(*(node.ask("update", "pki/revoke", body) for body in others))
    assert len(node.consensus.proposed) - before == len(others)
    assert len(await crl(node)) == CERTIFICATES

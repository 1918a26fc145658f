"""Writes to different objects that share a record queue for that record instead of failing."""

import asyncio

from support.pki_node import crl, pki

CERTIFICATES = 60


async def test_concurrent_revocations_queue_for_the_shared_record() -> None:
    node = await pki()
    issued = [await node.ask("update", "pki/issue/r", {"common_name": "a.example.com"}) for _ in range(CERTIFICATES)]
    before = len(node.consensus.proposed)
    serials = [{"serial_number": response["serial_number"]} for response in issued]
    await asyncio.gather(*(node.ask("update", "pki/revoke", serial) for serial in serials))
    assert len(await crl(node)) == CERTIFICATES
    assert len(node.consensus.proposed) - before < 2 * CERTIFICATES, "a write loses at most one conflict"


async def test_new_writes_do_not_overtake_a_queued_write() -> None:
    """Writers that send their next request immediately would otherwise win against the head of the queue."""
    node = await pki()
    issued = [await node.ask("update", "pki/issue/r", {"common_name": "a.example.com"}) for _ in range(CERTIFICATES)]
    before, writers = len(node.consensus.proposed), 6

    async def revoke_remaining() -> None:
        while issued:
            await node.ask("update", "pki/revoke", {"serial_number": issued.pop()["serial_number"]})

    await asyncio.gather(*(revoke_remaining() for _ in range(writers)))
    assert len(await crl(node)) == CERTIFICATES
    assert len(node.consensus.proposed) - before <= CERTIFICATES + 2 * writers

"""Records that are kept decrypted follow what the node applies, and are forgotten with the keys."""

import secrets

from support.local_consensus import LocalConsensus

from holdfast.core.reads.record_cache import CachedRecords
from holdfast.storage.barrier import Barrier
from holdfast.storage.keyring import Keyring
from holdfast.storage.transaction import Transaction


async def test_a_value_is_parsed_once_for_each_change_of_its_record() -> None:
    consensus = LocalConsensus()
    barrier = Barrier(Keyring.generate(secrets.token_bytes), secrets.token_bytes)
    parsed: list[bytes | None] = []

    def parse(record: bytes | None) -> bytes | None:
        parsed.append(record)
        return record

    async def put(value: bytes) -> None:
        txn = Transaction(consensus, barrier)
        txn.put("shared/a", value)
        await consensus.propose(txn.batch(), timeout_s=1)

    kept = CachedRecords(consensus, parse)
    for _ in range(3):
        assert await kept.get("shared/a", barrier) is None
    for value in (b"one", b"two"):
        await put(value)
        for _ in range(3):
            assert await kept.get("shared/a", barrier) == value
    kept.clear()
    assert await kept.get("shared/a", barrier) == b"two"
    assert parsed == [None, b"one", b"two", b"two"]

"""Every cluster can decrypt every record it holds, whatever the other clusters do with their keys. Virtual time."""

import asyncio

import pytest
from support.virtual.clusters import clusters
from support.virtual.clusters.keyed import JOIN_PATH, KeyedCluster
from support.virtual.clusters.replicating import until
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication import unsent, wire
from holdfast.cluster.replication.records import Mode
from holdfast.cluster.seal import key_policy, reencryption, retained_keyrings, retirement
from holdfast.proto.errors import Corruption, Unavailable
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Batch
from holdfast.storage.decoding import encode_after_format
from holdfast.storage.transaction import Transaction

REQUESTS_GONE_S = 20
LONGER_THAN_RETIREMENT_S = REQUESTS_GONE_S + 40


@pytest.fixture(autouse=True)
def small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorter waits, and one retained keyring in each page."""
    for module in (reencryption, retirement):
        monkeypatch.setattr(module, "REQUESTS_GONE_MS", REQUESTS_GONE_S * 1000)
    monkeypatch.setattr(retained_keyrings, "PAGE_BYTES", 1)


async def retires(cluster: KeyedCluster) -> None:
    """The cluster deletes its retained keyrings, and needs none of them afterwards."""
    await until(lambda: not cluster.retains_keyrings, f"{cluster.name} deletes its retained keyrings")
    await cluster.decrypt_everything()


async def diverge(london: KeyedCluster, paris: KeyedCluster, rome: KeyedCluster) -> None:
    """Rome writes under a term 2 that only London gave it. Promoted, Paris creates another term 2."""
    await paris.follow(london)
    await rome.follow(london, Mode.PERFORMANCE)
    await until(lambda: paris.parts["a"].state_tracker.current.siblings, "Paris knows Rome")  # type: ignore[union-attr]
    await until(lambda: rome.parts["a"].state_tracker.following.siblings, "Rome knows Paris")  # type: ignore[union-attr]
    paris.disconnect(london, rome)
    await london.rotate()
    await rome.catch_up(london)
    await rome.put("local/token", b"of Rome")
    london.disconnect(rome)
    await paris.promote()
    await until(lambda: paris.terms == (1, 2), "Paris rotates")


@virtual
async def test_secondaries_that_were_sealed_or_offline_while_terms_were_dropped_decrypt_their_records() -> None:
    async with clusters("London", "Paris", "Rome", keys=True) as (london, paris, rome):
        await paris.follow(london)
        await rome.follow(london, Mode.PERFORMANCE)
        await rome.put("local/token", b"of Rome")
        paris.seal.seal("the test")
        rome.disconnect(london)
        await london.drop_old_terms()
        await paris.catch_up(london)
        await london.restart()  # its backlog is gone, so Rome needs a copy
        rome.reconnect(london)
        await rome.catch_up(london)
        await rome.restart()
        assert await rome.get("local/token") == b"of Rome"
        paris.disconnect(london)
        await paris.unseal()
        assert paris.terms == rome.terms == (2,)
        await paris.promote()
        assert await paris.get(JOIN_PATH) == b"Paris"
        await retires(paris)
        await retires(rome)
        assert await rome.get("local/token") == b"of Rome"


@virtual
async def test_a_secondary_re_encrypts_its_own_records_after_a_rotation_and_not_those_of_its_primary() -> None:
    async with clusters("London", "Rome", "Milan", keys=True) as (london, rome, milan):
        await london.set_policy(reencrypt=False)
        await rome.follow(london, Mode.PERFORMANCE)
        await milan.follow(rome)  # which makes Rome a primary as well
        await rome.put("local/token", b"of Rome")
        await milan.catch_up(rome)
        await london.rotate()

        def term(cluster: KeyedCluster, path: str) -> int:
            record = cluster.raft.state.get(cluster.seal.barrier.physical(path))
            assert record is not None
            return int.from_bytes(record.value[1:5], "big")

        await until(lambda: term(milan, "local/token") == term(milan, JOIN_PATH) == term(rome, JOIN_PATH) == 2, "all")
        await asyncio.sleep(10)
        assert term(london, "shared/first") == term(rome, "shared/first") == 1


@virtual
async def test_a_record_decrypts_after_another_key_took_its_term_number() -> None:
    async with clusters("London", "Paris", "Rome", keys=True) as (london, paris, rome):
        await rome.set_policy(reencrypt=False)
        await diverge(london, paris, rome)
        await paris.put("shared/x", b"of Paris")
        batch_token = rome.seal.barrier.encrypt(b"purpose", b"claims")
        rome.seal.seal("the test")
        paris.reconnect(rome)
        await rome.catch_up(paris)
        await rome.unseal()
        transaction = Transaction(rome.raft, rome.seal.barrier)
        keys = [transaction.physical(path) for path in ("shared/x", "local/token", "local/none")]
        assert rome.seal.barrier.decrypt_all(keys, await rome.raft.values(keys)) == [b"of Paris", b"of Rome", None]
        with pytest.raises(Corruption):
            rome.seal.barrier.decrypt_current(b"purpose", batch_token)
        await asyncio.sleep(REQUESTS_GONE_S / 2)
        assert rome.seal.barrier.decrypt(b"purpose", batch_token), "request records may still use the key"
        await retires(rome)
        assert await rome.get("local/token") == b"of Rome"


@virtual
async def test_a_copy_brings_the_retained_keys_that_the_records_of_a_performance_secondary_need() -> None:
    async with clusters("London", "Rome", "Milan", keys=True) as (london, rome, milan):
        await rome.follow(london, Mode.PERFORMANCE)
        await milan.follow(rome)
        milan.disconnect(rome)
        for number in range(3):
            await london.rotate()
            await rome.catch_up(london)
            await rome.unseal()
            await rome.put(f"local/token-{number}", b"of Rome")
            rome.seal.seal("it re-encrypts nothing")
        await london.drop_old_terms()
        await rome.catch_up(london)
        await rome.kill("a")
        await rome.start("a")
        await until(lambda: rome.parts["a"].state_tracker.secondary, "Rome has applied its log")
        await rome.catch_up(london)
        milan.reconnect(rome)
        await milan.catch_up(rome)
        await asyncio.sleep(LONGER_THAN_RETIREMENT_S)
        await milan.decrypt_everything()
        milan.disconnect(rome)
        await milan.promote()
        await retires(milan)
        assert [await milan.get(f"local/token-{number}") for number in range(3)] == [b"of Rome"] * 3


@virtual
async def test_rolling_back_a_copy_loses_neither_the_keys_before_it_nor_those_it_brought() -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.follow(london)
        paris.disconnect(london)
        await london.drop_old_terms()
        await london.restart()

        async def fail(_caller: str, _payload: bytes) -> bytes:
            raise Unavailable("the copy does not get on")

        london.world.ends["London", "a"].handlers[wire.READ] = fail
        paris.reconnect(london)
        await until(lambda: paris.terms == (2,), "the copy brings the keyring")
        await asyncio.sleep(LONGER_THAN_RETIREMENT_S)
        await paris.put("cluster/replication/operation-token", b"under term 2")
        paris.disconnect(london)
        await paris.promote()
        await paris.decrypt_everything()
        await retires(paris)
        assert await paris.get("cluster/replication/operation-token") == b"under term 2"


@virtual
async def test_a_superseded_primary_decrypts_its_own_and_its_unsent_records() -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.follow(london)
        paris.disconnect(london)
        await london.drop_old_terms()
        await london.put("shared/unsent", b"only at London")
        await paris.promote()
        await paris.drop_old_terms()
        paris.reconnect(london)
        await london.catch_up(paris)
        assert await london.get(JOIN_PATH) == b"London"
        await asyncio.sleep(LONGER_THAN_RETIREMENT_S)
        await london.decrypt_everything()
        values = []
        for part in unsent.kept(london.raft.state):
            barrier = Barrier(london.seal.open_keyring(part.keyring), bytes)
            values += [barrier.decrypt(key, stored[8:]) for key, stored in part.records]
        assert b"only at London" in values
        assert london.retains_keyrings, "records that were set aside may need them"
        await (await london.leading()).transitions.discard_unsent()
        await retires(london)


@virtual
async def test_a_re_encryption_from_before_a_failover_does_not_drop_terms_after_the_failback() -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.set_policy(reencrypt=False)
        await paris.follow(london)
        paris.disconnect(london)
        for _ in range(4):
            await london.rotate()
        await asyncio.sleep(10)
        finished = await reencryption.load(Transaction(london.raft, london.seal.barrier))
        assert finished is not None
        assert (finished.target, bool(finished.finished_ms)) == (5, True)
        await london.set_policy(keep_terms=1)
        london.seal.seal("it sees nothing of its time as a secondary")
        await paris.promote()
        paris.reconnect(london)
        await until(lambda: paris.terms == (1, 2), "Paris rotates")
        await london.catch_up(paris)
        paris.disconnect(london)
        await london.promote()
        await london.unseal()
        await until(lambda: london.terms == (3,), "London drops the old terms")
        key = london.seal.barrier.physical("shared/first")
        assert london.seal.barrier.decrypt_current(key, london.raft.state.values([key])[0] or b"")


@virtual
async def test_secondary_reports_records_whose_key_was_lost_and_continues_receiving() -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.put(key_policy.PATH, encode_after_format(key_policy.KeyPolicy(rate=100)))
        await paris.follow(london)
        await until(lambda: paris.keys.retirement.undecryptable == 0, "a first check")
        paris.seal.seal("the test")
        await london.drop_old_terms()
        await paris.catch_up(london)
        as_released = Batch(deletes=tuple(paris.raft.state.keys(retained_keyrings.MARKER_KEY)))
        await paris.raft.propose(as_released, timeout_s=10)
        await paris.unseal()
        await until(lambda: paris.keys.retirement.undecryptable == 2, "the policy and the join record are reported")
        await london.put("shared/x", b"1")
        await paris.catch_up(london)
        assert await paris.get("shared/x") == b"1"

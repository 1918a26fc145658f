"""Revoking a secondary and rotating the root key, in clusters that replicate. Virtual time."""

import asyncio

import pytest
from support.virtual.clusters import clusters
from support.virtual.clusters.keyed import KeyedCluster
from support.virtual.clusters.replicating import until
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication.records import Mode, ReplicationState
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.proto.errors import Corruption, FailedPrecondition
from holdfast.server.replication.revocation import revoke_secondary
from holdfast.storage.keyring import Keyring


def standing(cluster: KeyedCluster) -> ReplicationState:
    found = cluster.parts["a"].state_tracker.current
    assert found is not None
    return found


async def revoke(primary: KeyedCluster, name: str) -> tuple[str, ...]:
    return await revoke_secondary(name, primary.parts["a"], primary.raft, primary.seal, primary.runtime("a"))


@virtual
async def test_after_a_root_key_rotation_only_the_remaining_secondaries_can_open_the_keyring() -> None:
    async with clusters("London", "Paris", "Rome", "Milan", "Oslo", keys=True) as (london, paris, rome, milan, oslo):
        await paris.follow(london)
        await oslo.follow(london, Mode.PERFORMANCE)
        await rome.follow(london, Mode.PERFORMANCE)
        await milan.follow(rome)
        await rome.put("local/token", b"of Rome")
        assert await revoke(london, "Oslo") == ()
        assert london.seal.barrier.keyring.oldest_token_term == london.terms[-1] == 2
        await until(lambda: standing(london).secondaries[-1].downstream, "London knows Milan")
        await london.hears_from_secondaries()
        paris.seal.seal("it needs no key for this")
        paris.disconnect(london)
        before = london.raft.state.values([KEYRING_KEY])[0] or b""
        for _ in range(2):
            await london.rotate_root_key()
        await london.rotate()
        await london.restart()
        await london.put("shared/later", b"secret")

        known_at_oslo = (oslo.seal.with_root_key(bytes), *oslo.seal.barrier.keyring.linked_keys)
        for record in (london.shared_keyring, london.raft.state.values([KEYRING_KEY])[0] or b""):
            with pytest.raises(Corruption):
                Keyring.unwrap(record, known_at_oslo[0], known=known_at_oslo)
        assert london.seal.barrier.keyring.covers(london.seal.open_keyring(before)), "as for an earlier snapshot"

        paris.reconnect(london)
        for secondary, primary in ((paris, london), (rome, london), (milan, rome)):
            await secondary.catch_up(primary)
            await secondary.restart()
            assert await secondary.get("shared/later") == b"secret"
            assert secondary.seal.barrier.keyring.oldest_token_term == 4
            await secondary.decrypt_everything()


@virtual
async def test_a_later_secondary_is_promoted_rotates_the_root_key_again_and_the_old_primary_follows() -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await london.rotate_root_key()
        await paris.follow(london)
        await london.hears_from_secondaries()
        await london.rotate_root_key()
        await paris.catch_up(london)
        await paris.promote()
        await london.catch_up(paris)
        await asyncio.sleep(5)
        await paris.rotate_root_key()
        await paris.put("shared/x", b"of Paris")
        await london.catch_up(paris)
        for cluster in (london, paris):
            await cluster.restart()
            assert await cluster.get("shared/x") == b"of Paris"
            await cluster.decrypt_everything()


@virtual
async def test_a_cluster_rejects_a_keyring_that_it_cannot_open_until_it_is_given_a_new_token() -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.follow(london)
        await london.hears_from_secondaries()
        paris.disconnect(london)
        await london.rotate_root_key()
        await london.put("cluster/own", b"of London")
        await paris.promote()
        await paris.put("shared/x", b"of Paris")
        paris.reconnect(london)
        await until(lambda: "update-primary" in london.parts["a"].receiver.progress.trouble, "London says why")
        await london.restart()
        await london.decrypt_everything()
        await revoke(paris, standing(paris).secondaries[0].id)
        await london.follow(paris)
        await london.restart()
        assert [await london.get(path) for path in ("shared/x", "cluster/own")] == [b"of Paris", b"of London"]


@virtual
async def test_the_root_key_is_not_rotated_where_that_would_lock_out_a_secondary_or_protect_nothing() -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.follow(london)
        with pytest.raises(FailedPrecondition, match="Paris has not reported its public key"):
            await london.rotate_root_key()
        with pytest.raises(FailedPrecondition, match="rotate it at the primary"):
            await paris.rotate_root_key()
        await london.hears_from_secondaries()
        await paris.promote()
        await london.catch_up(paris)
        await paris.hears_from_secondaries()
        with pytest.raises(FailedPrecondition, match="London was the first primary"):
            await paris.rotate_root_key()


@virtual
async def test_the_first_primary_cannot_store_rotated_keys_under_its_original_root_key() -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.follow(london)
        await paris.promote()
        await london.catch_up(paris)
        await revoke(paris, standing(paris).secondaries[0].id)
        await paris.rotate_root_key()
        stored = london.raft.state.values([KEYRING_KEY])
        with pytest.raises(FailedPrecondition, match="former secondaries know its root key"):
            await london.follow(paris)
        assert london.raft.state.values([KEYRING_KEY]) == stored


@virtual
async def test_the_new_key_is_not_encrypted_to_a_cluster_that_a_disconnected_secondary_revoked() -> None:
    async with clusters("London", "Rome", "Milan", keys=True) as (london, rome, milan):
        await rome.follow(london, Mode.PERFORMANCE)
        await milan.follow(rome)
        await until(lambda: standing(london).secondaries[0].downstream, "London knows Milan")
        await london.hears_from_secondaries()
        rome.disconnect(london)
        await revoke(rome, "Milan")
        await asyncio.sleep(10)
        with pytest.raises(FailedPrecondition, match="Rome has not confirmed its own secondaries"):
            await london.rotate_root_key()
        rome.reconnect(london)
        await until(lambda: not standing(london).secondaries[0].downstream, "London learns of the revocation")
        await london.rotate_root_key()
        with pytest.raises(Corruption):
            milan.seal.open_keyring(london.shared_keyring)

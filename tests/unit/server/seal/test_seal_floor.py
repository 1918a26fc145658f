"""Whole nodes in virtual time whose data falls below the floor, as an old log entry or a leader on 0.9.0 can cause."""

import asyncio

import pytest
from support.virtual.key_services import KeyServices, declare, run_declared
from support.virtual.simulated_sites import Site

from holdfast.cluster.seal.rotation import REVOCATION_DUE_KEY
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.batch import Batch, Put
from holdfast.storage.feature_level import FLOOR_LEVEL, SEAL_KEY, FeatureLevel, with_level

AUTO_UNSEAL = declare("awskms", {"key_id": "key"})


async def fall_to_level_1(site: Site, *more: Put) -> None:
    raft = site.cluster.running_node().consensus.raft
    seal = Put(SEAL_KEY, with_level(raft.state.get(SEAL_KEY).value, FeatureLevel.V0_2))
    await site.cluster.run(raft.propose(Batch(puts=(seal, *more)), timeout_s=5))


def test_no_node_has_keys_below_the_floor_and_all_unseal_after_the_rise() -> None:
    async def scenario(_services: KeyServices, *sites: Site) -> None:
        nodes = [site.cluster.running_node() for site in sites]
        await sites[0].put("kept")
        observed, unsubscribers = set(), []
        for node in nodes:

            def observe(*_change: object, node=node) -> None:
                observed.add((node.consensus.raft.state.feature_level, node.sealed))

            unsubscribers += [node.consensus.raft.subscribe(observe), node.consensus.seal.on_change(observe)]
        await fall_to_level_1(
            next(site for site, node in zip(sites, nodes, strict=True) if node.consensus.raft.leads())
        )
        await asyncio.sleep(20)
        for unsubscribe in unsubscribers:
            unsubscribe()
        assert {sealed for level, sealed in observed if level < FLOOR_LEVEL} == {True}
        assert [(node.consensus.raft.state.feature_level, node.sealed) for node in nodes] == [(FLOOR_LEVEL, False)] * 3
        assert await sites[0].get() == "kept"

    run_declared(scenario, AUTO_UNSEAL, 3)


def test_neither_a_provider_nor_the_root_key_unseals_before_the_rise() -> None:
    async def scenario(_services: KeyServices, site: Site) -> None:
        node = site.cluster.running_node()
        root_key = node.consensus.seal.with_root_key(bytes)
        await node.loops["feature level floor"].stop()
        await fall_to_level_1(site)
        await asyncio.sleep(20)
        assert node.sealed
        assert [status.health.value for status in node.keys.sealing.providers.statuses] == ["healthy"]
        with pytest.raises(FailedPrecondition, match="at feature level 1"):
            await node.consensus.seal.unseal_with_root_key(root_key)

    run_declared(scenario, AUTO_UNSEAL)


def test_the_rise_from_level_1_ends_the_batch_tokens_that_a_revoked_secondary_could_forge() -> None:
    async def scenario(_services: KeyServices, site: Site) -> None:
        seal = site.cluster.running_node().consensus.seal
        assert not seal.barrier.keyring.oldest_token_term
        await fall_to_level_1(site, Put(REVOCATION_DUE_KEY, b"\x01"))
        await asyncio.sleep(20)
        assert seal.barrier.keyring.oldest_token_term == 2

    run_declared(scenario, AUTO_UNSEAL)

"""A declared seal follows its file, on whole nodes in virtual time. The judge is a restart without the old key."""

import asyncio
from collections.abc import AsyncIterator

import msgspec
import pytest
from support.virtual.key_services import KeyServices, declare, run_declared
from support.virtual.simulated_sites import DR, PERFORMANCE, Site

from holdfast.cluster.seal.providers.baselines import BASELINES_KEY
from holdfast.cluster.seal.providers.catalogue import TYPES
from holdfast.cluster.seal.providers.contract import Parameter
from holdfast.cluster.seal.providers.declarations import compute_key_digest, differs_only_in_location
from holdfast.cluster.seal.providers.records import PROVIDERS_KEY, ProviderRecord
from holdfast.common.seal_declaration import SealDeclaration
from holdfast.core.request import Operation, Request
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.config import SealSettings
from holdfast.server.seal.provider_enrolment import REST_S, VERSION_INTERVAL_S_MIN
from holdfast.storage.batch import Batch

PROVIDER = "sys/seal-provider/kms"
OLD = declare("awskms", {"key_id": "old"})
NEW = declare("awskms", {"key_id": "new"})


async def settle(site: Site) -> list[str]:
    """Give the leader the time for a whole move, and return the differences that a node reports."""
    await asyncio.sleep(2.5 * REST_S)
    differences = (await site.cluster.request("read", "sys/seal-status")).data.get("differing_seal_providers", [])
    metrics = site.cluster.running_node().base.metrics.exposition()
    assert (b"holdfast_seal_provider_differs{" in metrics) == bool(differences)
    return differences


async def unseals_without(services: KeyServices, site: Site, *values: str) -> bool:
    services.disabled.update(values)
    await services.restart(site)
    return site.cluster.unsealed


async def remove(site: Site) -> None:
    await site.cluster.request("delete", PROVIDER, token=site.token)


async def delete_baselines(site: Site) -> None:
    """Leave the cluster without baselines, as after an upgrade from a release before 0.7.0."""
    consensus = site.cluster.running_node().consensus.instrumented
    await site.cluster.run(consensus.propose(Batch(deletes=(BASELINES_KEY,)), timeout_s=5))


def make_value(parameter: Parameter, word: str) -> str:
    word += parameter.name.replace("_", "")
    if parameter.name in ("address", "endpoint"):
        return f"https://{word}.test"
    return f"age1{word:q<58}" if parameter.name == "recipient" else word


@pytest.mark.parametrize(
    ("kind", "changed"),
    [
        pytest.param(kind, one, id=f"{kind}-{one.name}", marks=() if kind == "awskms" else pytest.mark.exhaustive)
        for kind in TYPES
        for one in TYPES[kind].parameters
    ],
)
def test_each_changed_parameter_takes_effect(kind: str, changed: Parameter) -> None:
    before = {parameter.name: make_value(parameter, "old") for parameter in TYPES[kind].parameters}

    async def scenario(services: KeyServices, site: Site) -> None:
        await services.restart(site, seal=declare(kind, before | {changed.name: make_value(changed, "new")}))
        assert await settle(site) == []
        assert await unseals_without(services, site, before[changed.name])

    run_declared(scenario, declare(kind, before))


def test_changed_type_takes_effect_once_the_node_is_unsealed() -> None:
    async def scenario(services: KeyServices, site: Site) -> None:
        await services.restart(site, seal=declare("age", {}))
        assert await settle(site) == ["kms (type, key_id)"]
        await site.cluster.unseal()
        assert await settle(site) == []
        assert await unseals_without(services, site, "old")

    run_declared(scenario, OLD)


def test_sealed_node_finds_the_old_key_at_the_files_location() -> None:
    async def scenario(services: KeyServices, site: Site) -> None:
        services.disabled.add("west")
        await services.restart(site, seal=declare("awskms", {"key_id": "new", "region": "east"}))
        assert site.cluster.unsealed

    run_declared(scenario, declare("awskms", {"key_id": "old", "region": "west"}))


def test_key_that_fails_its_test_is_reported_and_not_stored() -> None:
    async def scenario(services: KeyServices, site: Site) -> None:
        services.disabled.add("new")
        await delete_baselines(site)
        await services.restart(site, seal=NEW)
        with pytest.raises(FailedPrecondition, match="failed its test"):
            await site.write(f"{PROVIDER}/apply")
        assert await settle(site) == ["kms (key_id)"]
        assert await unseals_without(services, site)

    run_declared(scenario, OLD)


def test_move_waits_until_every_member_declares_and_verifies_the_key() -> None:
    async def scenario(services: KeyServices, first: Site, second: Site) -> None:
        await services.restart(first, seal=NEW)
        if not first.cluster.running_node().consensus.raft.leads():
            await second.write("sys/step-down")
        assert await settle(first) == ["kms (key_id)"]
        with pytest.raises(FailedPrecondition, match="declare different keys"):
            await second.write(f"{PROVIDER}/apply")

        services.disabled.add(f"new@{second.cluster}")
        await services.restart(second, seal=NEW)
        assert await settle(first) == ["kms (previous wrap)"]
        assert await unseals_without(services, second)
        assert await settle(first) == ["kms (previous wrap)"], "unsealing with the old wrap verifies nothing"

        services.disabled.clear()
        assert await settle(first) == []
        assert await unseals_without(services, second, "old")

    run_declared(scenario, OLD, 2)


def test_members_with_their_own_locations_move_to_a_new_key_once() -> None:
    async def scenario(services: KeyServices, first: Site, second: Site) -> None:
        async def read_record() -> object:
            return (await first.cluster.running_node().keys.sealing.wraps.read()).require("kms")

        for key in ("old", "new"):
            for site, region in ((first, "west"), (second, "east")):
                await services.restart(site, seal=declare("awskms", {"key_id": key, "region": region}))
            await settle(first)
            assert await settle(first) == await settle(second) == []
        record = await read_record()
        await first.write("sys/step-down")
        await settle(first)
        assert await read_record() == record
        await first.write(f"{PROVIDER}/apply")
        assert await unseals_without(services, second, "old")

    run_declared(scenario, declare("awskms", {"key_id": "old", "region": "west"}), 2)


@pytest.mark.parametrize(
    ("other", "is_same"),
    [
        ("arn:aws:kms:us-east-1:111122223333:key/mrk-12ab", True),
        ("arn:aws:kms:us-east-1:111122223333:key/mrk-34cd", False),
        ("arn:aws:kms:us-east-1:444455556666:key/mrk-12ab", False),
    ],
)
def test_replicas_of_a_multi_region_key_are_one_key(other: str, is_same: bool) -> None:
    stored = {"key_id": "arn:aws:kms:eu-west-1:111122223333:key/mrk-12ab", "region": "eu-west-1"}
    record = ProviderRecord(
        name="kms", type="awskms", priority=1, parameters=stored, wrap=b"", enrolled_ms=0, enrolled_by="n1"
    )
    first = SealDeclaration(type="awskms", parameters=stored)
    second = SealDeclaration(type="awskms", parameters={"key_id": other, "region": "us-east-1"})
    assert (compute_key_digest(first) == compute_key_digest(second)) == is_same
    assert differs_only_in_location(second, record) == is_same
    assert not differs_only_in_location(first, record)


def test_rotation_after_a_move_to_own_locations_names_the_command() -> None:
    async def scenario(services: KeyServices, first: Site, second: Site) -> None:
        for moves in (("north", "south"), ("northwest", "southwest")):
            for site, region in zip((first, second), moves, strict=True):
                await services.restart(site, seal=declare("awskms", {"key_id": "old", "region": region}))
            await settle(first)
        services.disabled.update(("north", "south"))
        (leader,) = (site for site in (first, second) if site.cluster.running_node().consensus.raft.leads())
        wraps = leader.cluster.running_node().keys.sealing.wraps
        with pytest.raises(FailedPrecondition, match="run `holdfast operator seal-provider apply kms`"):
            await leader.cluster.run(wraps.renewed(bytes(32)))
        await first.write(f"{PROVIDER}/apply")
        await settle(first)
        await leader.cluster.run(wraps.renewed(bytes(32)))

    run_declared(scenario, declare("awskms", {"key_id": "old", "region": "west"}), 2)


def test_own_location_without_the_key_stays_a_difference() -> None:
    async def scenario(services: KeyServices, first: Site, second: Site) -> None:
        services.disabled.add("east")
        await services.restart(second, seal=declare("awskms", {"key_id": "old", "region": "east"}))
        assert await settle(second) == ["kms (region)"]
        assert await settle(first) == []

    run_declared(scenario, declare("awskms", {"key_id": "old", "region": "west"}), 2)


def test_operator_moves_without_a_member_that_is_down() -> None:
    async def scenario(services: KeyServices, first: Site, second: Site, down: Site) -> None:
        down.cluster.crash()
        await services.restart(first, second, seal=NEW)
        assert await settle(first) == ["kms (key_id)"]
        for site in (first, second, first):
            await site.write(f"{PROVIDER}/apply")
        assert await settle(first) == ["kms (previous wrap)"]
        wraps = first.cluster.running_node().keys.sealing.wraps
        assert [old.parameters["key_id"] for old in (await wraps.read()).require("kms").previous] == ["new", "old"]
        with pytest.raises(FailedPrecondition, match="seal-provider finish"):
            await wraps.renewed(bytes(32))
        with pytest.raises(FailedPrecondition, match="seal-provider finish"):
            await first.write("sys/rekey/init", secret_shares=1, secret_threshold=1, rotate_root_key=True)
        await first.write("sys/rotate")

        services.disabled = {"new"}
        with pytest.raises(FailedPrecondition, match="the old wrap stays"):
            await first.write(f"{PROVIDER}/finish")
        services.disabled = set()
        await first.write(f"{PROVIDER}/finish")
        assert await unseals_without(services, down, "old")
        assert await settle(first) == []

    run_declared(scenario, OLD, 3)


def test_only_a_changed_file_overrides_a_command() -> None:
    async def scenario(services: KeyServices, site: Site) -> None:
        await remove(site)
        assert await settle(site) == ["kms (missing)"]
        await site.write(PROVIDER, type="awskms", priority=1, parameters={"key_id": "third"})
        await services.restart(site)
        assert await settle(site) == ["kms (key_id)"]
        await services.restart(site, seal=NEW)
        assert await settle(site) == []
        assert await unseals_without(services, site, "old", "third")

    run_declared(scenario, OLD)


def test_removed_provider_returns_when_it_is_declared_again() -> None:
    async def scenario(services: KeyServices, site: Site) -> None:
        await services.restart(site, seal=declare("awskms", None))
        await remove(site)
        assert await settle(site) == []
        await services.restart(site, seal=OLD)
        await site.cluster.unseal()
        assert await settle(site) == []
        assert await unseals_without(services, site)

    run_declared(scenario, OLD)


def test_difference_from_before_the_upgrade_waits_for_confirmation() -> None:
    async def scenario(services: KeyServices, site: Site) -> None:
        await delete_baselines(site)
        await services.restart(site, seal=NEW)
        assert await settle(site) == ["kms (key_id)"]
        await site.write(f"{PROVIDER}/apply")
        assert await settle(site) == []
        assert await unseals_without(services, site, "old")

    run_declared(scenario, OLD)


def test_new_key_version_is_adopted() -> None:
    async def scenario(services: KeyServices, site: Site) -> None:
        services.versions.append(2)
        await asyncio.sleep(VERSION_INTERVAL_S_MIN)
        assert await settle(site) == []
        services.versions.remove(1)
        assert await unseals_without(services, site)

    run_declared(scenario, OLD)


def test_service_that_reports_no_versions_causes_no_new_wrap() -> None:
    async def scenario(services: KeyServices, site: Site) -> None:
        before = await site.cluster.running_node().consensus.instrumented.get(PROVIDERS_KEY)
        services.reports_versions = False
        await services.restart(site)
        assert await settle(site) == []
        assert await site.cluster.running_node().consensus.instrumented.get(PROVIDERS_KEY) == before

    run_declared(scenario, OLD)


def test_changed_order_is_reported_until_it_is_applied() -> None:
    def in_order(*names: str) -> SealSettings:
        providers = dict.fromkeys(names, OLD.providers["kms"])
        return msgspec.structs.replace(
            OLD, providers=providers, provider_keys={name: {"key_id": name} for name in names}
        )

    async def scenario(services: KeyServices, site: Site) -> None:
        await services.restart(site, seal=in_order("b", "c"))
        assert await settle(site) == []
        await services.restart(site, seal=in_order("c", "b", "a"))
        assert await settle(site) == ["a (priority)", "c (priority)"]
        for name in ("a", "c"):
            await site.write(f"sys/seal-provider/{name}/apply")
        assert await settle(site) == []
        listing = await site.cluster.request("read", "sys/seal-provider", token=site.token)
        assert [provider["name"] for provider in listing.data["providers"]] == ["c", "b", "a"]

    run_declared(scenario, in_order("a", "b", "c"))


@pytest.mark.parametrize("base", [DR, PERFORMANCE])
def test_secondary_follows_its_own_file(base: str) -> None:
    async def scenario(services: KeyServices, primary: Site, secondary: Site) -> None:
        await secondary.follow(primary, base)
        await services.restart(secondary, seal=NEW)
        if base == DR:
            await secondary.write(f"{PROVIDER}/apply")
            await secondary.write(f"{PROVIDER}/finish")
        assert await settle(secondary) == []
        assert await unseals_without(services, secondary, f"old@{secondary.cluster}")
        assert await unseals_without(services, primary, f"new@{primary.cluster}")

    run_declared(scenario, OLD, 2, members=False)


@pytest.mark.parametrize("moved", ["key", "version"])
def test_restore_of_an_earlier_backup_does_not_need_the_old_key(moved: str) -> None:
    async def scenario(services: KeyServices, site: Site) -> None:
        request = Request(operation=Operation.READ, path="", token=site.token)

        async def save() -> list[bytes]:
            return [part.data async for part in site.cluster.running_node().snapshots.save(request)]

        async def upload() -> AsyncIterator[bytes]:
            for part in parts:
                yield part

        parts = await site.cluster.run(save())
        services.versions.append(2)
        await services.restart(site, seal=NEW if moved == "key" else OLD)
        assert await settle(site) == []
        services.versions.remove(1)
        await site.cluster.run(site.cluster.running_node().snapshots.restore(request, upload(), force=False))
        assert await unseals_without(services, site)
        assert await settle(site) == []

    run_declared(scenario, OLD)

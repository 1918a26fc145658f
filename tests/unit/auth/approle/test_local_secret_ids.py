"""Secret IDs of a role with `local_secret_ids`, in replicating clusters on virtual time."""

import asyncio

import pytest
from support.virtual.simulated_sites import DR, PERFORMANCE, Site, run_sites

from holdfast.core.plugin.walking import walk
from holdfast.proto.errors import Unauthenticated
from holdfast.storage.transaction import Transaction

ROLE = "auth/approle/role/web"


async def create_role(site: Site, **parameters) -> None:
    await site.write("sys/auth/approle", type="approle")
    await site.write(ROLE, role_id="web", token_policies="admin", **parameters)


async def generate(site: Site, **parameters) -> str:
    return (await site.write(f"{ROLE}/secret-id", **parameters))["secret_id"]


async def accepts(site: Site, secret_id: str) -> bool:
    try:
        await site.cluster.request("update", "auth/approle/login", {"role_id": "web", "secret_id": secret_id})
    except Unauthenticated:
        return False
    return True


async def local_records(site: Site) -> list[str]:
    node = site.cluster.running_node()
    return list(
        await walk(Transaction(node.consensus.instrumented, node.consensus.seal.barrier), "local/mount", limit=100)
    )


async def until_no_local_records(site: Site) -> None:
    async with asyncio.timeout(600):
        while await local_records(site):  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(1)


@pytest.mark.parametrize("is_local", [True, False])
def test_a_local_secret_id_is_valid_only_in_its_cluster_and_after_a_failover(is_local: bool) -> None:
    async def test(london: Site, paris: Site, berlin: Site) -> None:
        await create_role(london, local_secret_ids=is_local)
        of_london = await generate(london)
        await paris.follow(london, PERFORMANCE)
        await berlin.follow(london, DR)
        of_paris = await generate(paris)
        assert [await accepts(london, of_london), await accepts(london, of_paris)] == [True, not is_local]
        assert [await accepts(paris, of_paris), await accepts(paris, of_london)] == [True, not is_local]
        london.cluster.crash()
        await berlin.recover(f"{DR}/secondary/promote")
        assert await accepts(berlin, of_london)

    run_sites(test, 3)


def test_a_secondary_destroys_local_secret_ids_and_counts_their_uses_without_its_primary() -> None:
    async def test(london: Site, paris: Site) -> None:
        await create_role(london, local_secret_ids=True)
        await paris.follow(london, PERFORMANCE)
        destroyed = await generate(paris)
        listed = await paris.cluster.request("list", f"{ROLE}/secret-id", token=paris.token)
        (accessor,) = listed.data["keys"]
        await paris.write(f"{ROLE}/secret-id-accessor/destroy", secret_id_accessor=accessor)
        assert not await accepts(paris, destroyed)
        limited = await generate(paris, num_uses=3)
        assert await accepts(paris, limited)  # the first login stores the role's entity at the primary
        london.cluster.crash()
        assert [await accepts(paris, limited) for _ in range(3)] == [True, True, False]

    run_sites(test)


@pytest.mark.parametrize("deleted", [ROLE, "sys/auth/approle", None])
def test_each_cluster_deletes_local_secret_ids_that_expired_or_lost_their_role(deleted, monkeypatch) -> None:
    monkeypatch.setattr("holdfast.auth.approle.engine.ApproleMethod.period_s", 20.0)
    monkeypatch.setattr("holdfast.auth.approle.tidy.PAGE", 2)

    async def test(london: Site, paris: Site) -> None:
        await create_role(london, local_secret_ids=True, secret_id_ttl=0 if deleted else 10)
        await paris.follow(london, PERFORMANCE)
        for site in (london, paris):
            for _ in range(3):
                await generate(site)
            assert len(await local_records(site)) >= 6
        if deleted:
            await london.cluster.request("delete", deleted, token=london.token)
        for site in (london, paris):
            await until_no_local_records(site)

    run_sites(test)

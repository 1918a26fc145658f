"""What a fenced primary still does, and what it tells clients and load balancers."""

import asyncio
from collections.abc import Sequence
from typing import Any

import pytest
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.simulated_sites import DR, Receiver, Site, create_members, run_sites

from holdfast.client.retry import Effect, Verdict, verdict
from holdfast.client.transport.grpc_errors import Failure
from holdfast.core.pipeline.fenced_revocation import TOKEN_REVOCATIONS
from holdfast.gateways.vault.health import health_response
from holdfast.proto.errors import NotFound, Unauthenticated, Unavailable

Auth = dict[str, Any]


async def create_token(site: Site) -> Auth:
    return (await site.cluster.request("update", "auth/token/create", {}, token=site.token)).auth


async def revoke(site: Site, route: str, auth: Auth, **options: Any) -> str:
    """Revoke a token, and return the warnings."""
    token = auth["client_token"]
    data = {"revoke-self": {}, "revoke-accessor": {"accessor": auth["accessor"]}}.get(route, {"token": token})
    caller = site.token if data else token
    response = await site.cluster.request("update", f"auth/token/{route}", data, token=caller, **options)
    return " ".join(response.warnings)


async def accepts(site: Site, auth: Auth) -> bool:
    try:
        await site.cluster.request("read", "auth/token/lookup-self", token=auth["client_token"])
    except Unauthenticated:
        return False
    return True


async def fence(primary: Site, secondary: Site) -> None:
    await primary.write(f"{DR}/primary/config", stop_writes_after="10s")
    await asyncio.sleep(5)
    primary.disconnect(secondary)
    await primary.until(lambda status: status["fenced"])


async def health(site: Site) -> dict[str, Any]:
    return (await site.cluster.request("read", "sys/health")).data


@pytest.mark.parametrize("is_replaced", [False, True])
def test_fenced_primary_revokes_tokens_and_the_other_site_gets_them_later(is_replaced: bool) -> None:
    async def scenario(london: Site, paris: Site) -> None:
        await paris.follow(london)
        assert await revoke(london, "revoke", await create_token(london)) == ""
        tokens = {route: await create_token(london) for _, route in sorted(TOKEN_REVOCATIONS)}
        await fence(london, paris)
        if is_replaced:
            await paris.recover(f"{DR}/secondary/promote")
        for route, auth in tokens.items():
            assert "the other site does not have this revocation yet" in await revoke(london, route, auth)
            assert not await accepts(london, auth)
        with pytest.raises(Unavailable, match="stop-writes-after"):
            await create_token(london)

        london.cluster.network.cut.clear()
        if is_replaced:
            await london.until(lambda status: status.get("whole") and status["has_unsent"])
            assert await accepts(paris, tokens["revoke"])
            await london.write(f"{DR}/unsent")
        else:
            await london.until(lambda status: not status["fenced"])
            await asyncio.sleep(15)
            await paris.recover(f"{DR}/secondary/promote")
        assert [route for route, auth in tokens.items() if await accepts(paris, auth)] == []

    run_sites(scenario)


def test_every_node_of_a_fenced_primary_rejects_a_write_at_once() -> None:
    async def create(nodes: Sequence[Cluster], receivers: dict[str, Receiver]) -> list[Site]:
        return [*await create_members(nodes[1:], receivers), Site(nodes[0], await nodes[0].initialize(), receivers)]

    async def scenario(leader: Site, follower: Site, secondary: Site) -> None:
        await secondary.follow(leader)
        follower.disconnect(secondary)
        await fence(leader, secondary)
        clock = asyncio.get_running_loop().time
        for site in (leader, follower):
            began = clock()
            with pytest.raises(Unavailable, match="stop-writes-after") as rejection:
                await create_token(site)
            assert clock() - began < 0.5
            assert verdict(Failure(rejection.value, may_have_applied=False), Effect.WRITE) is Verdict.OTHER_NODE

    run_sites(scenario, 3, create=create)


def test_revocation_of_the_other_sites_token_never_succeeds_silently() -> None:
    async def scenario(london: Site, paris: Site) -> None:
        await paris.follow(london)
        await fence(london, paris)
        await paris.recover(f"{DR}/secondary/promote")
        auth = (await paris.cluster.request("update", "auth/token/create", {}, token=london.token)).auth
        for route in ("revoke", "revoke-accessor"):
            warnings = await revoke(london, route, auth, vault_api=True)
            assert warnings.startswith("nothing was revoked")
            assert "revoke the token there too" in warnings
            assert await revoke(london, route, auth) == warnings
        with pytest.raises(NotFound):
            await revoke(london, "revoke-orphan", auth, vault_api=True)
        await revoke(paris, "revoke", auth)
        assert "there too" not in await revoke(paris, "revoke", auth, vault_api=True)

    run_sites(scenario)


def test_health_reports_the_fence_on_request_and_the_epochs() -> None:
    async def scenario(london: Site, paris: Site) -> None:
        query = {"fencedcode": "503", "standbyok": "true"}
        await paris.follow(london)
        await asyncio.sleep(10)
        before = await health(london)
        assert not before["primary"]["may_be_replaced"]
        assert health_response(before, query).status == 200
        assert "primary" not in await health(paris)

        await fence(london, paris)
        await paris.recover(f"{DR}/secondary/promote")
        await asyncio.sleep(10)
        old = await health(london)
        new = await health(paris)
        assert health_response(old, {}).status == 200
        assert [health_response(each, query).status for each in (old, old | {"state": "standby"}, new)] == [
            503,
            503,
            200,
        ]
        assert (old["primary"]["may_be_replaced"], new["primary"]["may_be_replaced"]) == (True, False)
        assert new["primary"]["epochs"][:-1] == old["primary"]["epochs"]

    run_sites(scenario)


def test_mount_and_token_of_a_primary_that_was_cut_off_need_force() -> None:
    async def scenario(london: Site, paris: Site) -> None:
        await paris.follow(london)
        await asyncio.sleep(10)
        london.disconnect(paris)
        await asyncio.sleep(10)
        auth = (await london.cluster.request("update", "auth/token/create", {}, token=london.token)).auth
        await london.write("sys/mounts/late", type="kv")
        await asyncio.sleep(1)
        assert (await paris.status())["lag_ms"] >= 10_000
        await paris.recover(f"{DR}/secondary/promote")
        london.cluster.network.cut.clear()
        await london.until(lambda status: status["mode"] == "secondary" and status["whole"])
        skipped = (await london.write(f"{DR}/unsent"))["skipped"]
        assert [(row["kind"], row["status"]) for row in skipped] == [("mount", "conflict"), ("token", "conflict")]
        await london.write(f"{DR}/unsent", ids=[row["id"] for row in skipped], force=True)
        await paris.cluster.request("read", "sys/mounts/late", token=paris.token)
        await paris.cluster.request("read", "auth/token/lookup-self", token=auth["client_token"])

    run_sites(scenario)

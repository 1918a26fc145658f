"""Unsent changes that nodes of release 0.7.0 retained, on virtual time."""

import asyncio
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from unittest import mock

import pytest
from support.virtual.credentials_sim.releases import current, install, released
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import replacements
from support.virtual.restored_sites import read
from support.virtual.simulated_sites import DR, Receiver, Site, run_sites

from holdfast.proto.errors import Unauthenticated
from holdfast.server.replication import activation

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]  # CI has `test_released_level_7.py`

earlier = partial(released, release="0.7.0")


def test_changes_that_0_7_0_retained_are_applied_after_an_upgrade() -> None:
    async def create(nodes: Sequence[Cluster], receivers: dict[str, Receiver]) -> list[Site]:
        for owner, name, value in replacements(asyncio.get_running_loop(), earlier):
            stack.enter_context(mock.patch.object(owner, name, value))
        stack.enter_context(mock.patch.object(earlier(activation), "activate", activation.activate))
        for node in nodes:
            install(node, earlier)
        return [Site(node, await node.initialize(), receivers) for node in nodes]

    async def test(london: Site, paris: Site) -> None:
        await london.put("common")
        stolen = (await london.cluster.request("update", "auth/token/create", {}, token=london.token)).auth
        await paris.follow(london)
        london.disconnect(paris)
        await asyncio.sleep(10)
        await london.put("london")
        await london.write("auth/token/revoke", token=stolen["client_token"])
        await london.write("identity/entity/name/ann", policies=["reader"])
        await london.write("sys/policies/acl/reader", policy="# new")
        await paris.recover(f"{DR}/secondary/promote", force=True)
        london.cluster.network.cut.clear()
        await london.until(lambda status: status["mode"] == "secondary" and status["whole"])
        for site in (paris, london):
            site.cluster.crash()
            await site.cluster.wait_until_stopped()
            install(site.cluster, current)
            await site.cluster.start()
            await asyncio.sleep(10)
            await site.cluster.unseal()
        await london.until(lambda status: status["whole"])
        await asyncio.sleep(10)

        skipped = (await london.write(f"{DR}/unsent"))["skipped"]
        assert ("sys/policies/acl/reader", "conflict") in [(one["path"], one["status"]) for one in skipped]
        assert await paris.get() == "london"
        with pytest.raises(Unauthenticated):
            await paris.cluster.request("read", "auth/token/lookup-self", token=stolen["client_token"])
        for path in ("sys/policies", "identity"):
            await london.write(f"{DR}/unsent", path=path, force=True)
        assert (await read(paris, "sys/policies/acl/reader"))["policy"] == "# new"
        assert (await read(paris, "identity/entity/name/ann"))["policies"] == ["reader"]
        assert not (await read(london, f"{DR}/unsent"))["changes"]

    with ExitStack() as stack:
        run_sites(test, create=create)

"""A planned transfer of the leadership, on whole nodes in this process."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from support.virtual.founding import new_site
from support.virtual.virtual_time import virtual

from holdfast.core.plugin_host.plugin_host import TRANSFER_DRAIN_S, PluginHost


@pytest.mark.parametrize("cause", ["step-down", "shutdown"])
@virtual
async def test_leader_drains_its_plugins_before_it_transfers_the_leadership(tmp_path, monkeypatch, cause):
    is_leader_while_drained = []

    async def is_leader(number):
        return (await site.call("sys/leader", at=number))["is_self"]

    @asynccontextmanager
    async def drain_slowly(_host):
        await asyncio.sleep(TRANSFER_DRAIN_S)
        is_leader_while_drained.append(await is_leader(leader))
        yield
        is_leader_while_drained.append(await is_leader(leader))

    monkeypatch.setattr(PluginHost, "drained", drain_slowly)
    async with new_site(tmp_path, 3) as site:
        await site.start(0, 1, 2)
        await site.write_at_first_ready()
        await site.wait_all_vote()
        (leader,) = [number for number in site.running if await is_leader(number)]

        if cause == "step-down":
            await site.call("sys/step-down", "update", at=leader)
        else:
            await site.running[leader].hand_over()

        assert is_leader_while_drained == [True, False]

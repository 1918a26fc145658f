"""The mode of a cluster that a node initializes, and of one that already exists."""

from collections.abc import Sequence
from typing import Any

import pytest
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.simulated_sites import DR, Receiver, Site, run_sites

UNSET: dict[str, Any] = {"vault_mode": None, "strict_rules": None}
"""As in a file without these settings."""

BOTH = {"enabled": True, "strict_rules": True}
NEITHER = {"enabled": False}


async def read_mode(site: Site) -> Any:
    return (await site.cluster.request("read", "sys/config/vault-mode", token=site.token)).data


def with_settings(*settings: dict[str, Any]) -> Any:
    async def create(nodes: Sequence[Cluster], receivers: dict[str, Receiver]) -> list[Site]:
        for node, own in zip(nodes, settings, strict=True):
            node.settings = {**node.settings, **UNSET, **own}
        return [Site(node, await node.initialize(), receivers) for node in nodes]

    return create


@pytest.mark.parametrize(
    ("settings", "mode"), [({}, BOTH), ({"strict_rules": False}, {"enabled": True}), ({"vault_mode": False}, NEITHER)]
)
def test_new_cluster_has_both_settings_by_default(settings: dict[str, Any], mode: dict[str, bool]) -> None:
    async def scenario(site: Site) -> None:
        assert await read_mode(site) == mode

    run_sites(scenario, 1, create=with_settings(settings))


def test_new_secondary_follows_a_primary_without_the_record() -> None:
    async def scenario(primary: Site, secondary: Site) -> None:
        assert await read_mode(secondary) == BOTH
        await secondary.follow(primary)
        await secondary.recover(f"{DR}/secondary/promote")
        assert await read_mode(secondary) == NEITHER

    run_sites(scenario, 2, create=with_settings({"vault_mode": False}, {}))

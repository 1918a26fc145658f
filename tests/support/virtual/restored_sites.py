"""Saves, restores and repairs the clusters of `simulated_sites`."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any

from support.virtual.replication_sim.cluster import Cluster
from support.virtual.simulated_sites import Receiver, Site, run_sites

from holdfast.core.request import Operation, Request
from holdfast.engines.database.drivers import Connections
from holdfast.engines.kv import KvEngine

REPAIR = "sys/restore-repair"


def run_with_plugins(test: Callable[..., Awaitable[None]], *plugins: Callable[[], object], count: int = 1) -> None:
    run_with_only(test, (lambda: KvEngine(Connections()), *plugins), count=count)


def run_with_only(
    test: Callable[..., Awaitable[None]], plugins: Sequence[Callable[[], object]], count: int = 1
) -> None:
    async def create(nodes: Sequence[Cluster], receivers: dict[str, Receiver]) -> list[Site]:
        for node in nodes:
            node.engines = plugins
            node.probes_readiness = False
        return [Site(node, await node.initialize(), receivers) for node in nodes]

    run_sites(test, count, create=create)


async def read(site: Site, path: str, **data: Any) -> dict[str, Any]:
    return (await site.cluster.request("read", path, data, token=site.token)).data


async def read_pages(site: Site, path: str, *fields: str, **data: Any) -> list[dict[str, Any]]:
    """Return the entries of these fields from all pages of a list."""
    rows: list[dict[str, Any]] = []
    after = ""
    while True:
        page = await read(site, path, after=after, **data)
        rows += [row for name in fields for row in page[name]]
        if not (after := page["next"]):
            return rows


async def reported(site: Site) -> list[str]:
    """Return the paths that need attention because of a restore."""
    return sorted(item["path"] for item in (await read(site, "sys/attention"))["items"] if item["reason"] == "restored")


async def repair(site: Site, *, dismiss: bool = False) -> Sequence[str]:
    """Repair all findings, and return the warnings."""
    data = {"ids": [finding["id"] for finding in (await read(site, REPAIR))["findings"]]}
    path = f"{REPAIR}/{'dismiss' if dismiss else 'apply'}"
    return (await site.cluster.request("update", path, data, token=site.token, timeout_s=30)).warnings


async def rotate_data_key(site: Site) -> None:
    """Rotate the data key, and wait until every record has been rewritten."""
    await site.write("sys/rotate")
    async with asyncio.timeout(600):
        while True:
            status = await read(site, "sys/key-status")
            progress = status["reencryption"]
            if progress and progress["finished"] and progress["target_term"] == status["term"]:
                return
            await asyncio.sleep(1)


async def save(site: Site) -> bytes:
    async def read() -> bytes:
        request = Request(operation=Operation.READ, path="", token=site.token)
        return b"".join([part.data async for part in site.cluster.running_node().snapshots.save(request)])

    return await site.cluster.run(read())


async def restore(site: Site, file: bytes, **options: bool) -> dict[str, Any]:
    async def upload() -> AsyncIterator[bytes]:
        yield file

    request, streams = (
        Request(operation=Operation.UPDATE, path="", token=site.token),
        site.cluster.running_node().snapshots,
    )
    restored = (await site.cluster.run(streams.restore(request, upload(), force=True, **options))).data
    await asyncio.sleep(5)
    if restored["keys_replaced"]:
        await site.cluster.unseal()
    return restored

"""The repair recovers a KV password that was rotated after the snapshot. A database's logins judge the result."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any
from unittest import mock

import pytest
from support.node.engines import ROTATOR_URL
from support.virtual.restored_sites import REPAIR, read, repair, restore, run_with_plugins, save
from support.virtual.simulated_sites import Site

from holdfast.core.plugin.side_effects import Deadline, LoginRejected
from holdfast.core.recovery.restore.comparison import Comparison
from holdfast.engines.database.drivers import Connections
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import FailedPrecondition, Unavailable

LOGIN = {"username": "shop", "password": "first", "host": "db"}


class Server:
    """A database with one user."""

    def __init__(self) -> None:
        self.password = "first"
        self.failed_logins = 0
        self.is_down = False
        self.stops_after_change = False

    async def run_as(
        self, _plugin: str, _url: str, user: tuple[str, Sequence[str]], texts: Sequence[str], _until: Deadline
    ) -> None:
        if self.is_down:
            raise Unavailable("the server is down")
        if self.password not in user[1]:
            self.failed_logins += 1
            raise LoginRejected(FailedPrecondition("wrong password"))
        for text in texts:
            self.password = text.split("'")[1]
            self.is_down = self.stops_after_change


def run(test: Callable[[Site, Server], Awaitable[None]]) -> None:
    server = Server()
    with mock.patch.object(Connections, "run_as", server.run_as):
        run_with_plugins(lambda site: test(site, server), TransitEngine)


async def create(site: Site, mount: str = "secret") -> None:
    await site.write(f"{mount}/data/db", data=LOGIN)
    await site.write(f"{mount}/rotation/db", rotator="pg", after_days=30, immediately=False)


async def add_rotator(site: Site, mount: str = "secret") -> None:
    await site.write(f"{mount}/rotators/pg", type="postgresql", connection_url=ROTATOR_URL, hosts="db")


async def prepare(site: Site) -> bytes:
    await add_rotator(site)
    await create(site)
    return await save(site)


async def rotate(site: Site, mount: str = "secret") -> None:
    await site.write(f"{mount}/rotation/db")
    await asyncio.sleep(100)


async def served(site: Site, mount: str = "secret") -> str:
    return (await read(site, f"{mount}/data/db"))["data"]["password"]


async def findings(site: Site) -> list[dict[str, Any]]:
    return (await read(site, REPAIR))["findings"]


@pytest.mark.parametrize("case", ["rotated", "unfinished", "created", "configured", "restored twice"])
def test_later_password_is_served_again_and_can_be_rotated(case: str) -> None:
    async def test(site: Site, server: Server) -> None:
        await add_rotator(site)
        if case == "configured":
            await site.write("secret/data/db", data=LOGIN)
        elif case != "created":
            await create(site)
        snapshot = await save(site)
        if case in ("created", "configured"):
            await create(site)
        server.stops_after_change = case == "unfinished"
        await rotate(site)
        rotated = server.password
        await restore(site, snapshot)
        if case == "restored twice":
            await restore(site, snapshot, skip_safety_copy=True)
        server.is_down = server.stops_after_change = False
        assert rotated not in str(await read(site, REPAIR))
        assert not await repair(site)
        assert await served(site) == server.password == rotated != "first"
        assert await findings(site) == []
        await rotate(site)
        assert await served(site) == server.password != rotated

    run(test)


def test_encrypted_password_in_a_namespace_waits_for_its_key_version() -> None:
    async def test(site: Site, server: Server) -> None:
        await site.write("sys/namespaces/team")
        await site.write("team/sys/mounts/kv", type="kv", options={"version": "2"})
        await site.write("team/sys/mounts/transit", type="transit")
        await site.write("team/transit/keys/k")
        await site.write("team/kv/metadata/db", key="transit/k")
        await add_rotator(site, "team/kv")
        await create(site, "team/kv")
        snapshot = await save(site)
        await site.write("team/transit/keys/k/rotate")
        await rotate(site, "team/kv")
        await restore(site, snapshot)
        assert "-adopt-keys" in str(await repair(site))
        assert await served(site, "team/kv") == "first"
        ids = [difference["id"] for difference in (await read(site, REPAIR))["differences"]]
        await site.write(f"{REPAIR}/apply", ids=ids, adopt_keys=True)
        assert not await repair(site)
        assert await served(site, "team/kv") == server.password != "first"

    run(test)


def test_rejected_password_is_neither_served_nor_tested_again() -> None:
    async def test(site: Site, server: Server) -> None:
        snapshot = await prepare(site)
        await rotate(site)
        await restore(site, snapshot)
        server.is_down = True
        assert "down" in str(await repair(site))
        server.is_down = False
        server.password = "reset"
        for failed_logins in (2, 3):
            assert "rejects" in str(await repair(site))
            assert server.failed_logins == failed_logins
        assert await served(site) == "first"
        await site.write("secret/data/db", data=LOGIN | {"password": "reset"})
        assert not await repair(site)

    run(test)


def test_retired_password_that_a_restored_server_accepts_is_rotated() -> None:
    async def test(site: Site, server: Server) -> None:
        snapshot = await prepare(site)
        await rotate(site)
        rotated = server.password
        server.password = "first"
        await restore(site, snapshot)
        assert not await repair(site)
        await asyncio.sleep(100)
        assert await served(site) == server.password not in ("first", rotated)

    run(test)


def test_value_that_was_written_after_the_restore_stays() -> None:
    async def test(site: Site, server: Server) -> None:
        snapshot = await prepare(site)
        await rotate(site)
        await restore(site, snapshot)
        written = LOGIN | {"password": server.password, "note": "later"}
        await site.write("secret/data/db", data=written)
        assert not await repair(site)
        assert (await read(site, "secret/data/db"))["data"] == written

    run(test)


def test_deleted_version_is_not_served_again() -> None:
    async def test(site: Site, server: Server) -> None:
        snapshot = await prepare(site)
        await rotate(site)
        await site.write("secret/delete/db", versions=[2])
        await restore(site, snapshot)
        assert "rejects" in str(await repair(site))
        assert await served(site) == "first"

    run(test)


def test_finding_without_a_value_names_the_safety_copy() -> None:
    """Release 0.8.0 stored only the rotation."""

    async def test(site: Site, server: Server) -> None:
        snapshot = await prepare(site)
        await rotate(site)
        with mock.patch.object(Comparison, "_with_separate_password", mock.AsyncMock(side_effect=lambda one: one)):
            await restore(site, snapshot)
        assert [finding["action"] for finding in await findings(site)] == ["manual"]
        assert "kv restore" in str(await repair(site))

    run(test)

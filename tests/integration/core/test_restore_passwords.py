"""A restore and its repair set only fresh passwords. Real servers judge nodes that run in virtual time."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from typing import Any

import pytest
from support.virtual.credentials_sim.environment import Link, real_drivers
from support.virtual.credentials_sim.releases import current
from support.virtual.credentials_sim.servers import INITIAL_PASSWORD, Server, running_servers
from support.virtual.restored_sites import read, repair, reported, restore, run_with_plugins, save
from support.virtual.simulated_sites import DR, PERFORMANCE, Site

from holdfast.auth.ldap import LdapMethod
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.ldap import LdapEngine
from holdfast.proto.errors import FailedPrecondition, HoldfastError

pytestmark = pytest.mark.slow

SETTLE_S = 100
"""Enough virtual time for an unfinished rotation to be repeated."""

NUMBERS = count()

in_both_clusters = pytest.mark.parametrize("clusters", [1, 2], ids=["same cluster", "new cluster"])
with_every_server = pytest.mark.parametrize("mount", ["PostgreSQL", "Valkey", "LDAP"], indirect=True)


@dataclass
class Mount:
    """The mount `m`, with a connection and the static role `app`."""

    server: Server
    link: Link
    admin: str
    user: str

    def run(self, test: Callable[[Site, Site], Awaitable[None]], clusters: int = 1) -> None:
        """Call `test` with the first cluster and the last."""

        async def prepare(*sites: Site) -> None:
            await sites[0].write("sys/mounts/m", type=self.server.engine)
            await sites[0].write(f"m/{self.server.connection_path}", **self.server.connection(self.admin, ""))
            await self.write_role(sites[0])
            await test(sites[0], sites[-1])

        run_with_plugins(prepare, DatabaseEngine, LdapEngine, LdapMethod, count=clusters)

    @property
    def role(self) -> str:
        return f"m/{self.server.static_role_path}"

    async def write_role(self, site: Site, **fields: Any) -> None:
        await site.write(self.role, **self.server.static_role(self.user) | {"rotation_period": "720h"} | fields)

    async def served(self, site: Site) -> str:
        return (await read(site, f"m/{self.server.static_credentials_path}"))["password"]

    async def rotate(self, site: Site) -> str:
        await site.write("m/rotate-role/app")
        return await self.served(site)

    async def interrupt(self, site: Site, path: str) -> None:
        """Request a rotation that takes effect, but stays pending."""
        self.link.loses_response = True
        with pytest.raises(HoldfastError, match="lost"):
            await site.write(path)

    def accepts(self, password: str) -> bool:
        return self.server.logs_in(self.user, password)


@pytest.fixture(scope="module")
def servers() -> Iterator[dict[str, Server]]:
    with running_servers("UTF8") as running:
        yield {server.name: server for server in running}


@pytest.fixture
def mount(request: pytest.FixtureRequest, servers: dict[str, Server]) -> Iterator[Mount]:
    number = next(NUMBERS)
    mount = Mount(servers[getattr(request, "param", "PostgreSQL")], Link(), f"admin{number}", f"app{number}")
    mount.server.add_user(mount.admin)
    mount.server.add_user(mount.user)
    with real_drivers(mount.link, current):
        yield mount


async def restore_into(target: Site, source: Site, snapshot: bytes, **options: bool) -> None:
    if target is not source:
        source.cluster.crash()
    target.cluster.shares = source.cluster.shares
    await restore(target, snapshot, **options)
    target.token = source.token
    await asyncio.sleep(SETTLE_S)


@in_both_clusters
def test_restored_password_is_not_reapplied(mount: Mount, clusters: int) -> None:
    async def test(site: Site, target: Site) -> None:
        await restore(site, await save(site))  # an earlier restore must not vouch for the snapshot
        first = await mount.served(site)
        await mount.write_role(site, rotation_period=20)
        async with asyncio.timeout(SETTLE_S):
            while await mount.served(site) == first:  # noqa: ASYNC110
                await asyncio.sleep(1)
        await mount.write_role(site)
        snapshot = await save(site)
        latest = await mount.rotate(site)
        await restore_into(target, site, snapshot)
        assert mount.accepts(latest)

    mount.run(test, clusters)


@in_both_clusters
@pytest.mark.parametrize("mount", ["PostgreSQL", "LDAP"], indirect=True)
def test_restored_pending_password_is_replaced(mount: Mount, clusters: int) -> None:
    async def test(site: Site, target: Site) -> None:
        await mount.interrupt(site, "m/rotate-role/app")
        snapshot = await save(site)
        await asyncio.sleep(SETTLE_S)
        retired = await mount.served(site)
        await mount.rotate(site)
        await restore_into(target, site, snapshot)
        assert not mount.accepts(retired)
        assert mount.accepts(await mount.served(target))

    mount.run(test, clusters)


def test_requested_rotation_does_not_reuse_a_restored_password(mount: Mount) -> None:
    async def test(site: Site, _target: Site) -> None:
        await mount.interrupt(site, "m/rotate-role/app")
        await restore(site, await save(site))
        assert mount.accepts(await mount.rotate(site))

    mount.run(test)


@pytest.mark.parametrize("is_in_effect", [True, False])
@pytest.mark.parametrize("mount", ["PostgreSQL", "LDAP"], indirect=True)
def test_restored_pending_root_password_is_only_tested(mount: Mount, is_in_effect: bool) -> None:
    async def test(site: Site, target: Site) -> None:
        await mount.interrupt(site, f"m/{mount.server.rotate_root_path}")
        if not is_in_effect:
            mount.server.set_password(mount.admin, INITIAL_PASSWORD)
        await restore_into(target, site, await save(site))
        assert mount.server.logs_in(mount.admin, INITIAL_PASSWORD) != is_in_effect
        await target.write(f"m/{mount.server.rotate_root_path}")
        assert mount.accepts(await mount.rotate(target))

    mount.run(test, 2)


def test_rejected_root_passwords_are_tested_again_only_on_request(mount: Mount) -> None:
    async def test(site: Site, _target: Site) -> None:
        await mount.interrupt(site, "m/rotate-root/main")
        mount.server.set_password(mount.admin, "reset")
        await restore_into(site, site, await save(site))
        await asyncio.sleep(SETTLE_S)
        assert mount.server.count_rejections(mount.admin) == 2
        await site.write("m/config/main", password="reset")
        with pytest.raises(FailedPrecondition, match="repeat the request"):
            await site.write("m/rotate-root/main")
        assert mount.server.logs_in(mount.admin, "reset")
        await site.write("m/rotate-root/main")

    mount.run(test)


@pytest.mark.parametrize("mount", ["LDAP"], indirect=True)
def test_restored_pending_bindpass_is_only_tested(mount: Mount) -> None:
    async def test(site: Site, _target: Site) -> None:
        await site.write("sys/auth/ldap", type="ldap")
        await site.write("auth/ldap/config", **mount.server.connection(mount.admin, ""))
        await mount.interrupt(site, "auth/ldap/config/rotate-root")
        mount.server.set_password(mount.admin, INITIAL_PASSWORD)
        await restore(site, await save(site))
        with suppress(FailedPrecondition):
            await site.write("auth/ldap/config/rotate-root")
        assert mount.server.logs_in(mount.admin, INITIAL_PASSWORD)
        await site.write("auth/ldap/config/rotate-root")
        assert not mount.server.logs_in(mount.admin, INITIAL_PASSWORD)

    mount.run(test)


@pytest.mark.parametrize("is_in_effect", [True, False])
def test_restored_pending_kv_value_is_only_tested(mount: Mount, is_in_effect: bool) -> None:
    async def test(site: Site, _target: Site) -> None:
        url = mount.server.connection("", "")["connection_url"]
        await site.write("secret/rotators/default", type="postgresql", connection_url=url)
        await site.write("secret/data/app", data={"username": mount.admin, "password": INITIAL_PASSWORD})
        mount.server.set_password(mount.admin, "blocks the rotation")
        await site.write("secret/rotation/app")
        await asyncio.sleep(20)
        snapshot = await save(site)
        mount.server.set_password(mount.admin, INITIAL_PASSWORD)
        await asyncio.sleep(SETTLE_S)
        assert not mount.server.logs_in(mount.admin, INITIAL_PASSWORD)
        if not is_in_effect:
            mount.server.set_password(mount.admin, INITIAL_PASSWORD)
        await restore_into(site, site, snapshot)
        assert mount.server.logs_in(mount.admin, INITIAL_PASSWORD) != is_in_effect
        assert mount.server.logs_in(mount.admin, (await read(site, "secret/data/app"))["data"]["password"])
        assert ("cancel this rotation" in str(await read(site, "sys/attention"))) != is_in_effect

    mount.run(test)


@with_every_server
@pytest.mark.parametrize("is_reset", [False, True])
def test_repair_adopts_only_a_working_password(mount: Mount, is_reset: bool) -> None:
    async def test(site: Site, _target: Site) -> None:
        snapshot = await save(site)
        newer = await mount.rotate(site)
        await restore(site, snapshot)
        if is_reset:
            mount.server.set_password(mount.user, "reset")
        assert not await repair(site)
        assert mount.accepts(await mount.served(site))
        await asyncio.sleep(SETTLE_S)
        assert mount.accepts(newer) != is_reset
        assert await reported(site) == []

    mount.run(test)


def test_finding_inside_a_snapshot_revives_no_password(mount: Mount) -> None:
    async def test(site: Site, target: Site) -> None:
        snapshot = await save(site)
        retired = await mount.rotate(site)
        await restore(site, snapshot)
        with_finding = await save(site)
        await mount.rotate(site)
        await restore_into(target, site, with_finding)
        await repair(target)
        await asyncio.sleep(SETTLE_S)
        assert not mount.accepts(retired)
        assert mount.accepts(await mount.served(target))

    mount.run(test, 2)


@pytest.mark.parametrize(("statement", "warning"), [("FAIL", "rotation failed"), ("SELECT 1", "rejects the new")])
def test_finding_remains_until_the_served_password_works(mount: Mount, statement: str, warning: str) -> None:
    async def test(site: Site, _target: Site) -> None:
        snapshot = await save(site)
        await mount.rotate(site)
        await restore(site, snapshot)
        mount.server.set_password(mount.user, "reset")
        await mount.write_role(site, rotation_statements=statement)
        for _ in range(3):
            assert warning in str(await repair(site))
            assert await reported(site) == [mount.role]
        assert statement != "FAIL" or mount.server.count_rejections(mount.user) == 1
        await mount.write_role(site, rotation_statements=[])
        assert not await repair(site)
        assert mount.accepts(await mount.served(site))

    mount.run(test)


def test_untestable_login_is_reported_until_dismissed(mount: Mount) -> None:
    async def test(site: Site, _target: Site) -> None:
        url = mount.server.connection("", "")["connection_url"]
        await site.write("m/config/main", connection_url=url.replace("{{username}}", mount.admin))
        snapshot = await save(site)
        newer = await mount.rotate(site)
        await restore(site, snapshot)
        for _ in range(2):
            assert "cannot be tested" in str(await repair(site))
        assert await mount.served(site) == newer
        assert mount.accepts(newer)
        await repair(site, dismiss=True)
        assert await reported(site) == []

    mount.run(test)


def test_lost_response_is_not_taken_for_a_rejection(mount: Mount) -> None:
    async def test(site: Site, _target: Site) -> None:
        snapshot = await save(site)
        newer = await mount.rotate(site)
        await restore(site, snapshot)
        mount.link.loses_response = True
        assert "lost" in str(await repair(site))
        assert not await repair(site)
        assert await mount.served(site) == newer

    mount.run(test)


def test_drill_leaves_a_restored_rotation_alone(mount: Mount) -> None:
    async def test(site: Site, target: Site) -> None:
        await mount.interrupt(site, "m/rotate-role/app")
        mount.server.set_password(mount.user, "reset")
        await restore_into(target, site, await save(site), drill=True)
        assert mount.accepts("reset")

    mount.run(test, 2)


async def fail_over(site: Site, target: Site, base: str = DR) -> None:
    """Promote the secondary once it has everything."""
    index = (await site.status(base))["last_index"]
    await target.until(lambda status: status["whole"] and status["last_index"] >= index, base)
    site.cluster.crash()
    promote = target.recover if base == DR else target.write
    await promote(f"{base}/secondary/promote", force=True)


@pytest.mark.parametrize("base", [DR, PERFORMANCE], ids=["DR", "performance"])
def test_promoted_secondary_sets_no_restored_password(mount: Mount, base: str) -> None:
    async def test(site: Site, target: Site) -> None:
        await target.follow(site, base)
        await mount.interrupt(site, "m/rotate-root/main")
        snapshot = await save(site)
        mount.server.set_password(mount.admin, INITIAL_PASSWORD)
        await restore(site, snapshot)
        await fail_over(site, target, base)
        await asyncio.sleep(SETTLE_S)
        assert mount.server.logs_in(mount.admin, INITIAL_PASSWORD)

    mount.run(test, 2)


@pytest.mark.parametrize("restored", ["primary", "secondary"])
def test_promoted_secondary_finishes_a_rotation_from_after_a_restore(mount: Mount, restored: str) -> None:
    async def test(site: Site, target: Site) -> None:
        rewound = site if restored == "primary" else target
        await restore(rewound, await save(rewound))
        await target.follow(site)
        await mount.interrupt(site, "m/rotate-root/main")
        mount.server.set_password(mount.admin, INITIAL_PASSWORD)
        await fail_over(site, target)
        await asyncio.sleep(SETTLE_S)
        assert not mount.server.logs_in(mount.admin, INITIAL_PASSWORD)

    mount.run(test, 2)


@pytest.mark.parametrize("is_pending", [False, True])
def test_failed_repair_keeps_a_restored_password_that_works(mount: Mount, is_pending: bool) -> None:
    async def test(site: Site, _target: Site) -> None:
        restored = await mount.served(site)
        snapshot = await save(site)
        await mount.rotate(site)
        if is_pending:
            await mount.interrupt(site, "m/rotate-role/app")
        await restore(site, snapshot)
        mount.server.set_password(mount.user, restored)  # the database was restored too
        await mount.write_role(site, rotation_statements="FAIL")
        assert "rotation failed" in str(await repair(site))
        assert mount.accepts(await mount.served(site))

    mount.run(test)


def test_failed_repair_keeps_the_working_password_of_a_failing_rotation(mount: Mount) -> None:
    async def test(site: Site, _target: Site) -> None:
        snapshot = await save(site)
        newer = await mount.rotate(site)
        await mount.interrupt(site, "m/rotate-role/app")
        mount.server.set_password(mount.user, newer)
        await restore(site, snapshot)
        await mount.write_role(site, rotation_statements="FAIL")
        await repair(site)
        assert mount.accepts(await mount.served(site))

    mount.run(test)


def test_finding_remains_if_the_rotated_account_cannot_log_in(mount: Mount) -> None:
    async def test(site: Site, _target: Site) -> None:
        await mount.write_role(site, rotation_statements="""ALTER ROLE "{{name}}" NOLOGIN PASSWORD '{{password}}'""")
        snapshot = await save(site)
        await site.cluster.request("delete", mount.role, token=site.token)
        await restore(site, snapshot)
        assert "cannot be tested" in str(await repair(site))
        rotated = await mount.served(site)
        assert "cannot be tested" in str(await repair(site))
        assert await mount.served(site) == rotated

    mount.run(test)

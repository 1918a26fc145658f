"""What a restore keeps, reports and repairs, on complete nodes in virtual time."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import product
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.virtual.replication_sim.database import PLUGIN, Database
from support.virtual.restored_sites import REPAIR, read, repair, reported, restore, run_with_plugins, save
from support.virtual.simulated_sites import PERFORMANCE, Site

from holdfast.core.leases.tombstones import is_tombstone
from holdfast.core.mounts.table import MOUNTS_NAME
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin.side_effects import Deadline, LoginRejected
from holdfast.core.plugin.walking import walk
from holdfast.core.recovery.restore import engine
from holdfast.engines.database import DatabaseEngine, rotate_root
from holdfast.engines.database.driver import Target
from holdfast.engines.database.drivers import Connections
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, PermissionDenied
from holdfast.storage.transaction import Transaction


class Servers(Database):
    """A driver for two servers that check passwords."""

    def __init__(self) -> None:
        self.users = {url: {"admin": "initial"} for url in ("first", "second")}

    def _log_in(self, target: Target) -> dict[str, str]:
        users = self.users[target.url.rpartition("@")[2]]
        if users.get(target.username) not in target.passwords:
            raise LoginRejected(FailedPrecondition("wrong password"))
        return users

    async def run(self, target: Target, texts: Sequence[str], until: Deadline) -> None:
        self._log_in(target).update(text.split()[1:] for text in texts if text.startswith("SET "))

    async def drop(self, target: Target, users: Mapping[str, Sequence[str]], until: Deadline) -> Mapping[str, None]:
        for user in users:
            self._log_in(target).pop(user, None)
        return dict.fromkeys(users)

    def accept(self, login: Mapping[str, Any]) -> bool:
        return any(users.get(login["username"]) == login["password"] for users in self.users.values())


def run(test: Callable[..., Awaitable[None]], count: int = 1, *, declares_passwords: bool = True) -> None:
    """Call `test` with the servers, a snapshot with the mount `db`, and the clusters."""
    servers = Servers()

    async def prepare(site: Site, *others: Site) -> None:
        await site.write("sys/mounts/db", type="database")
        await connect(site, "db", "first")
        await site.write("db/static-roles/app", db_name="main", username="app", rotation_period="720h")
        await test(servers, await save(site), site, *others)

    def create_engine() -> DatabaseEngine:
        database = DatabaseEngine(Connections({PLUGIN: servers}))
        if not declares_passwords:  # like RabbitMQ's engine and binary plugins
            database.external_state = replace(database.external_state, rotated=())
        return database

    run_with_plugins(prepare, create_engine, count=count)


async def connect(site: Site, mount: str, server: str, name: str = "main") -> None:
    url = "{{username}}:{{password}}@" + server
    login = {"username": "admin", "password": "initial"}
    await site.write(f"{mount}/config/{name}", plugin_name=PLUGIN, connection_url=url, allowed_roles="*", **login)
    await site.write(f"{mount}/roles/web", db_name=name, creation_statements=Database.rotation)


async def issue(site: Site, mount: str = "db") -> dict[str, Any]:
    response = await site.cluster.request("read", f"{mount}/creds/web", token=site.token)
    return {**response.data, "lease": f"{mount}/creds/web/{response.lease_id.rpartition('/')[2]}"}


async def rotate_and_issue(site: Site) -> dict[str, Any]:
    await site.write("db/rotate-root/main")
    await site.write("db/rotate-role/app")
    return await issue(site)


def begin(site: Site) -> Transaction:
    node = site.cluster.running_node()
    return Transaction(node.consensus.raft, node.consensus.barrier())


@pytest.mark.parametrize("way", ["repair", "prefix"])
@pytest.mark.parametrize("new", ["lease", "server", "connection", "mount", "namespace"])
def test_later_credential_is_reported_until_it_is_revoked(new: str, way: str) -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site) -> None:
        mount = {"mount": "later", "namespace": "team/later"}.get(new, "db")
        if mount != "db":
            await site.write("sys/namespaces/team")
            await site.write(mount.replace("later", "sys/mounts/later"), type="database")
        if new != "lease":
            await connect(site, mount, "second", "other" if new == "connection" else "main")
        login = await issue(site, mount)
        await site.write("db/roles/web", db_name="main")
        other = await issue(site)
        await restore(site, snapshot)
        await restore(site, snapshot, skip_safety_copy=True)
        assert {login["lease"], other["lease"]} <= {*await reported(site)}
        assert servers.accept(login)
        if way == "prefix":
            await site.write(f"sys/leases/revoke-prefix/{mount}", sync=True)
            assert not servers.accept(login)
            assert login["lease"] not in await reported(site)
        await repair(site)
        assert not servers.accept(login)
        assert not servers.accept(other)
        await repair(site, dismiss=True)
        await site.write(f"{REPAIR}/dismiss", ids=[change["id"] for change in (await read(site, REPAIR))["changes"]])
        await site.write(f"{REPAIR}/apply", ids=(await read(site, REPAIR))["obsolete"])
        await asyncio.sleep(30)
        assert list(await walk(begin(site), "local/restore")) == ["lineage", "rewound/0", "undone-listed"]
        assert not await walk(begin(site), "shared/ns")
        assert len(await begin(site).list("shared/mount")) == 1

    run(test)


@pytest.mark.parametrize("keys", ["same", "rotated", "root rotated", "dropped"])
def test_rotated_passwords_are_adopted(keys: str) -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site) -> None:
        if keys == "dropped":
            await site.write("sys/rotate/config", reencrypt=True, keep_terms=1)
        if keys == "root rotated":
            began = await site.write("sys/rekey/init", secret_shares=1, secret_threshold=1, rotate_root_key=True)
            await site.write("sys/rekey/update", nonce=began["nonce"], key=site.cluster.shares[0])
        if keys != "same":
            await site.write("sys/rotate")
            for _ in range(4):  # the cluster's time advances with writes
                await site.put("value")
                await asyncio.sleep(20)
        login = await rotate_and_issue(site)
        static = await read(site, "db/static-creds/app")
        assert (await restore(site, snapshot))["keys_replaced"] == (keys == "dropped")
        assert await reported(site) == ["db/config/main", login["lease"], "db/static-roles/app"]
        assert static["password"] not in str(await read(site, REPAIR))
        assert not await repair(site)
        assert (await read(site, "db/static-creds/app"))["password"] == static["password"]
        assert not servers.accept(login)
        assert await reported(site) == []

    run(test)


def test_rotation_after_the_restore_is_not_overwritten() -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site) -> None:
        await site.write("db/rotate-role/app")
        await restore(site, snapshot)
        (finding,) = (await read(site, REPAIR))["findings"]
        await site.write("db/rotate-role/app")
        await site.write(f"{REPAIR}/apply", ids=[finding["id"]])
        assert servers.accept(await read(site, "db/static-creds/app"))

    run(test)


def test_root_password_that_does_not_work_is_not_stored() -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site) -> None:
        await site.write("db/rotate-root/main")
        await restore(site, snapshot)
        servers.users["first"]["admin"] = "initial"  # the database is restored too
        assert await repair(site) == ("db/config/main remains: wrong password",)
        assert servers.accept(await issue(site))

    run(test)


def test_later_connection_and_static_role_are_recreated() -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site) -> None:
        await connect(site, "db", "second", "other")
        await site.write("db/rotate-root/other")
        await site.write("db/static-roles/new", db_name="other", username="new", rotation_period="720h")
        await restore(site, snapshot)
        assert not await repair(site)
        await site.write("db/rotate-role/new")
        assert servers.accept(await read(site, "db/static-creds/new"))

    run(test)


def test_deleting_a_namespace_revokes_the_leases_of_its_retained_mount() -> None:
    async def test(servers: Servers, _snapshot: bytes, site: Site) -> None:
        await site.write("sys/namespaces/team")
        snapshot = await save(site)
        await site.write("team/sys/mounts/later", type="database")
        await connect(site, "team/later", "second")
        login = await issue(site, "team/later")
        await restore(site, snapshot)
        await site.cluster.request("delete", "sys/namespaces/team", token=site.token)
        await asyncio.sleep(90)
        assert not servers.accept(login)

    run(test)


def test_mount_is_retained_with_the_root_password_that_an_earlier_restore_found() -> None:
    async def test(servers: Servers, without_mount: bytes, site: Site) -> None:
        await site.write("sys/mounts/later", type="database")
        await connect(site, "later", "second")
        before_rotation = await save(site)
        await site.write("later/rotate-root/main")
        login = await issue(site, "later")
        await restore(site, before_rotation)
        await restore(site, without_mount)
        await repair(site)
        assert not servers.accept(login)

    run(test)


def test_static_role_of_a_disabled_mount_is_rotated() -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site) -> None:
        await site.write("db/rotate-role/app")
        await site.cluster.request("delete", "sys/mounts/db", token=site.token)
        await asyncio.sleep(30)
        await restore(site, snapshot)
        assert [finding["action"] for finding in (await read(site, REPAIR))["findings"]] == ["verify", "rotate"]
        assert not await repair(site)
        await asyncio.sleep(30)
        assert servers.accept(await read(site, "db/static-creds/app"))

    run(test)


@pytest.mark.parametrize(
    "order",
    [
        pytest.param(order, marks=() if order in ("0-0", "0-1", "1-01") else pytest.mark.exhaustive)
        for order in map("".join, product("01", "-", ["", "-", "0", "1"], "01"))
    ],
)
def test_retained_storage_does_not_hide_a_lost_password(order: str) -> None:
    """order: the snapshots to restore. A digit is the number of rotations before one, and "-" lacks the mount."""

    async def test(servers: Servers, snapshot: bytes, site: Site) -> None:
        snapshots = {"0": snapshot}
        await site.write("db/rotate-role/app")
        snapshots["1"] = await save(site)
        await site.write("db/rotate-role/app")
        await site.cluster.request("delete", "sys/mounts/db", token=site.token)
        await asyncio.sleep(30)
        snapshots["-"] = await save(site)
        for name in order:
            await restore(site, snapshots[name])
        assert await reported(site) == ["db/config/main", "db/static-roles/app"]
        assert not await repair(site)
        await asyncio.sleep(30)
        assert servers.accept(await read(site, "db/static-creds/app"))

    run(test)


def test_later_passwords_in_retained_storage_are_adopted_after_a_dismissal() -> None:
    async def test(servers: Servers, without_mount: bytes, site: Site) -> None:
        role = {"db_name": "main", "rotation_period": "720h"}
        await site.write("sys/mounts/later", type="database")
        await connect(site, "later", "second")
        await site.write("later/static-roles/old", username="old", **role)
        before_changes = await save(site)
        await site.write("later/rotate-role/old")
        await site.write("later/static-roles/new", username="new", **role)
        logins = {name: await read(site, f"later/static-creds/{name}") for name in ("old", "new")}
        await restore(site, without_mount)
        findings = (await read(site, REPAIR))["findings"]
        await site.write(f"{REPAIR}/dismiss", ids=[one["id"] for one in findings if one["action"] == "manual"])
        await restore(site, before_changes)
        assert not await repair(site)
        await asyncio.sleep(30)
        for name, login in logins.items():
            assert (await read(site, f"later/static-creds/{name}"))["password"] == login["password"]
            assert servers.accept(login)

    run(test)


def test_return_to_the_safety_copy_leaves_nothing_to_repair() -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site) -> None:
        await site.write("sys/mounts/later", type="database")
        await connect(site, "later", "second")
        logins = [await rotate_and_issue(site), await issue(site, "later")]
        await restore(site, snapshot)
        (copy,) = (await read(site, "sys/storage/raft/safety-copies"))["copies"]
        await restore(site, Path(copy["path"]).read_bytes())
        assert await reported(site) == []
        assert all(map(servers.accept, [*logins, await issue(site), await read(site, "db/static-creds/app")]))

    run(test)


def test_drill_reports_but_changes_no_server() -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site) -> None:
        await site.write("db/roles/web", default_ttl=30)
        await site.write("db/rotate-role/app")
        login = await issue(site)
        await restore(site, snapshot, drill=True)
        await asyncio.sleep(90)
        with pytest.raises(FailedPrecondition, match="drill"):
            await repair(site)
        assert await reported(site) == [login["lease"], "db/static-roles/app"]
        assert servers.accept(login)

    run(test)


def test_new_cluster_reports_its_external_mounts_until_dismissed() -> None:
    async def test(_servers: Servers, snapshot: bytes, site: Site, new: Site) -> None:
        new.cluster.shares = site.cluster.shares
        await restore(new, snapshot)
        new.token = site.token
        await new.write("sys/mounts/later", type="database")
        assert "could not read" in (await repair(new))[0]
        assert await reported(new) == ["db/"]
        await repair(new, dismiss=True)
        assert await reported(new) == []

    run(test, 2)


def test_unreadable_lease_is_reported_and_hides_no_other() -> None:
    async def test(_servers: Servers, snapshot: bytes, site: Site) -> None:
        damaged = await issue(site)
        intact = await issue(site)
        txn = begin(site)
        txn.put(f"local/lease/entry/{damaged['lease']}", b"damaged")
        await site.cluster.running_node().consensus.raft.propose(txn.batch(), timeout_s=1)
        await restore(site, snapshot)
        assert await reported(site) == ["db/", intact["lease"]]

    run(test)


@pytest.mark.parametrize("skip", [False, True])
def test_no_credential_is_issued_after_the_comparison(skip: bool) -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site) -> None:
        restorer = site.cluster.running_node().leader.snapshots.restorer
        compare = restorer._compare

        async def compare_and_issue(*arguments: Any) -> Any:
            amendments = await compare(*arguments)
            with pytest.raises(HoldfastError):
                await issue(site)
            return amendments

        with mock.patch.object(restorer, "_compare", compare_and_issue):
            await restore(site, snapshot, skip_safety_copy=skip)
        assert servers.users["first"].keys() == {"admin", "app"}

    run(test)


def test_repair_revokes_the_leases_that_a_secondary_has_of_a_later_mount() -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site, secondary: Site) -> None:
        await secondary.follow(site, PERFORMANCE)
        await site.write("sys/mounts/later", type="database")
        await connect(site, "later", "second")
        await asyncio.sleep(2)
        login = await issue(secondary, "later")
        await restore(site, snapshot)
        await asyncio.sleep(30)
        assert servers.accept(login)
        await repair(site)
        await asyncio.sleep(90)
        assert not servers.accept(login)

    run(test, 2)


def test_mount_that_is_disabled_again_after_a_restore_waits_for_the_secondary() -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site, secondary: Site) -> None:
        async def disable_while_disconnected() -> None:
            site.disconnect(secondary)
            with suppress(HoldfastError):
                await site.cluster.request("delete", "sys/mounts/db", token=site.token)
            await asyncio.sleep(30)

        await secondary.follow(site, PERFORMANCE)
        await disable_while_disconnected()
        await restore(site, snapshot)
        site.cluster.network.cut.clear()
        await asyncio.sleep(60)
        login = await issue(secondary)
        await disable_while_disconnected()
        site.cluster.network.cut.clear()
        await asyncio.sleep(90)
        assert not servers.accept(login)

    run(test, 2)


REMOVALS = [("", "sys/mounts/later"), ("team/", "team/sys/mounts/later"), ("team/", "sys/namespaces/team")]
"""The namespace of the mount `later`, and a path whose deletion removes it."""


async def remove_while_disconnected(site: Site, secondary: Site, path: str) -> None:
    site.disconnect(secondary)
    with pytest.raises(HoldfastError, match="the removal took effect"):
        await site.cluster.request("delete", path, token=site.token, timeout_s=30)


@pytest.mark.parametrize("restores", [pytest.param(1, marks=pytest.mark.exhaustive), 2])
@pytest.mark.parametrize(("namespace", "removal"), REMOVALS)
def test_unfinished_removal_of_a_later_mount_survives_restores(namespace: str, removal: str, restores: int) -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site, secondary: Site) -> None:
        await secondary.follow(site, PERFORMANCE)
        await site.write("sys/namespaces/team")
        await site.write(f"{namespace}sys/mounts/later", type="database")
        await connect(site, f"{namespace}later", "second", "retained")
        await asyncio.sleep(2)
        login = await issue(secondary, f"{namespace}later")
        await remove_while_disconnected(site, secondary, removal)
        for _ in range(restores):  # each repair leaves an unfinished removal again
            await restore(site, snapshot)
            assert not await repair(site)
        assert servers.accept(login)
        site.cluster.network.cut.clear()
        await asyncio.sleep(120)
        assert not servers.accept(login)
        assert "config/retained" not in str(await walk(begin(site), "shared"))

    run(test, 2)


@pytest.mark.parametrize("is_removed", [False, True])
def test_unreadable_mount_table_hides_no_other_namespace(is_removed: bool) -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site, secondary: Site) -> None:
        await secondary.follow(site, PERFORMANCE)
        await site.write("sys/namespaces/damaged")
        await site.write("sys/namespaces/team")
        await site.write("team/sys/mounts/later", type="database")
        await connect(site, "team/later", "second")
        await asyncio.sleep(2)
        login = await issue(secondary, "team/later")
        if is_removed:
            await remove_while_disconnected(site, secondary, "team/sys/mounts/later")
        txn = begin(site)
        scope = (await stored_namespaces(txn)).locate("", "damaged/sys").scope
        txn.put(scope.shared(MOUNTS_NAME), b"damaged")
        await site.cluster.running_node().consensus.raft.propose(txn.batch(), timeout_s=1)
        await restore(site, snapshot)
        assert "could not read" in (await repair(site))[-1]
        site.cluster.network.cut.clear()
        await asyncio.sleep(120)
        assert not servers.accept(login)

    run(test, 2)


@pytest.mark.parametrize(("namespace", "removal"), REMOVALS)
def test_return_to_the_safety_copy_resumes_a_removal_without_a_repair(namespace: str, removal: str) -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site, secondary: Site) -> None:
        await secondary.follow(site, PERFORMANCE)
        await site.write("sys/namespaces/team")
        await site.write(f"{namespace}sys/mounts/later", type="database")
        await connect(site, f"{namespace}later", "second")
        await asyncio.sleep(2)
        login = await issue(secondary, f"{namespace}later")
        await remove_while_disconnected(site, secondary, removal)
        await restore(site, snapshot)
        (copy,) = (await read(site, "sys/storage/raft/safety-copies"))["copies"]
        await restore(site, Path(copy["path"]).read_bytes())
        assert await reported(site) == []
        site.cluster.network.cut.clear()
        await asyncio.sleep(120)
        assert not servers.accept(login)

    run(test, 2)


def test_resumed_removal_keeps_the_connection_that_an_earlier_restore_replaced() -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site, secondary: Site) -> None:
        await secondary.follow(site, PERFORMANCE)
        await connect(site, "db", "second")
        await asyncio.sleep(2)
        at_second = await issue(secondary)
        await remove_while_disconnected(site, secondary, "sys/mounts/db")
        during_removal = await save(site)
        await restore(site, snapshot)
        at_first = await issue(site)
        await restore(site, during_removal)
        await repair(site)
        site.cluster.network.cut.clear()
        await asyncio.sleep(120)
        assert not servers.accept(at_first)
        assert not servers.accept(at_second)

    run(test, 2)


@pytest.mark.parametrize("change", ["earlier rotation", "deleted connection", "later rotation", "later connection"])
def test_resumed_removal_logs_in_with_the_current_root_password(change: str) -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site, secondary: Site) -> None:
        await secondary.follow(site, PERFORMANCE)
        logins = [await issue(secondary)]
        if not change.startswith("later"):
            await site.write("db/rotate-root/main")
        if change == "deleted connection":
            await site.cluster.request("delete", "db/config/main", token=site.token)
        await remove_while_disconnected(site, secondary, "sys/mounts/db")
        during_removal = await save(site)
        await restore(site, snapshot)
        if change == "later rotation":
            await site.write("db/rotate-root/main")
        if change == "later connection":
            await connect(site, "db", "second", "other")
            site.cluster.network.cut.clear()
            await asyncio.sleep(60)
            logins.append(await issue(secondary))
        assert all(map(servers.accept, logins))
        await restore(site, during_removal)
        site.cluster.network.cut.clear()
        await asyncio.sleep(120)
        assert not any(map(servers.accept, logins))

    run(test, 2)


@pytest.mark.parametrize("connection", ["recreated", "only in a finding"])
def test_resumed_removal_reaches_the_server_of_a_later_connection(connection: str) -> None:
    async def test(servers: Servers, snapshot: bytes, site: Site, secondary: Site) -> None:
        await secondary.follow(site, PERFORMANCE)
        logins = [await issue(secondary)]
        await remove_while_disconnected(site, secondary, "sys/mounts/db")
        during_removal = await save(site)
        await restore(site, snapshot)
        if connection == "recreated":
            await site.cluster.request("delete", "db/config/main", token=site.token)
        await connect(site, "db", "second", "main" if connection == "recreated" else "other")
        site.cluster.network.cut.clear()
        await asyncio.sleep(60)
        logins.append(await issue(secondary))
        if connection == "only in a finding":
            await restore(site, snapshot)
        assert all(map(servers.accept, logins))
        await restore(site, during_removal)
        await asyncio.sleep(120)
        assert not any(map(servers.accept, logins))

    run(test, 2)


async def change_connection(site: Site, change: str) -> None:
    if change == "password":
        await site.write("later/rotate-root/main")
        return
    if change == "recreated":
        await site.cluster.request("delete", "later/config/main", token=site.token)
    await connect(site, "later", "first")


DIVERGED_IN_CI = {
    ("server", "snapshot", "enabled", False),
    ("server", "replaced", "enabled", True),
    ("password", "replaced", "removed", True),
    ("recreated", "snapshot", "removed and retained", True),
}
DIVERGED = [
    pytest.param(*case, marks=() if case in DIVERGED_IN_CI else pytest.mark.exhaustive)
    for case in product(
        ("password", "server", "recreated"),
        ("snapshot", "replaced"),
        ("enabled", "removed", "retained", "removed and retained"),
        (True, False),
    )
]


@pytest.mark.parametrize(("change", "changed_state", "replaced_mount", "declares_passwords"), DIVERGED)
def test_resumed_removal_revokes_or_reports_every_credential(
    change: str, changed_state: str, replaced_mount: str, declares_passwords: bool
) -> None:
    async def test(servers: Servers, without_mount: bytes, site: Site, secondary: Site) -> None:
        async def change_and_issue() -> dict[str, Any]:
            await change_connection(site, change)
            site.cluster.network.cut.clear()
            await asyncio.sleep(60)
            return await issue(secondary, "later")

        await secondary.follow(site, PERFORMANCE)
        await site.write("sys/mounts/later", type="database")
        await connect(site, "later", "second")
        with_mount = await save(site)
        if changed_state == "snapshot":
            login = await change_and_issue()
        await remove_while_disconnected(site, secondary, "sys/mounts/later")
        during_removal = await save(site)
        await restore(site, with_mount)
        if changed_state == "replaced":
            login = await change_and_issue()
        if "removed" in replaced_mount:
            await remove_while_disconnected(site, secondary, "sys/mounts/later")
        if "retained" in replaced_mount:
            await restore(site, without_mount)
        for _ in range(2):  # a finding outlasts the next restore
            await restore(site, during_removal)
        site.cluster.network.cut.clear()
        await asyncio.sleep(120)
        if servers.accept(login):
            assert changed_state == "replaced", "the snapshot's own settings revoke it"
            assert "later/ remains: a restore lost settings" in str(await repair(site))
            assert "later/" in await reported(site)
            await secondary.write("sys/leases/revoke-force/later")
            await asyncio.sleep(120)
            assert not any(map(is_tombstone, await walk(begin(site), "shared"))), "the removal has finished"
        await repair(site)
        await repair(site, dismiss=True)
        assert await reported(site) == []

    run(test, 2, declares_passwords=declares_passwords)


def test_resumed_removal_reports_a_connection_that_only_the_snapshot_deleted() -> None:
    async def test(_servers: Servers, snapshot: bytes, site: Site, secondary: Site) -> None:
        await secondary.follow(site, PERFORMANCE)
        await site.cluster.request("delete", "db/config/main", token=site.token)
        await remove_while_disconnected(site, secondary, "sys/mounts/db")
        during_removal = await save(site)
        await restore(site, snapshot)
        await connect(site, "db", "second")
        await restore(site, during_removal)
        assert "db/" in await reported(site)

    run(test, 2)


def test_unreadable_tombstone_is_reported_although_no_external_mount_remains() -> None:
    async def test(_servers: Servers, _snapshot: bytes, site: Site, secondary: Site) -> None:
        await site.cluster.request("delete", "sys/mounts/db", token=site.token, timeout_s=30)
        await asyncio.sleep(60)
        snapshot = await save(site)
        await secondary.follow(site, PERFORMANCE)
        await site.write("sys/mounts/later", type="database")
        await remove_while_disconnected(site, secondary, "sys/mounts/later")
        (tombstone,) = filter(is_tombstone, await walk(begin(site), "shared"))
        txn = begin(site)
        txn.put(f"shared/{tombstone}", b"damaged")
        await site.cluster.running_node().consensus.raft.propose(txn.batch(), timeout_s=1)
        await restore(site, snapshot)
        assert await reported(site) == [f"{tombstone.split('/')[-2]}/"]

    run(test, 2)


def test_unknown_password_of_a_removed_mount_is_left_to_the_operator() -> None:
    async def test(_servers: Servers, snapshot: bytes, site: Site, secondary: Site) -> None:
        await secondary.follow(site, PERFORMANCE)
        await site.cluster.request("delete", "sys/mounts/db", token=site.token, timeout_s=30)
        await asyncio.sleep(30)
        await restore(site, snapshot)
        assert [finding["action"] for finding in (await read(site, REPAIR))["findings"]] == ["verify", "rotate"]
        await remove_while_disconnected(site, secondary, "sys/mounts/db")
        assert [finding["action"] for finding in (await read(site, REPAIR))["findings"]] == ["manual", "manual"]

    run(test, 2)


def test_removal_that_the_snapshot_has_begun_needs_no_repair() -> None:
    async def test(servers: Servers, _snapshot: bytes, site: Site, secondary: Site) -> None:
        await secondary.follow(site, PERFORMANCE)
        login = await issue(secondary)
        await remove_while_disconnected(site, secondary, "sys/mounts/db")
        await restore(site, await save(site))
        assert await reported(site) == []
        site.cluster.network.cut.clear()
        await asyncio.sleep(120)
        assert not servers.accept(login)

    run(test, 2)


@pytest.mark.parametrize(("namespace", "removal"), [("", ""), ("team/", ""), *REMOVALS])
def test_retained_mount_stays_behind_a_paths_filter(namespace: str, removal: str) -> None:
    async def test(_servers: Servers, snapshot: bytes, site: Site, secondary: Site) -> None:
        await secondary.follow(site, PERFORMANCE)
        await site.write("sys/namespaces/team")
        await site.write(f"{namespace}sys/mounts/later", type="database")
        await site.write(f"{PERFORMANCE}/primary/paths-filter/paris", mode="deny", paths=[f"{namespace}later/"])
        await connect(site, f"{namespace}later", "second", "denied")
        if removal:
            await remove_while_disconnected(site, secondary, removal)
        await restore(site, snapshot)
        site.cluster.network.cut.clear()
        await asyncio.sleep(60)
        await restore(site, snapshot)  # the secondary copies again, under the updated rules
        await asyncio.sleep(30)
        assert "config/denied" in str(await walk(begin(site), "shared"))
        assert "config/denied" not in str(await walk(begin(secondary), "shared"))

    run(test, 2)


def test_restored_secondary_keeps_its_lease_and_the_mount_of_its_primary() -> None:
    async def test(servers: Servers, _snapshot: bytes, site: Site, secondary: Site) -> None:
        await secondary.follow(site, PERFORMANCE)
        snapshot = await save(secondary)
        await site.write("sys/mounts/later", type="database")
        await connect(site, "later", "second")
        await rotate_and_issue(site)
        await asyncio.sleep(2)
        login = await issue(secondary, "later")
        await restore(secondary, snapshot)
        await asyncio.sleep(30)
        assert await reported(secondary) == [login["lease"]]
        await secondary.write(f"{REPAIR}/apply", ids=(await read(secondary, REPAIR))["obsolete"])
        assert not await repair(secondary)
        await asyncio.sleep(30)
        assert not servers.accept(login)
        assert servers.accept(await issue(site, "later"))

    run(test, 2)


def test_pages_list_each_finding_once() -> None:
    async def test(_servers: Servers, snapshot: bytes, site: Site) -> None:
        for _ in range(3):
            await rotate_and_issue(site)
        await restore(site, snapshot)
        with mock.patch.object(engine, "_PAGE", 2):
            pages = [await read(site, REPAIR)]
            while pages[-1]["next"]:
                pages.append(await read(site, REPAIR, after=pages[-1]["next"]))
        assert sorted(finding["path"] for page in pages for finding in page["findings"]) == await reported(site)
        with pytest.raises(InvalidArgument, match="cannot be dismissed"):
            await repair(site, dismiss=True)

    run(test)


def test_token_sees_only_what_it_may_list_and_needs_sudo_to_repair() -> None:
    async def test(_servers: Servers, snapshot: bytes, site: Site) -> None:
        await rotate_and_issue(site)
        await restore(site, snapshot)
        rules = ("sys/attention", f"{REPAIR}*", "db/static-roles/*")
        policy = "\n".join(f'path "{path}" {{ capabilities = ["read", "list", "update"] }}' for path in rules)
        await site.write("sys/policies/acl/viewer", policy=policy)
        created = await site.cluster.request("update", "auth/token/create", {"policies": ["viewer"]}, token=site.token)
        site.token = created.auth["client_token"]
        assert await reported(site) == ["db/static-roles/app"]
        with pytest.raises(PermissionDenied):
            await site.write(f"{REPAIR}/dismiss", ids=["uncompared"])

    run(test)


def test_root_password_is_stored_without_a_login_if_its_plugin_may_not_run() -> None:
    check = mock.AsyncMock()

    async def test(servers: Servers, snapshot: bytes, site: Site) -> None:
        await site.write("db/rotate-root/main")
        await restore(site, snapshot)
        check.side_effect = FailedPrecondition("not allowed here")
        with mock.patch.object(servers, "_log_in", side_effect=AssertionError):
            assert "not allowed here" in str(await repair(site))
        await issue(site)

    with mock.patch.object(rotate_root, "check_plugin_allowed", check):
        run(test)

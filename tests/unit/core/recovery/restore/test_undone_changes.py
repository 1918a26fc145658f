"""The repair lists every change that a restore undid, until it is repeated or dismissed."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple
from unittest import mock

import pytest
from support.virtual.restored_sites import REPAIR, read, reported, restore, run_with_plugins, save
from support.virtual.simulated_sites import DR, Site

from holdfast.auth.userpass import UserpassMethod
from holdfast.core.recovery.restore.comparison import Comparison
from holdfast.core.recovery.restore.undone_search import UndoneSearch
from holdfast.engines.transit import TransitEngine

BOB = "auth/people/users/bob"
HOOK = "sys/notifications/subscriptions/vendor"
READER = 'path "secret/*" { capabilities = ["read"] }'


def run(test: Callable[[Site], Awaitable[None]]) -> None:
    run_with_plugins(test, TransitEngine, UserpassMethod)


async def delete(site: Site, path: str) -> None:
    await site.cluster.request("delete", path, token=site.token)


async def read_changes(site: Site, token: str = "") -> tuple[list[dict[str, Any]], int]:
    page = (await site.cluster.request("read", REPAIR, token=token or site.token)).data
    assert not page["next"]
    return page["changes"], page["hidden_changes"]


async def listed(site: Site) -> set[str]:
    return {f"{change['effect']} {change['path']}" for change in (await read_changes(site))[0]}


async def populate(site: Site, base: str = "") -> dict[str, str]:
    """Create one object of each kind, and return the generated IDs."""
    await site.write(f"{base}sys/auth/people", type="userpass")
    await site.write(base + BOB, password="old-password")
    await site.write(f"{base}sys/policies/acl/reader", policy=READER)
    await site.write(f"{base}sys/mounts/kv", type="kv", options={"version": "2"})
    await site.write(f"{base}kv/data/db", data={"password": "old-value"})
    await site.write(f"{base}sys/mounts/transit", type="transit")
    await site.write(f"{base}transit/keys/k")
    await site.write(f"{base}auth/token/roles/ci")
    ann = (await site.write(f"{base}identity/entity", name="ann"))["id"]
    admins = (await site.write(f"{base}identity/group", name="admins", member_entity_ids=[ann]))["id"]
    return {"ann": ann, "admins": admins}


class Case(NamedTuple):
    """A request after the snapshot, which deletes if it has no data, and the entry that reports it."""

    path: str
    data: dict[str, Any] | None
    entry: str
    affects_access: bool = True
    name: str = ""


CASES = {
    "deleted user": Case(BOB, None, f"revived {BOB}"),
    "changed password": Case(f"{BOB}/password", {"password": "new-password"}, f"rewound {BOB}"),
    "later user": Case("auth/people/users/eve", {"password": "new-password"}, "removed auth/people/users/eve"),
    "deleted policy": Case("sys/policies/acl/reader", None, "revived sys/policies/acl/reader"),
    "deleted token role": Case("auth/token/roles/ci", None, "revived auth/token/roles/ci"),
    "disabled entity": Case(
        "identity/entity/id/{ann}", {"disabled": True}, "revived identity/entity/id/{ann}", name="ann"
    ),
    "removed member": Case(
        "identity/group/id/{admins}",
        {"member_entity_ids": []},
        "revived identity/group/id/{admins}",
        name="ann in admins",
    ),
    "disabled auth method": Case("sys/auth/people", None, "revived auth/people/"),
    "disabled mount": Case("sys/mounts/kv", None, "revived kv/"),
    "tuned mount": Case("sys/mounts/kv/tune", {"max_lease_ttl": "1h"}, "rewound kv/", affects_access=False),
    "written secret": Case("kv/data/db", {"data": {"password": "new-value"}}, "rewound kv/db", affects_access=False),
    "purged secret": Case("kv/metadata/db", None, "revived kv/db", affects_access=False),
    "key setting": Case(
        "transit/keys/k/config", {"deletion_allowed": True}, "rewound transit/keys/k", affects_access=False
    ),
}


async def send(site: Site, base: str, case: Case, ids: dict[str, str]) -> None:
    path = base + case.path.format(**ids)
    await (delete(site, path) if case.data is None else site.write(path, **case.data))


@pytest.mark.parametrize("base", ["", "team/"])
@pytest.mark.parametrize("name", CASES)
def test_change_is_listed_through_a_second_restore_and_not_after_a_return(name: str, base: str) -> None:
    case = CASES[name]

    async def test(site: Site) -> None:
        await site.write("sys/namespaces/team")
        ids = await populate(site, base)
        snapshot = await save(site)
        await send(site, base, case, ids)
        await asyncio.sleep(30)
        safety_copy = await save(site)
        effect, path = case.entry.format(**ids).split()
        for _ in range(2):
            await restore(site, snapshot, skip_safety_copy=True)
            changes, hidden = await read_changes(site)
            (change,) = (one for one in changes if (one["effect"], one["path"]) == (effect, base + path))
            assert (change["name"], change["affects_access"], hidden) == (case.name, case.affects_access, 0)
            assert len(changes) <= (3 if name == "removed member" else 1), changes
            assert not any(word in str(changes) for word in ("-password", "-value"))
        await restore(site, safety_copy, skip_safety_copy=True)
        assert await listed(site) == set()

    run(test)


def test_revived_access_needs_attention_until_it_is_removed_again() -> None:
    async def test(site: Site) -> None:
        ids = await populate(site)
        snapshot = await save(site)
        removals = [CASES["deleted user"], CASES["disabled entity"]]
        for case in (CASES["written secret"], *removals):
            await send(site, "", case, ids)
        await restore(site, snapshot)
        await site.write(BOB, token_ttl="1h")
        await site.write(f"identity/entity/id/{ids['ann']}", metadata={"seen": "today"})
        changes, _ = await read_changes(site)
        assert [change["affects_access"] for change in changes] == [True, True, False]
        assert f"holdfast person remove {ids['ann']}" in str(changes)
        await site.write(f"{REPAIR}/apply", ids=[change["id"] for change in changes], retire_revived=True)
        for case in removals:
            assert await reported(site) == [REPAIR]
            await send(site, "", case, ids)
        assert await reported(site) == []
        assert await listed(site) == {"rewound kv/db"}
        await site.write(f"{REPAIR}/dismiss", ids=[change["id"] for change in changes])
        assert await listed(site) == set()

    run(test)


@pytest.mark.parametrize("deleted", ["before the snapshot", "before the restore", "after the restore"])
def test_undone_removal_of_a_person_is_not_closed_by_deleting_their_entity(deleted: str) -> None:
    async def test(site: Site) -> None:
        ann = (await populate(site))["ann"]
        entity = f"identity/entity/id/{ann}"
        if deleted == "before the snapshot":
            await delete(site, entity)
        snapshot = await save(site)
        await site.write("sys/person-removal/start", person=ann)
        if deleted == "before the restore":
            await delete(site, entity)
        await restore(site, snapshot, revive=True)
        await delete(site, entity)
        assert f"holdfast person remove {ann}" in str(await read_changes(site))
        assert await reported(site) == [REPAIR]
        await site.write("sys/person-removal/start", person=ann)
        assert f"revived {entity}" not in await listed(site)

    run(test)


def test_undone_removal_is_reported_if_the_first_login_followed_the_snapshot() -> None:
    async def test(site: Site) -> None:
        await populate(site)
        snapshot = await save(site)
        await site.cluster.request("update", "auth/people/login/bob", {"password": "old-password"}, token="")
        await site.write("sys/person-removal/start", person="bob")
        await restore(site, snapshot, revive=True)
        (revived,) = [one for one in (await read_changes(site))[0] if one["effect"] == "revived"]
        assert "bob" in revived["name"]
        assert "a removed person is back if their account exists" in revived["detail"]
        assert await reported(site) == [REPAIR]

    run(test)


def test_rotated_signing_secret_is_listed_and_a_deleted_subscription_is_not() -> None:
    async def test(site: Site) -> None:
        await site.write("sys/notifications/config", allowed_hosts=["hooks.example.test"])
        for path in (HOOK, f"{HOOK}-2"):
            await site.write(path, url="https://hooks.example.test/", types=["kv-v2/*"])
        snapshot = await save(site)
        await delete(site, HOOK)
        await site.write(f"{HOOK}-2/rotate")
        await restore(site, snapshot)
        assert await listed(site) == {f"rewound {HOOK}-2"}

    run(test)


def test_rewritten_records_are_no_changes() -> None:
    async def test(site: Site) -> None:
        await populate(site)
        snapshot = await save(site)
        await site.write("sys/rotate")
        await read(site, "kv/data/db")
        await asyncio.sleep(300)
        await restore(site, snapshot)
        assert await listed(site) == set()

    run(test)


def test_changes_that_the_caller_may_not_list_or_read_are_only_counted() -> None:
    async def test(site: Site) -> None:
        ids = await populate(site)
        rules = {REPAIR: '"read", "sudo"', "kv/metadata/*": '"list"', "identity/group/*": '"read"'}
        policy = "\n".join(f'path "{path}" {{ capabilities = [{allowed}] }}' for path, allowed in rules.items())
        await site.write("sys/policies/acl/operator", policy=policy)
        created = await site.cluster.request("update", "auth/token/create", {"policies": "operator"}, token=site.token)
        snapshot = await save(site)
        for name in ("deleted user", "written secret", "removed member"):
            await send(site, "", CASES[name], ids)
        await restore(site, snapshot)
        changes, hidden = await read_changes(site, created.auth["client_token"])
        assert "kv/db" in str(changes)
        assert not any(name in str(changes) for name in ("bob", "ann "))
        assert hidden == len((await read_changes(site))[0]) - len(changes) >= 2

    run(test)


def test_differences_name_the_removal_that_ended_them() -> None:
    async def test(site: Site) -> None:
        await site.write("sys/namespaces/team")
        await site.write("team/sys/namespaces/inner")
        await populate(site, "team/inner/")
        await populate(site)
        await site.write("sys/policies/acl/parent", policy='path "auth/token/create" { capabilities = ["update"] }')
        await site.write(BOB, token_policies="parent")
        login = await site.cluster.request("update", "auth/people/login/bob", {"password": "old-password"})
        await site.cluster.request("update", "auth/token/create", token=login.auth["client_token"])
        other = (await site.cluster.request("update", "auth/token/create", token=site.token)).auth
        snapshot = await save(site)
        await site.write("auth/token/revoke", token=other["client_token"])
        for path in ("team/sys/namespaces/inner", "sys/namespaces/team", "sys/auth/people"):
            await delete(site, path)
            await asyncio.sleep(30)
        assert (await restore(site, snapshot))["kept_count"] == 3
        assert [one["kind"] for one in (await read(site, REPAIR))["differences"]] == ["key"]
        await restore(site, snapshot, revive=True)
        page = await read(site, REPAIR)
        assert {change["removed_with"] for change in page["changes"]} - {""} == {"team/", "auth/people/"}
        assert sorted((one["kind"], one["removed_with"]) for one in page["differences"]) == [
            ("key", "team/"),
            ("token", ""),
            ("token", "auth/people/"),
            ("token", "auth/people/"),
        ]

    run(test)


@pytest.mark.parametrize("base", ["", "team/"])
def test_mount_or_namespace_that_an_earlier_restore_removed_is_listed_as_not_compared(base: str) -> None:
    async def test(site: Site) -> None:
        await site.write("secret/data/first", data={})
        too_old = await save(site)
        await site.write("sys/namespaces/team")
        ids = await populate(site, base)
        snapshot = await save(site)
        await send(site, base, CASES["deleted user"], ids)
        await asyncio.sleep(30)
        await restore(site, too_old)
        for _ in range(2):
            await restore(site, snapshot)
            changes = {change["path"]: change for change in (await read_changes(site))[0]}
            change = changes[base or "auth/people/"]
            assert (change["effect"], change["affects_access"]) == ("rewound", True)
            assert "could not be compared" in change["detail"]
            assert await reported(site) == [REPAIR]

    run(test)


def test_return_to_the_safety_copy_lists_no_mount_or_namespace_that_the_restore_had_removed() -> None:
    async def test(site: Site) -> None:
        await site.write("secret/data/first", data={})
        too_old = await save(site)
        await site.write("sys/namespaces/team")
        await populate(site)
        await asyncio.sleep(30)
        await restore(site, too_old)
        (file,) = site.cluster.running_node().base.data_dir.glob("safety-copies/*.hfsnap")
        safety_copy = file.read_bytes()
        await restore(site, too_old)
        await restore(site, safety_copy)
        assert await listed(site) == set()

    run(test)


@pytest.mark.parametrize("cause", ["older release", "damage"])
def test_list_is_incomplete_after_a_restore_without_one_until_that_is_dismissed(cause: str) -> None:
    async def is_complete(site: Site) -> bool:
        return bool((await read(site, REPAIR))["lists_all_changes"])

    async def test(site: Site) -> None:
        await populate(site)
        await restore(site, await save(site))
        assert await is_complete(site)
        snapshot = await save(site)
        await delete(site, BOB)
        if cause == "damage":
            fault = mock.patch.object(UndoneSearch, "_compare_area", side_effect=ValueError)
        else:
            fault = mock.patch.object(Comparison, "_keep_differences")
        with fault:
            await restore(site, snapshot)
        await site.write(f"{REPAIR}/apply", ids=["uncompared"])
        assert (await listed(site), await is_complete(site)) == (set(), False)
        await restore(site, snapshot)
        assert not await is_complete(site)
        await site.write(f"{REPAIR}/dismiss", ids=["unlisted"])
        assert await is_complete(site)
        await restore(site, snapshot)
        assert await is_complete(site)

    run(test)


def test_promoted_secondary_of_a_restored_cluster_has_its_complete_list() -> None:
    async def test(site: Site, secondary: Site) -> None:
        await secondary.follow(site)
        await populate(site)
        snapshot = await save(site)
        await delete(site, BOB)
        await restore(site, snapshot)
        await asyncio.sleep(60)
        site.cluster.crash()
        await secondary.recover(f"{DR}/secondary/promote", force=True)
        assert await listed(secondary) == {f"revived {BOB}"}
        assert (await read(secondary, REPAIR))["lists_all_changes"]

    run_with_plugins(test, TransitEngine, UserpassMethod, count=2)

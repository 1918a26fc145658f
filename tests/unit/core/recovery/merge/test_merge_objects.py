"""`unsent apply` merges secrets, settings, identities and network rules as whole objects."""

import json
from typing import Any

import pytest
from support.node.core_node import CoreNode, run_due_work
from support.node.failover import Failover
from support.node.jobs import LeaderJobs
from support.node.kv import SavedSnapshots

from holdfast.engines.kv import KvEngine
from holdfast.engines.kv.sys_paths import kv_mounts
from holdfast.proto.errors import NotFound

DENY = {"Effect": "Deny", "Principal": {"AWS": "arn:aws:iam::000000000000:role/app"}, "Action": "*", "Resource": "*"}
POLICY = json.dumps({"Version": "2012-10-17", "Statement": [DENY]})
PLAIN = {"type": "kv", "options": {"version": "1"}}


async def write(node: CoreNode, path: str, /, **data: Any) -> Any:
    node.time += 0.01
    return await node.ask("update", path, data)


async def put(node: CoreNode, value: str, **parameters: Any) -> None:
    await write(node, "secret/data/x", data={"value": value}, **parameters)


async def get(node: CoreNode, name: str = "x", **parameters: Any) -> str:
    return (await node.ask("read", f"secret/data/{name}", parameters))["data"]["value"]


async def rotate_due(node: CoreNode, after_s: float = 30) -> None:
    await LeaderJobs(node, [KvEngine()]).run_periodic(after_s=after_s)


async def start() -> Failover:
    return await Failover.start(system=kv_mounts(SavedSnapshots(), lambda *_: None))


async def failover_with_secret() -> Failover:
    sites = await start()
    await write(sites.london, "secret/rotators/default", type="password")
    await put(sites.london, "common", version_id="1" * 32)
    return sites


@pytest.mark.parametrize(
    ("route", "data", "field"),
    [
        ("resource-policy", {"policy": POLICY}, "policy"),
        ("metadata", {"key": "transit/a"}, "key"),
        ("rotation", {"after_days": 30, "immediately": False}, "after_days"),
    ],
)
async def test_restriction_of_a_secret_that_the_primary_wrote_is_forced(route: str, data: Any, field: str) -> None:
    sites = await failover_with_secret()
    await write(sites.london, "sys/mounts/transit", type="transit")
    await write(sites.london, "transit/keys/a")
    await sites.promote()
    await write(sites.london, f"secret/{route}/x", **data)
    await put(sites.paris, "paris")
    assert await sites.listed() == {"secret/x": "write conflict"}
    await sites.unsent.apply(force=True)
    selector = {"details": True} if route == "metadata" else {}
    assert (await sites.paris.ask("read", f"secret/{route}/x", selector))[field] == data[field]
    assert [await get(sites.paris), await get(sites.paris, version=1)] == ["paris", "common"]
    assert await sites.listed() == {}


async def test_value_is_not_revived_without_its_resource_policy() -> None:
    sites = await failover_with_secret()
    await write(sites.london, "secret/resource-policy/x", policy=POLICY)
    await sites.promote()
    await put(sites.london, "london")
    await sites.paris.ask("delete", "secret/metadata/x")
    await sites.unsent.apply(force=True)
    assert await sites.listed() == {"secret/x": "write blocked"}


async def test_pending_version_does_not_become_current() -> None:
    sites = await failover_with_secret()
    await sites.promote()
    await put(sites.london, "untested", stages=["AWSPENDING"])
    await put(sites.paris, "paris")
    await sites.unsent.apply(force=True)
    assert [await get(sites.paris), await get(sites.paris, stage="AWSPENDING")] == ["paris", "untested"]
    assert await sites.listed() == {}


@pytest.mark.parametrize("is_destroyed", [False, True])
async def test_rollback_is_forced_unless_the_primary_destroyed_its_version(is_destroyed: bool) -> None:
    sites = await failover_with_secret()
    await put(sites.london, "withdrawn", version_id="2" * 32)
    await sites.promote()
    await write(sites.london, "secret/stages/x", stage="AWSCURRENT", move_to="1" * 32, remove_from="2" * 32)
    await put(sites.paris, "paris")
    if is_destroyed:
        await write(sites.paris, "secret/destroy/x", versions=[1])
    await sites.unsent.apply(force=True)
    assert await get(sites.paris) == ("paris" if is_destroyed else "common")
    assert await sites.listed() == ({"secret/x": "write blocked"} if is_destroyed else {})


async def test_value_that_the_primary_rotated_stays_current() -> None:
    sites = await failover_with_secret()
    await sites.promote()
    await put(sites.london, "london")
    await write(sites.paris, "secret/rotation/x")
    await rotate_due(sites.paris)
    rotated = await get(sites.paris)
    await sites.unsent.apply(force=True)
    assert [await get(sites.paris), await get(sites.paris, version=3)] == [rotated, "london"]
    assert await sites.listed() == {"secret/x": "write blocked"}


async def test_moved_secret_keeps_rotating() -> None:
    sites = await failover_with_secret()
    await write(sites.london, "secret/rotation/x", after_days=1, immediately=False)
    await sites.promote()
    await write(sites.london, "sys/kv/move", source="secret/x", destination="secret/y")
    await sites.unsent.apply(force=True)
    assert await sites.listed() == {}
    await rotate_due(sites.paris, 86_500)
    assert await get(sites.paris, "y") != "common"


@pytest.mark.parametrize("is_forced", [False, True])
async def test_restore_undoes_an_applied_change(is_forced: bool) -> None:
    sites = await failover_with_secret()
    await sites.promote()
    await put(sites.london, "london")
    if is_forced:
        await put(sites.paris, "paris")
    served, at = await get(sites.paris), sites.paris.runtime.now().isoformat()
    sites.paris.time += 1
    await sites.unsent.apply(force=is_forced)
    assert await get(sites.paris) == "london"
    await write(sites.paris, "sys/kv/restore", path="secret/x", at=at)
    assert await get(sites.paris) == served
    assert await sites.listed() == {}


async def test_force_keeps_purge_protection_and_what_it_protects() -> None:
    sites = await failover_with_secret()
    await write(sites.london, "secret/config", max_versions=5)
    await sites.promote()
    await write(sites.london, "secret/config", max_versions=7)
    await sites.london.ask("delete", "secret/metadata/x")
    await write(sites.paris, "secret/config", recovery_window="168h", purge_protection=True)
    await sites.unsent.apply(force=True)
    config = await sites.paris.ask("read", "secret/config")
    assert (config["max_versions"], config["purge_protection"]) == (7, True)
    assert await sites.listed() == {"secret/config": "write blocked", "secret/x": "delete blocked"}


async def test_unversioned_secret_that_the_primary_moved_is_not_overwritten() -> None:
    sites = await start()
    await write(sites.london, "sys/mounts/plain", **PLAIN)
    await write(sites.london, "plain/staging", value="only copy")
    await sites.promote()
    await write(sites.london, "plain/live", value="london")
    await write(sites.paris, "sys/kv/move", source="plain/staging", destination="plain/live")
    assert await sites.listed() == {"plain/live": "write conflict"}


async def test_secrets_of_a_disabled_mount_are_not_deleted_without_force() -> None:
    sites = await failover_with_secret()
    await sites.promote()
    await sites.london.ask("delete", "sys/mounts/secret")
    await run_due_work(sites.london.housekeeper())
    await sites.unsent.apply()
    assert await get(sites.paris) == "common"


OBJECTS = {
    "sys/policies/acl/reader": ({"policy": "# one"}, {"policy": "# two"}),
    "plain/x": ({"a": "1"}, {"a": "2"}),
    "secret/rotators/default": ({"type": "password"}, {"type": "password", "exclude_characters": "a"}),
    "identity/entity/name/ann": ({"policies": ["reader"]}, {"metadata": {"team": "web"}}),
    "identity/group/name/dev": ({"policies": ["reader"]}, {"metadata": {"team": "web"}}),
    "sys/network-rules/rule/web": ({"path": "plain/", "cidrs": ["::/0"]}, {"path": "plain/", "cidrs": ["::1/128"]}),
}
"""The parameters that create and change each object."""


async def failover_with_objects(*, are_common: bool) -> Failover:
    sites = await start()
    await write(sites.london, "sys/mounts/plain", **PLAIN)
    if not are_common:
        await sites.promote()
    for path, (created, _) in OBJECTS.items():
        await write(sites.london, path, **created)
    if are_common:
        await sites.promote()
    for path, (_, changed) in OBJECTS.items():
        await write(sites.london, path, **changed)
    return sites


async def test_objects_that_the_primary_deleted_return_only_with_force() -> None:
    sites = await failover_with_objects(are_common=True)
    for path in OBJECTS:
        await sites.paris.ask("delete", path)
    assert list((await sites.listed()).values()) == ["write conflict"] * len(OBJECTS)
    assert not (await sites.unsent.apply()).applied
    await sites.unsent.apply(force=True)
    for path in OBJECTS:
        assert await sites.paris.ask("read", path) == await sites.london.ask("read", path)


async def test_new_objects_need_force() -> None:
    sites = await failover_with_objects(are_common=False)
    assert list((await sites.listed()).values()) == ["write conflict"] * len(OBJECTS)
    assert not (await sites.unsent.apply()).applied
    await sites.unsent.apply(force=True)
    assert await sites.listed() == {}


async def test_objects_that_were_applied_and_then_deleted_return_only_by_their_id() -> None:
    sites = await failover_with_objects(are_common=False)
    await sites.unsent.apply(force=True)
    for path in OBJECTS:
        await sites.paris.ask("delete", path)
    result = await sites.unsent.apply(force=True)
    assert (result.applied, result.remaining) == ([], 0)
    [row] = (await sites.unsent.list_changes("sys/policies")).changes
    await sites.unsent.apply(ids=[row["id"]], force=True)
    assert (await sites.paris.ask("read", "sys/policies/acl/reader"))["policy"] == "# two"


async def add_alias(node: CoreNode, entity_id: str, name: str) -> None:
    accessor = (await node.ask("read", "sys/auth"))["token/"]["accessor"]
    await write(node, "identity/entity-alias", name=name, canonical_id=entity_id, mount_accessor=accessor)


async def test_alias_stays_with_the_primarys_entity() -> None:
    sites = await start()
    await sites.promote()
    ids = [(await write(node, "identity/entity"))["id"] for node in (sites.london, sites.paris)]
    await add_alias(sites.london, ids[0], "ann")
    await add_alias(sites.paris, ids[1], "ann")
    [row] = (await sites.unsent.apply(force=True)).skipped
    assert (row["path"], row["status"]) == (f"identity/entity/id/{ids[0]}", "blocked")
    with pytest.raises(NotFound):
        await sites.paris.ask("read", f"identity/entity/id/{ids[0]}")


async def test_forced_entity_keeps_the_primarys_alias_groups_and_disabling() -> None:
    sites = await start()
    ann = (await write(sites.london, "identity/entity", name="ann"))["id"]
    await write(sites.london, "identity/group/name/left", member_entity_ids=[ann])
    await sites.promote()
    await write(sites.london, "identity/entity/name/ann", metadata={"team": "web"})
    joined = await write(sites.london, "identity/group/name/joined", member_entity_ids=[ann])
    await add_alias(sites.paris, ann, "ann")
    await write(sites.paris, "identity/group/name/left", member_entity_ids=[])
    await write(sites.paris, "identity/entity/name/ann", disabled=True)
    await sites.unsent.apply(f"identity/entity/id/{ann}", force=True)
    await sites.unsent.apply(f"identity/group/id/{joined['id']}", force=True)
    entity = await sites.paris.ask("read", "identity/entity/name/ann")
    assert (entity["metadata"], entity["disabled"], entity["group_ids"]) == ({"team": "web"}, True, [joined["id"]])
    assert [alias["name"] for alias in entity["aliases"]] == ["ann"]
    assert await sites.listed() == {f"identity/entity/id/{ann}": "write blocked"}


async def test_new_groups_are_nested_in_any_order() -> None:
    sites = await start()
    await sites.promote()
    ids: list[str] = []
    for _ in range(8):
        ids.append((await write(sites.london, "identity/group", member_group_ids=ids[-1:]))["id"])
    await sites.unsent.apply(force=True)
    assert await sites.listed() == {}
    assert (await sites.paris.ask("read", f"identity/group/id/{ids[3]}"))["parent_group_ids"] == [ids[4]]


async def test_network_rules_are_applied_one_by_one() -> None:
    sites = await start()
    await write(sites.london, "sys/network-rules/rule/deleted", path="secret/a", cidrs=["::/0"])
    await sites.promote()
    await sites.london.ask("delete", "sys/network-rules/rule/deleted")
    await write(sites.london, "sys/network-rules/rule/london", path="secret/b", cidrs=["::/0"])
    await write(sites.paris, "sys/network-rules/rule/paris", path="secret/c", cidrs=["::/0"])
    await sites.unsent.apply(force=True)
    assert (await sites.paris.ask("read", "sys/network-rules"))["rules"].keys() == {"london", "paris"}
    assert await sites.listed() == {}


async def test_forced_quota_keeps_the_primarys_quotas() -> None:
    sites = await start()
    await write(sites.london, "sys/quotas/rate-limit/common", rate=1000, path="secret/a")
    await sites.promote()
    await write(sites.london, "sys/quotas/rate-limit/common", rate=2000, path="secret/a")
    await write(sites.paris, "sys/quotas/rate-limit/paris", rate=3000, path="secret/b")
    await sites.unsent.apply(force=True)
    rates = [(await sites.paris.ask("read", f"sys/quotas/rate-limit/{name}"))["rate"] for name in ("common", "paris")]
    assert rates == [2000, 3000]
    assert await sites.listed() == {"sys/quotas/rate-limit/paris": "delete blocked"}


async def test_mfa_enforcement_is_applied_with_its_method_and_keeps_the_primarys() -> None:
    sites = await start()
    await sites.promote()
    methods = {}
    for name, node in (("london", sites.london), ("paris", sites.paris)):
        methods[name] = (await write(node, "identity/mfa/method/totp", issuer=name))["method_id"]
        path = f"identity/mfa/login-enforcement/{name}"
        await write(node, path, mfa_method_ids=[methods[name]], auth_method_types=["approle"])
    await sites.unsent.apply("identity/mfa/login-enforcement/london", force=True)
    assert await sites.listed() == {}
    for name, method in methods.items():
        assert (await sites.paris.ask("read", f"identity/mfa/login-enforcement/{name}"))["mfa_method_ids"] == [method]
        assert (await sites.paris.ask("read", f"identity/mfa/method/totp/{method}"))["issuer"] == name

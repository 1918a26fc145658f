"""`sys/attention`: who sees what, its pages, and that every plugin with periodic work reports."""

import base64
from typing import Any

import pytest
from support.node.attention import attention_items, attention_paths, edit_mount
from support.node.core_node import CoreNode
from support.node.engines import rotation_node
from support.node.leases import issue_lease, lease_node

from holdfast.core.attention import engine
from holdfast.core.plugin.attention import RecordCheck
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.plugin.internal.hooks import resolve_hooks
from holdfast.proto.errors import InvalidArgument, PermissionDenied
from holdfast.server import plugins

EXEMPT = {
    ("auth", "approle"): "it only deletes secret IDs that logins already reject",
}
"""Why a built-in plugin's periodic work cannot be overdue in a way that matters."""


def test_every_plugin_with_periodic_work_reports_or_is_exempt() -> None:
    hooks = {(plugin.kind, plugin.type): resolve_hooks(plugin.engine) for plugin in plugins.load(())}
    assert {name for name, each in hooks.items() if each.periodic and not each.attention} == set(EXEMPT)


async def node_with_expired(*paths: str) -> CoreNode:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "team/sys/mounts/kv", {"type": "kv", "options": {"version": "2"}})
    for path in paths:
        await node.ask("update", path.replace("metadata", "data"), {"data": {"key": "value"}})
        await node.ask("update", path.replace("metadata", "attributes"), {"expires": "2020-01-01T00:00:00Z"})
    return node


async def token_with(node: CoreNode, rules: dict[str, str]) -> str:
    policy = "".join(
        f'path "{path}" {{ capabilities = {capabilities.split()} }}\n'.replace("'", '"')
        for path, capabilities in {"sys/attention": "read", **rules}.items()
    )
    await node.ask("update", "sys/policies/acl/p", {"policy": policy})
    return await node.token_by("auth/token/create", {"policies": ["p"]})


OPEN, HIDDEN, OF_TEAM = "secret/metadata/open/a", "secret/metadata/private/a", "team/kv/metadata/dir/a"


@pytest.mark.parametrize(
    ("rules", "visible"),
    [
        ({}, []),
        ({"secret/data/*": "read"}, []),
        ({"secret/metadata/": "list"}, []),
        ({"secret/metadata/*": "list", "secret/metadata/private/*": "deny"}, [OPEN]),
        ({"team/kv/*": "list"}, [OF_TEAM]),
    ],
)
async def test_caller_sees_only_what_it_may_list(rules: dict[str, str], visible: list[str]) -> None:
    node = await node_with_expired(OPEN, HIDDEN, OF_TEAM)
    assert await attention_paths(node, token=await token_with(node, rules)) == visible


@pytest.mark.parametrize(
    ("capabilities", "address", "is_shown"),
    [("read", "10.0.0.1:1", True), ("deny", "10.0.0.1:1", False), ("read", "192.0.2.1:1", False)],
)
async def test_error_is_shown_only_to_readers_of_the_object(capabilities: str, address: str, is_shown: bool) -> None:
    node = await rotation_node()
    await node.ask("update", "secret/metadata/app", {"max_versions": 5})
    await node.ask("update", "secret/rotation/app")
    await node.jobs.run_periodic(20)
    token = await token_with(node, {"secret/metadata/": "list", "secret/metadata/app": capabilities})
    rule = {"path": "secret/app", "cidrs": ["10.0.0.0/8"], "mode": "enforced"}
    await node.ask("update", "sys/network-rules/rule/office", rule, remote_address="10.0.0.1:1")
    (item,) = await attention_items(node, token=token, remote_address=address)
    assert ("no current value" if is_shown else "you need read") in item["last_error"]


async def test_report_needs_its_own_grant() -> None:
    node = await node_with_expired(OPEN)
    with pytest.raises(PermissionDenied):
        await attention_items(node, token=await node.token_by("auth/token/create", {"policies": ["default"]}))


async def test_namespace_prefix_and_lock_narrow_the_report() -> None:
    node = await node_with_expired(OPEN, HIDDEN, OF_TEAM)
    assert await attention_paths(node) == [OPEN, HIDDEN, OF_TEAM]
    assert await attention_paths(node, namespace="team") == ["kv/metadata/dir/a"]
    assert await attention_paths(node, prefix="secret/metadata/o") == [OPEN]
    await node.ask("update", "sys/namespaces/api-lock/lock/team")
    assert await attention_paths(node) == [OPEN, HIDDEN]


@pytest.mark.parametrize("pattern", ["kv", "kv/dir"])
async def test_network_rule_of_a_child_namespace_applies(pattern: str) -> None:
    node = await node_with_expired(OF_TEAM)
    rule = {"path": pattern, "cidrs": ["10.0.0.0/8"], "mode": "enforced"}
    await node.ask("update", "team/sys/network-rules/rule/office", rule, remote_address="10.0.0.1:1")
    assert await attention_paths(node, remote_address="10.0.0.1:1") == [OF_TEAM]
    assert await attention_paths(node, remote_address="192.0.2.1:1") == []


@pytest.mark.parametrize("size", [5, 6, 7, 8])
async def test_pages_list_each_item_once_and_hide_their_position(monkeypatch: pytest.MonkeyPatch, size: int) -> None:
    names = ("a", "a/b", "a/b/c", "d", "e/f", "e/g")
    paths = [f"{mount}/metadata/private/{name}" for mount in ("secret", "team/kv") for name in names]
    node = await node_with_expired(*paths)
    monkeypatch.setattr(engine, "RECORDS_MAX", size)
    assert await attention_paths(node) == paths
    cursor = (await node.ask("read", "sys/attention"))["next"]
    assert b"secret" not in base64.urlsafe_b64decode(cursor)
    for damaged in (cursor[4:], cursor[:-8], "é", "AAAA"):
        with pytest.raises(InvalidArgument, match="begin without"):
            await node.ask("read", "sys/attention", {"after": damaged})


async def test_failing_revocation_is_listed_for_sudo_until_it_succeeds() -> None:
    node = await lease_node(failures=1)
    await node.ask("update", "sys/namespaces/team")
    await issue_lease(node)
    assert await attention_items(node) == []
    for _ in range(8):  # it becomes irrevocable
        node.jobs.advance(700)
        await node.jobs.expire_leases()
        (item,) = await attention_items(node)
        assert (item["kind"], item["reason"], bool(item["last_error"])) == ("lease", "not_revoked", True)
    for capabilities, visible in (("list", []), ("list sudo", [item])):
        token = await token_with(node, {"sys/leases/lookup/lease/*": capabilities})
        assert await attention_items(node, token=token) == visible
    assert await attention_items(node, namespace="team") == []
    await node.ask("update", "lease/config/r", {"failures": 0})
    await node.ask("update", "sys/leases/revoke", {"lease_id": item["path"]})
    await node.jobs.expire_leases()
    assert await attention_items(node) == []


async def test_damaged_record_is_listed_and_hides_no_other() -> None:
    node = await node_with_expired(OPEN, HIDDEN)
    async with edit_mount(node, "secret/") as view:
        view.put("meta/damaged", b"\xc1")
    assert await attention_paths(node) == ["secret/", OPEN, HIDDEN]


async def test_error_text_of_a_defective_check_is_not_shown() -> None:
    def inspect(*_arguments: Any) -> Any:
        raise KeyError("a password")

    class Defective(LeaseEngine):
        attention = (RecordCheck("config", inspect),)

    (item,) = await attention_items(await lease_node(Defective()))
    assert (item["reason"], item["last_error"]) == ("unchecked", "the plugin's check raised KeyError")

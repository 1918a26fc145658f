"""The rights that depend on Vault mode: requests, caches, analyses and the preview agree in both modes."""

import itertools
import random
from typing import Any

import pytest
from support.node.audit_search import AuditedNode, audited_node, rule
from support.node.core_node import CoreNode

from holdfast.core.plugin import Operation
from holdfast.core.policy.acl import AccessRequest, Acl
from holdfast.core.policy.rules import read
from holdfast.core.vault_mode.preview import find_impacts
from holdfast.proto.errors import FailedPrecondition, NotFound, PermissionDenied
from holdfast.server import plugins

MODE = "sys/config/vault-mode"
PASSWORD = {"password": "correct-horse"}
PROJECT = "secret/data/{{identity.entity.metadata.project}}/*"


async def log_in(node: AuditedNode, policy: str, project: str = "group/app") -> dict[str, Any]:
    await node.ask("update", "sys/policies/acl/app", {"policy": policy, "allow_slashes_in_identity_templates": True})
    await node.ask("update", "sys/auth/userpass")
    await node.ask("update", "auth/userpass/users/ann", {**PASSWORD, "token_policies": "app"})
    auth = await node.auth("auth/userpass/login/ann", PASSWORD, token="")
    await node.ask("update", f"identity/entity/id/{auth['entity_id']}", {"metadata": {"project": project}})
    return auth


async def is_allowed(node: CoreNode, token: str, operation: str, path: str, data: Any = None) -> bool:
    try:
        await node.ask(operation, path, data, token=token)
    except PermissionDenied:
        return False
    except NotFound:
        pass
    return True


@pytest.mark.mode_difference("sudo", "lists")
@pytest.mark.parametrize(
    ("policy", "operation", "path", "in_vault_mode"),
    [
        (rule("secret/metadata/*", "list") + rule("secret/metadata/a/*", "read"), "list", "secret/metadata/a/", True),
        (rule("secret/*", "deny") + rule("secret/metadata/+/*", "list"), "list", "secret/metadata/a/", False),
        (rule("auth/token/create-orphan", "update"), "update", "auth/token/create-orphan", True),
    ],
    ids=["list widens", "list narrows", "sudo"],
)
async def test_vault_mode_change_applies_immediately_everywhere(
    policy: str, operation: str, path: str, in_vault_mode: bool, vault_mode: bool, is_covered: bool
) -> None:
    async with audited_node(None) as node:
        for name in ("a/key", "group/app/key"):
            await node.ask("update", f"secret/data/{name}", {"data": {"key": "value"}})
        auth = await log_in(node, policy)
        token, query = auth["client_token"], {"path": path, "operation": operation}
        for enabled in (not vault_mode, vault_mode, not vault_mode):
            expected = (enabled and is_covered) is in_vault_mode
            preview = await node.ask("update", MODE, {"enabled": enabled, "dry_run": True})
            named = [(one["policy"], one["access"]) for one in preview["policies"]]
            assert named == [("app", "widens" if expected else "narrows")]
            await node.ask("update", MODE, {"enabled": enabled})
            assert [await is_allowed(node, token, operation, path) for _ in range(4)] == [expected] * 4
            why = await node.ask("update", "sys/why-denied", {**query, "accessor": auth["accessor"]})
            assert why["allowed"] is expected
            found = await node.analyze("path", **query)
            assert (auth["accessor"] in [one["accessor"] for one in found["tokens"]]) is expected
            assert ("app" in [one["name"] for one in found["policies"]]) is expected
            listed = (await node.ask("update", "sys/capabilities", {"token": token, "path": path}))["capabilities"]
            assert operation == "update" or (operation in listed) is expected


@pytest.mark.parametrize("project", ["+", "*", "group/+", "+/app", "group/*", "", "/"])
async def test_a_value_never_acts_as_a_wildcard(project: str) -> None:
    async with audited_node(None) as node:
        await node.ask("update", MODE, {"enabled": True})
        policy = rule(PROJECT, "read") + rule("secret/data{{identity.entity.metadata.project}}*", "read")
        token = (await log_in(node, policy, project))["client_token"]
        assert not await is_allowed(node, token, "read", "secret/data/group/app/key")


async def test_a_slash_cannot_turn_a_literal_plus_into_a_wildcard() -> None:
    async with audited_node(None) as node:
        await node.ask("update", MODE, {"enabled": True})
        auth = await log_in(node, rule("secret/data/{{identity.entity.metadata.project}}+/key", "read"), "group/")
        assert not await is_allowed(node, auth["client_token"], "read", "secret/data/group/app/key")


def all_plugins() -> CoreNode:
    return CoreNode(engines=[plugin.engine for plugin in plugins.load(())])


@pytest.mark.mode_difference("create and update")
async def test_vault_mode_changes_create_and_update_authorization(applies: bool) -> None:
    node = await all_plugins().bootstrap()
    await node.ask("update", "sys/mounts/database", {"type": "database"})
    await node.ask("update", "sys/policies/acl/editor", {"policy": rule("*", "update")})
    token = await node.token_by("auth/token/create", {"policies": "editor"})
    assert await is_allowed(node, token, "update", "sys/policies/acl/new", {"policy": "# empty"}) is applies
    role = "update", "database/roles/new", {"db_name": "a", "creation_statements": "SELECT 1"}
    assert await is_allowed(node, token, *role) is not applies
    await node.ask(*role)
    assert [await is_allowed(node, token, *role) for _ in range(3)] == [True] * 3
    await node.ask("delete", "database/roles/new")
    assert await is_allowed(node, token, *role) is not applies, "a cached decision must not outlive the role"


async def test_create_orphan_without_sudo_grants_no_other_policy() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", MODE, {"enabled": True})
    await node.ask("update", "sys/policies/acl/app", {"policy": rule("auth/token/create-orphan", "update")})
    token = await node.token_by("auth/token/create", {"policies": "app"})
    assert (await node.auth("auth/token/create-orphan", {"policies": "app"}, token=token))["orphan"]
    with pytest.raises(PermissionDenied):
        await node.auth("auth/token/create-orphan", {"policies": "admin"}, token=token)


@pytest.mark.parametrize("enabled", [False, True])
async def test_renewal_after_a_role_gained_a_policy(enabled: bool) -> None:
    node = await all_plugins().bootstrap()
    await node.ask("update", MODE, {"enabled": enabled})
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    await node.ask("update", "auth/approle/role/app", {"token_policies": "a", "token_period": "1h"})
    login = await node.ask("read", "auth/approle/role/app/role-id")
    login["secret_id"] = (await node.ask("update", "auth/approle/role/app/secret-id"))["secret_id"]
    token = await node.token_by("auth/approle/login", login, token="")
    await node.ask("update", "auth/approle/role/app", {"token_policies": "a,b"})
    if enabled:
        assert "b" not in (await node.auth("auth/token/renew-self", token=token))["policies"]
    else:
        with pytest.raises(FailedPrecondition, match="policies for this login have changed"):
            await node.auth("auth/token/renew-self", token=token)


async def test_preview_names_policies_in_all_namespaces() -> None:
    node = await all_plugins().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "team/sys/mounts/db", {"type": "database"})
    policies = {
        "sys/policies/acl/parent": rule("team/db/roles/app-*", "create"),
        "sys/policies/acl/unaffected": rule("team/db/*", "create", "update") + rule("secret/*", "read", "list"),
        "team/sys/policies/acl/a/editor": rule("+/roles/+", "update"),
    }
    for path, text in policies.items():
        await node.ask("update", path, {"policy": text})
    preview = await node.ask("update", MODE, {"enabled": True, "dry_run": True})
    assert [(one["namespace"], one["policy"], one["access"], one["example"]) for one in preview["policies"]] == [
        ("", "parent", "widens", "create team/db/roles/app-x"),
        ("team/", "a/editor", "narrows", "create db/roles/x"),
    ]


def test_preview_finds_every_changed_list() -> None:
    rng, changed = random.Random(1), 0
    folders = ["/".join(names) + "/" for depth in (1, 2, 3, 4) for names in itertools.product("abx", repeat=depth)]

    def random_rule() -> str:
        pattern = "/".join(rng.choices("ab+", k=rng.randint(1, 3)))
        return rule(pattern + rng.choice(["", "/", "/*", "/*", "/a*"]), rng.choice(["list", "list", "read", "deny"]))

    for _ in range(200):
        policies = {name: read(random_rule()) for name in ("one", "two")}
        off, on = (Acl.union([Acl(policies)], vault_mode=mode) for mode in (False, True))
        lists = [AccessRequest(folder, Operation.LIST) for folder in folders]
        widens = {on.decide(one).allowed for one in lists if on.decide(one).allowed != off.decide(one).allowed}
        assert {impact.widens for impact in find_impacts(policies, ())} == widens, [
            (one.pattern, one.capabilities) for rules in policies.values() for one in rules
        ]
        changed += bool(widens)
    assert changed >= 5

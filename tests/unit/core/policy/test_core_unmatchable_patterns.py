"""A policy rule or token role pattern that can never match is reported when it is written, and by `diagnose`."""

import re

import pytest
from support.node.core_node import CoreNode
from support.node.stored_state import findings

from holdfast.common import insecure
from holdfast.proto.errors import InvalidArgument, PermissionDenied

POLICY = 'path "cubbyhole/*" { capabilities = ["list"] }\npath "%s" { capabilities = ["%s"] }'


@pytest.mark.parametrize(
    "path",
    [
        "secret//data/*",
        "//secret/*",
        "secret/data/../admin",
        "secret/./*",
        "secret/{{identity.entity.alias.name}}",
        "secret/*/password",
        "{{identity.entity.id}}*/b",
        r"secret/data/a\tb",
        "secret/data/{{identity.entity.id}}//*",
        "secret/data/{{identity.entity.aliases.userpass.name}}",
        "secret/data/{{identity.entity.aliases.auth_userpass_00000000.name}}",
    ],
)
async def test_a_rule_that_can_never_match_causes_a_warning(path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/userpass")
    write = node.request("update", "sys/policies/acl/old", {"policy": POLICY % (path, "read")})
    (warning,) = (await node.core.handle(write)).warnings
    assert re.match("line 2: .* (can never match|only as the last character)", warning)
    monkeypatch.setattr(insecure, "is_forbidden", lambda: True)
    with pytest.raises(InvalidArgument, match=re.escape(warning)):
        await node.core.handle(write)
    assert not (await node.ask("update", "sys/policy-validate", dict(write.data)))["valid"]
    token = await node.token_by("auth/token/create", {"policies": "old", "no_default_policy": True})
    assert (await node.ask("update", "sys/capabilities", {"token": token, "paths": "cubbyhole/"}))["capabilities"] == [
        "list"
    ]
    assert await findings(node) == [("sys/policies/acl/old", "fail")]


@pytest.mark.parametrize("path", ["*", "/secret/*", "secret/metadata/", "secret/+/.*", "secret/..*", "+/data/a b"])
async def test_a_rule_that_can_match_is_accepted(path: str) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/policies/acl/new", {"policy": POLICY % (path, "read")})
    assert await findings(node) == []


async def test_an_accessor_must_belong_to_the_policys_namespace() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "team/sys/auth/userpass")
    accessor = (await node.ask("read", "team/sys/auth/userpass"))["accessor"]
    policy = {"policy": POLICY % (f"secret/data/{{{{identity.entity.aliases.{accessor}.name}}}}", "read")}
    assert (
        "mount accessor" in (await node.core.handle(node.request("update", "sys/policies/acl/own", policy))).warnings[0]
    )
    await node.ask("delete", "sys/policies/acl/own")
    await node.ask("update", "team/sys/policies/acl/own", policy)
    assert await findings(node) == []
    await node.ask("delete", "team/sys/auth/userpass")
    assert await findings(node) == [("team/sys/policies/acl/own", "fail")]


@pytest.mark.parametrize(
    "text",
    [
        'path "a" { capabilities = ["update"], denied_parameters = { "b" = ["*"] } }',
        'path "a" { capabilities = ["update"], denied_parameters = { "b" = ["c*d"] } }',
    ],
)
async def test_a_rule_that_denies_less_than_it_appears_to_causes_a_warning(text: str) -> None:
    node = await CoreNode().bootstrap()
    assert (await node.core.handle(node.request("update", "sys/policies/acl/weak", {"policy": text}))).warnings
    assert await findings(node) == [("sys/policies/acl/weak", "warn")]


async def test_a_glob_in_disallowed_policies_causes_a_warning_and_denies(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await CoreNode().bootstrap()
    for name in ("allowed_policies", "disallowed_policies"):
        await node.ask("delete", "auth/token/roles/ci")
        (warning,) = (await node.core.handle(node.request("update", "auth/token/roles/ci", {name: "admin-*"}))).warnings
        assert f"use {name}_glob" in warning
    await node.auth("auth/token/create/ci", {"policies": "web"})
    with pytest.raises(PermissionDenied):
        await node.auth("auth/token/create/ci", {"policies": "admin-db"})
    assert await findings(node) == [("auth/token/roles/ci", "warn")]
    monkeypatch.setattr(insecure, "is_forbidden", lambda: True)
    with pytest.raises(InvalidArgument, match="use disallowed_policies_glob"):
        await node.ask("update", "auth/token/roles/ci")

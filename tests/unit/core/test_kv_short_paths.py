"""Audit search, access analysis and policy validation understand a KV secret's short path."""

from functools import partial
from itertools import product
from pathlib import Path

import pytest
from support.node.audit_search import audited_node, rule

from holdfast.common.kv_paths import MOUNT_ROUTES, SECRET_ROUTES, KvPath
from holdfast.engines.kv import KvEngine

PATTERNS = [spec.pattern for spec in KvEngine().paths()]


def test_resolver_has_the_routes_of_the_engine() -> None:
    assert {f"{route}/{{path...}}" for route in SECRET_ROUTES} == {p for p in PATTERNS if "{path...}" in p}
    assert {*SECRET_ROUTES, *MOUNT_ROUTES} == {pattern.partition("/")[0] for pattern in PATTERNS}


def test_every_prefix_of_a_route_is_an_api_pattern() -> None:
    for pattern in PATTERNS:
        assert KvPath("secret/", pattern).is_api_path
        assert all(KvPath("secret/", f"{pattern[:end]}*").is_api_pattern for end in range(len(pattern) + 1))


@pytest.mark.parametrize("state", ["enabled", "disabled", "in a child namespace"])
async def test_audit_search_finds_every_route_by_short_path(tmp_path: Path, state: str) -> None:
    async with audited_node(tmp_path) as node:
        await node.ask("update", "sys/namespaces/child")
        namespace = "child/" if state == "in a child namespace" else ""
        await node.ask("update", f"{namespace}sys/mounts/apps/kv", {"type": "kv"})
        names = ("team/a", "data/b", "backup/c", "config/d")
        for route, name in product(SECRET_ROUTES, (*names, "team/other")):
            await node.attempt("read", f"{namespace}apps/kv/{route}/{name}")
        if state == "disabled":
            await node.ask("delete", "sys/mounts/apps/kv")
        for name in names:
            result = await node.search(path=f"apps/kv/{name}", recursive=bool(namespace))
            assert {entry["path"] for entry in result["entries"]} == {f"apps/kv/{r}/{name}" for r in SECRET_ROUTES}


@pytest.mark.parametrize(
    ("operation", "typed", "evaluated"),
    [
        ("read", "secret/team/db", "secret/data/team/db"),
        ("read", "secret/config/db", "secret/data/config/db"),
        ("list", "secret/team/", "secret/metadata/team/"),
        ("list", "secret/", "secret/metadata/"),
        ("read", "secret/data/team/db", "secret/data/team/db"),
        ("read", "plain/team/db", "plain/team/db"),
    ],
)
async def test_access_queries_evaluate_the_api_path(tmp_path: Path, operation: str, typed: str, evaluated: str) -> None:
    async with audited_node(tmp_path) as node:
        await node.ask("update", "sys/mounts/plain", {"type": "kv", "options": {"version": "1"}})
        await node.write_policy("team", rule(evaluated, operation))
        query = {"path": typed, "operation": operation}
        access = await node.ask("update", "sys/access-analysis/path", query)
        explanation = await node.ask("update", "sys/why-denied", query | {"policies": "team"})
        assert [policy["name"] for policy in access["policies"]] == ["team"]
        assert explanation["allowed"]
        for result in (access, explanation):
            assert result["path"] == evaluated
            assert any(evaluated in note for note in result.get("notes", ())) == (typed != evaluated)


async def test_policy_with_short_path_causes_a_warning(tmp_path: Path) -> None:
    short = ("team/*", "team", "te*", "config/db", "{{identity.entity.id}}/*")
    valid = ("secret/*", "secret/+/team/*", "secret/data/team/*", "secret/config", "plain/team/*", "absent/team/*")
    text = "\n".join(rule(path, "read").replace("\n", " ") for path in (*(f"secret/{name}" for name in short), *valid))
    async with audited_node(tmp_path) as node:
        await node.ask("update", "sys/mounts/plain", {"type": "kv", "options": {"version": "1"}})
        result = await node.ask("update", "sys/policy-validate", {"policy": text})
        written = await node.core.handle(node.request("update", "sys/policies/acl/a", {"policy": text}))
        assert result["valid"]
        for name, problem, warning in zip(short, result["problems"], written.warnings, strict=True):
            assert f'"secret/data/{name}"' in problem["message"]
            assert warning == f"line {problem['line']}: {problem['message']}"
        from_vault_client = node.request("update", "sys/policies/acl/a", {"policy": text}, vault_api=True)
        assert not (await node.core.handle(from_vault_client)).warnings


async def test_policy_that_lists_the_bare_mount_causes_a_warning() -> None:
    async with audited_node(None) as node:
        result = await node.ask("update", "sys/policy-validate", {"policy": rule("secret/", "list")})
        assert '"secret/metadata/"' in result["problems"][0]["message"]


@pytest.mark.parametrize(("namespace", "prefix"), [("", "a/b/"), ("a", "b/"), ("a/b", "")])
async def test_short_path_may_begin_with_child_namespaces(tmp_path: Path, namespace: str, prefix: str) -> None:
    short, api = f"{prefix}apps/kv/team/db", f"{prefix}apps/kv/data/team/db"
    async with audited_node(tmp_path) as node:
        for parent, name in (("", "a"), ("a/", "b"), ("a/", "sibling")):
            await node.ask("update", f"{parent}sys/namespaces/{name}")
            await node.ask("update", f"{parent}{name}/sys/mounts/apps/kv", {"type": "kv"})
            await node.attempt("read", f"{parent}{name}/apps/kv/data/team/db")
        for typed in (short, api, f"/v1/{api}", f"{prefix}apps/kv/te*", f"{prefix}*"):
            entries = (await node.search(path=typed, operation="read", namespace=namespace))["entries"]
            assert [entry["namespace"] + entry["path"] for entry in entries] == ["a/b/apps/kv/data/team/db"], typed

        await node.write_policy("team", rule(api, "read"), namespace)
        ask = partial(node.ask, "update", namespace=namespace)
        assert (await ask("sys/why-denied", {"path": short, "policies": "team"}))["allowed"]
        assert api in (await ask("sys/access-analysis/path", {"path": short}))["notes"][0]
        (problem,) = (await ask("sys/policy-validate", {"policy": rule(short, "read")}))["problems"]
        assert f'"{api}"' in problem["message"]

"""ACL policies: capabilities, immediate effect of changes, and denial explanations."""

import asyncio
import itertools
import threading
from datetime import UTC, datetime
from typing import Any
from unittest import mock

import pytest
from support.node.core_node import CoreNode

from holdfast.core import tokens
from holdfast.core.mounts.scope import ROOT
from holdfast.core.policy import store
from holdfast.core.policy.acl import AccessRequest, Acl
from holdfast.core.policy.rules import read
from holdfast.core.request import Operation
from holdfast.core.tokens import TokenEntry, tokens_prefix
from holdfast.proto.errors import (
    Inconsistent,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unimplemented,
)
from holdfast.storage.transaction import Transaction


async def token_of(node: CoreNode, *policies: str) -> str:
    txn = Transaction(node.consensus, node.barrier)
    entry = TokenEntry(
        accessor="acc-" + "-".join(policies), policies=policies, created=datetime(2026, 1, 1, tzinfo=UTC)
    )
    token = await tokens.create(txn.view(tokens_prefix(ROOT)), entry, lambda size: bytes(range(size)))
    await node.consensus.propose(txn.batch(), timeout_s=1)
    return token


async def with_policy(text: str) -> tuple[CoreNode, str]:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/policies/acl/app", {"policy": text})
    return node, await token_of(node, "app")


def rule(path: str, *capabilities: str) -> str:
    listed = ", ".join(f'"{capability}"' for capability in capabilities)
    return f'path "{path}" {{ capabilities = [{listed}] }}\n'


async def test_token_has_exactly_its_policy_capabilities() -> None:
    node, token = await with_policy(rule("secret/data/app/*", "create", "read"))
    await node.ask("update", "secret/data/app/x", {"data": {"a": 1}}, token=token)
    assert (await node.ask("read", "secret/data/app/x", token=token))["data"] == {"a": 1}
    for operation, path in (
        ("update", "secret/data/app/x"),  # it exists now, so this needs "update"
        ("read", "secret/data/other"),
        ("delete", "secret/data/app/x"),
        ("list", "secret/metadata/app"),
        ("read", "sys/mounts"),
        ("read", "nowhere/at/all"),
    ):
        data = {"data": {"a": 2}} if operation == "update" else {}
        with pytest.raises(PermissionDenied) as refused:
            await node.ask(operation, path, data, token=token)
        assert path not in str(refused.value)
    assert (await node.ask("read", "secret/data/app/x"))["data"] == {"a": 1}


async def test_list_is_authorized_with_trailing_slash() -> None:
    node, token = await with_policy(rule("secret/metadata/a/*", "list") + rule("secret/metadata/b", "list"))
    for name in ("a", "b", "c"):
        await node.ask("update", f"secret/data/{name}/x", {"data": {}})
    for path in ("secret/metadata/a", "secret/metadata/a/", "secret/metadata/b", "secret/metadata/b/"):
        assert await node.ask("list", path, token=token) == {"keys": ["x"]}
    with pytest.raises(PermissionDenied):
        await node.ask("list", "secret/metadata/c", token=token)


async def test_segment_wildcard_rule_covers_list_if_it_mentions_list() -> None:
    for rules, allowed in (
        (rule("secret/metadata/+", "list"), True),
        (rule("secret/metadata/*", "list") + rule("secret/metadata/+", "read"), True),
        (rule("secret/metadata/*", "list") + rule("secret/metadata/+", "deny"), False),
        (rule("secret/+", "list"), False),
    ):
        node, token = await with_policy(rules)
        await node.ask("update", "secret/data/app/x", {"data": {}})
        if allowed:
            assert await node.ask("list", "secret/metadata/app", token=token) == {"keys": ["x"]}
        else:
            with pytest.raises(PermissionDenied):
                await node.ask("list", "secret/metadata/app", token=token)


async def test_authorized_caller_gets_not_found() -> None:
    node, token = await with_policy(rule("nowhere/*", "read") + rule("sys/mounts", "delete"))
    with pytest.raises(NotFound):
        await node.ask("read", "nowhere/x", token=token)
    with pytest.raises(Unimplemented):
        await node.ask("delete", "sys/mounts", token=token)


async def test_unauthorized_caller_gets_no_error_details() -> None:
    node, token = await with_policy(rule("secret/*", "read"))
    auth = await node.auth("auth/token/create", {"policies": ["p"], "type": "batch", "no_default_policy": True})
    for asked, who in (("sys/policies/acl/Admin", token), ("cubbyhole/x", auth["client_token"])):
        with pytest.raises(PermissionDenied):
            await node.ask("update", asked, {"policy": "-"}, token=who)


async def test_policy_name_is_lowercased_and_cannot_bypass_rules() -> None:
    allowed = rule("sys/policies/acl/*", "create", "read") + rule("sys/policies/acl/admin", "deny")
    node, token = await with_policy(allowed)
    await node.ask("update", "sys/policies/acl/Team", {"policy": rule("a", "read")}, token=token)
    assert (await node.ask("read", "sys/policies/acl/TEAM", token=token))["name"] == "team"
    assert "team" in (await node.ask("list", "sys/policies/acl"))["keys"]
    with pytest.raises(PermissionDenied):
        await node.ask("update", "sys/policies/acl/Admin", {"policy": rule("a", "read")}, token=token)


async def test_policy_change_applies_to_next_request() -> None:
    node, token = await with_policy(rule("secret/data/x", "read"))
    await node.ask("update", "secret/data/x", {"data": {}})
    await node.ask("read", "secret/data/x", token=token)
    await node.ask("update", "sys/policies/acl/app", {"policy": rule("secret/data/x", "deny")})
    with pytest.raises(PermissionDenied):
        await node.ask("read", "secret/data/x", token=token)
    await node.ask("update", "sys/policies/acl/app", {"policy": rule("secret/data/*", "read")})
    await node.ask("read", "secret/data/x", token=token)
    await node.ask("delete", "sys/policies/acl/app")
    with pytest.raises(PermissionDenied):
        await node.ask("read", "secret/data/x", token=token)


async def test_sudo_path_requires_sudo_and_capability() -> None:
    asked = {"path": "a", "policies": "default"}
    node, token = await with_policy(rule("sys/why-denied", "update"))
    with pytest.raises(PermissionDenied):
        await node.ask("update", "sys/why-denied", asked, token=token)
    await node.ask("update", "sys/policies/acl/app", {"policy": rule("sys/why-denied", "update", "sudo")})
    await node.ask("update", "sys/why-denied", asked, token=token)


async def test_policy_list_read_and_delete_match_vault() -> None:
    node = await CoreNode().bootstrap()
    text = rule("a", "read")
    await node.ask("update", "sys/policies/acl/web-app", {"policy": text})
    assert (await node.ask("list", "sys/policies/acl"))["keys"] == ["default", "root", "web-app"]
    assert (await node.ask("read", "sys/policy"))["policies"] == ["default", "root", "web-app"]
    assert await node.ask("read", "sys/policy/web-app") == {"name": "web-app", "policy": text, "rules": text}
    assert "lookup-self" in (await node.ask("read", "sys/policies/acl/default"))["policy"]
    await node.ask("delete", "sys/policies/acl/web-app")
    await node.ask("delete", "sys/policies/acl/web-app")
    with pytest.raises(NotFound):
        await node.ask("read", "sys/policies/acl/web-app")
    for name in ("root", "default"):
        with pytest.raises(InvalidArgument):
            await node.ask("delete", f"sys/policies/acl/{name}")
    with pytest.raises(InvalidArgument):
        await node.ask("update", "sys/policies/acl/root", {"policy": text})
    with pytest.raises(InvalidArgument, match="line 1, column"):
        await node.ask("update", "sys/policies/acl/bad", {"policy": "path"})
    assert (await node.ask("list", "sys/policies/acl"))["keys"] == ["default", "root"]


async def test_letter_case_cannot_bypass_rule_on_policy_path() -> None:
    node, token = await with_policy(
        rule("sys/policies/acl/*", "create", "read", "update", "delete")
        + rule("sys/policies/acl/admin", "deny")
        + rule("sys/policy/*", "update", "delete")
        + rule("sys/policy/admin", "deny")
    )
    await node.ask("update", "sys/policies/acl/admin", {"policy": rule("a", "read")})
    for name in ("admin", "Admin", "ADMIN", " admin", "admin "):
        for below in ("sys/policies/acl", "sys/policy"):
            with pytest.raises((PermissionDenied, InvalidArgument)):
                await node.ask("update", f"{below}/{name}", {"policy": rule("*", "sudo")}, token=token)
            with pytest.raises((PermissionDenied, InvalidArgument)):
                await node.ask("delete", f"{below}/{name}", token=token)
    assert (await node.ask("read", "sys/policies/acl/admin"))["policy"] == rule("a", "read")


async def test_caller_cannot_choose_between_create_and_update() -> None:
    node, token = await with_policy(rule("secret/*", "create"))
    await node.ask("update", "secret/data/x", {"data": {"a": 1}})
    for operation in ("create", "update"):
        with pytest.raises(PermissionDenied):
            await node.ask(operation, "secret/destroy/x", {"versions": [1]}, token=token)
    assert (await node.ask("read", "secret/data/x"))["data"] == {"a": 1}


async def test_list_explanation_matches_authorization_decision() -> None:
    node, token = await with_policy(rule("secret/metadata/app", "list"))
    assert (await why(node, path="secret/metadata/app", operation="list"))["allowed"]
    node, token = await with_policy(rule("secret/metadata/app/", "list"))
    await node.ask("update", "secret/data/app/x", {"data": {"a": 1}})
    assert await node.ask("list", "secret/metadata/app", token=token) == {"keys": ["x"]}
    assert (await why(node, path="secret/metadata/app", operation="list"))["allowed"]


async def test_capabilities_reports_token_permissions() -> None:
    node, token = await with_policy(rule("secret/data/*", "read", "list") + rule("secret/data/x", "deny"))
    await node.ask("update", "sys/policies/acl/self", {"policy": rule("sys/capabilities-self", "update")})
    both = await token_of(node, "app", "self")
    asked = {"paths": ["secret/data/a", "secret/data/x", "sys/mounts"]}
    expected = {"secret/data/a": ["list", "read"], "secret/data/x": ["deny"], "sys/mounts": ["deny"]}
    assert await node.ask("update", "sys/capabilities-self", asked, token=both) == expected
    assert await node.ask("update", "sys/capabilities-accessor", asked | {"accessor": "acc-app"}) == expected
    one = await node.ask("update", "sys/capabilities-self", {"paths": "secret/data/a"}, token=both)
    assert one["capabilities"] == ["list", "read"]
    assert (await node.ask("update", "sys/capabilities-self", {"paths": "a"}))["capabilities"] == ["root"]
    assert token not in str(one)


def why(node: CoreNode, **asked: Any) -> Any:
    return node.ask("update", "sys/why-denied", {"accessor": "acc-app", **asked})


async def test_denial_explanation_lists_evaluated_rules() -> None:
    node, _ = await with_policy(
        "# the app\n" + rule("secret/data/*", "read", "update") + rule("secret/data/app/+", "read")
    )
    told = await why(node, path="secret/data/app/x", operation="update")
    assert not told["allowed"]
    assert told["reason"] == "missing_capability"
    assert told["missing_capability"] == "update"
    assert told["deciding_rule"] == {
        "path": "secret/data/app/+",
        "capabilities": ["read"],
        "from": [{"policy": "app", "line": 3}],
    }
    assert [one["path"] for one in told["other_rules"]] == ["secret/data/*"]
    assert (await why(node, path="elsewhere"))["reason"] == "no_rule"
    assert (await why(node, path="secret/data/other"))["allowed"]
    with pytest.raises(NotFound):
        await node.ask("update", "sys/why-denied", {"accessor": "nobody", "path": "a"})


async def test_a_stored_policy_that_does_not_parse_fails_the_request() -> None:
    node, token = await with_policy(rule("a", "read"))
    txn = Transaction(node.consensus, node.barrier)
    txn.put("shared/core/policy/app", b"\xc1")
    await node.consensus.propose(txn.batch(), timeout_s=1)
    with pytest.raises(Inconsistent):
        await node.ask("read", "a", token=token)


async def test_maximum_size_policy_is_compiled_off_event_loop() -> None:
    node = await CoreNode().bootstrap()
    text = "".join(rule(f"secret/data/{number}", "read") for number in range(5000))[: 250 * 1024]
    text = text[: text.rindex("path")]
    threads: set[str] = set()

    def ran(function: Any, *arguments: Any) -> Any:
        threads.add(threading.current_thread().name)
        return function(*arguments)

    with mock.patch.object(store, "read", lambda text: ran(read, text)):
        await node.ask("update", "sys/policies/acl/app", {"policy": text})
        token = await token_of(node, "app")
        answers = await asyncio.gather(
            *(node.ask("update", "sys/capabilities-self", {"paths": "secret/data/7"}, token=token) for _ in range(8)),
            return_exceptions=True,
        )
    assert all(isinstance(answer, PermissionDenied) for answer in answers)
    assert "MainThread" not in threads
    assert threads


async def test_many_matching_rules_are_evaluated_off_event_loop() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "secret/data/a/a", {"data": {"x": 1}})
    wild = ("/".join(segments) for segments in itertools.product("+a", repeat=11))
    await node.ask("update", "sys/policies/acl/wild", {"policy": "".join(rule(path, "read") for path in wild)})
    await node.ask("update", "sys/policies/acl/plain", {"policy": rule("secret/data/*", "read")})
    threads: list[str] = []

    def ran(acl: Acl, *arguments: Any) -> Any:
        threads.append(threading.current_thread().name)
        return decide(acl, *arguments)

    decide = Acl.decide
    with mock.patch.object(Acl, "decide", ran):
        for policies, in_loop in ((["plain"], True), (["plain", "wild"], False)):
            threads.clear()
            assert (await node.ask("read", "secret/data/a/a", token=await token_of(node, *policies)))["data"]
            assert threads
            assert all((name == "MainThread") is in_loop for name in threads)


async def test_policy_compiled_during_seal_is_not_cached(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    policies = store.StoredPolicies()

    async def sealed_meanwhile(function: Any, *arguments: Any) -> Any:
        policies.clear_caches()
        return function(*arguments)

    node, _ = await with_policy("#" * 20_000 + "\n" + "".join(rule(f"a/{number}", "read") for number in range(600)))
    monkeypatch.setattr(asyncio, "to_thread", sealed_meanwhile)
    acl = await policies.acl(Transaction(node.consensus, node.barrier), ROOT, ["app"])
    assert acl.decide(AccessRequest("a/1", Operation.READ)).allowed
    assert not policies._compiled


async def test_a_policy_for_vaults_events_is_stored() -> None:
    text = """
    path "secret/*" {
      comment = "for the operator"
      capabilities = ["create", "read", "subscribe"]
      subscribe_event_types = ["*"]
    }
    path "secret/data/events-only" { capabilities = ["subscribe"] }
    """
    node, token = await with_policy(text)
    paths = {"secret/data/a": ["create", "read", "subscribe"], "secret/data/events-only": ["subscribe"]}
    granted = await node.ask("update", "sys/capabilities", {"token": token, "paths": list(paths)})
    assert {path: sorted(granted[path]) for path in paths} == paths
    written = await node.core.handle(node.request("update", "sys/policies/acl/app", {"policy": text}))
    assert not written.warnings


@pytest.mark.parametrize(
    ("query", "count"), [("capabilities", 300), ("capabilities-accessor", 300), ("capabilities-self", 10_000)]
)
async def test_capabilities_of_many_paths(query: str, count: int) -> None:
    node, _ = await with_policy(rule("secret/data/1*", "read"))
    auth = await node.auth("auth/token/create", {"policies": ["app"]})
    whose = {"accessor": auth["accessor"]} if query.endswith("accessor") else {"token": auth["client_token"]}
    caller = {"token": auth["client_token"]} if query.endswith("self") else {}
    expected = {f"secret/data/{number}": ["read" if str(number)[0] == "1" else "deny"] for number in range(count)}
    assert await node.ask("update", f"sys/{query}", {"paths": list(expected), **whose}, **caller) == expected
    with pytest.raises(InvalidArgument, match="over 10000"):
        await node.ask("update", f"sys/{query}", {"paths": ["a"] * 10_001, **whose}, **caller)

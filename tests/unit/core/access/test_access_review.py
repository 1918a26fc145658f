"""The access review of a folder, checked against `who-can` and against what the node served."""

import json
import time
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace
from support.access_cases.apis import APIS
from support.access_cases.cases import Probe
from support.node.audit_search import AuditedNode, audited_node, rule, scan_inline

from holdfast.client.access_review import PATH, join_pages
from holdfast.core.audit_search import scanner
from holdfast.core.audit_search.messages import Result, ScanJob
from holdfast.proto.errors import InvalidArgument, PermissionDenied
from holdfast.server.audit.lost_logs import LostLogsRecorder
from holdfast.server.members.version_history import VersionHistory
from holdfast.storage.transaction import Transaction

SECRET = {"data": {"key": "value"}}
APPROVAL = 'control_group = { factor "ops" { identity { group_names = ["ops"] approvals = 1 } } }'


async def review(node: AuditedNode, path: str, **parameters: Any) -> dict[str, Any]:
    pages = [await node.analyze("folder", path=path, **parameters)]
    while pages[-1]["next_page"]:
        pages.append(await node.analyze("folder", path=path, **pages[-1]["next_page"]))
    return join_pages(pages)


async def log_in(node: AuditedNode, name: str, *policies: str) -> str:
    await node.attempt("update", "sys/auth/userpass")
    password = {"password": "correct-horse"}
    await node.ask("update", f"auth/userpass/users/{name}", {**password, "token_policies": list(policies)})
    auth = await node.auth(f"auth/userpass/login/{name}", password, token="")
    await node.ask("update", f"identity/entity/id/{auth['entity_id']}", {"name": name})
    return str(auth["client_token"])


def usage_by(items: list[dict[str, Any]], key: str) -> dict[str, str]:
    return {item[key]: item["usage"] for item in items}


@pytest.mark.parametrize("limit", [1, 2500])
async def test_only_a_served_value_is_a_read(tmp_path: Path, limit: int) -> None:
    async with audited_node(tmp_path) as node:
        for name in ("prod/db", "prod/held", "prod/denied", "prod/described", "prod/gone", "production/db"):
            await node.ask("update", f"secret/data/{name}", SECRET)
        await node.write_policy("db", rule("secret/data/prod/db", "read") + rule("secret/metadata/*", "read"))
        await node.write_policy("held", rule("secret/data/prod/held", "read", more=APPROVAL))
        await node.write_policy("wide", rule("secret/data/prod/*", "read"))
        grants = {"ann": "db", "bob": "db", "cy": "held", "dee": "wide"}
        tokens = {name: await log_in(node, name, policy) for name, policy in grants.items()}
        await node.ask("read", "secret/data/prod/db", token=tokens["bob"])
        start = node.now
        await node.ask("update", "secret/data/prod/db", SECRET)
        for name, path in (("ann", "data/prod/db"), ("ann", "data/prod/db"), ("dee", "data/prod/gone")):
            await node.ask("read", f"secret/{path}", token=tokens[name])
        for name, path in (("bob", "data/prod/denied"), ("bob", "metadata/prod/described"), ("cy", "data/prod/held")):
            await node.attempt("read", f"secret/{path}", token=tokens[name])
        await node.ask("delete", "secret/metadata/prod/gone")

        report = await review(node, "/v1/secret/data/prod ", start=start, limit=limit)

        assert report["complete"]
        secrets = {secret["path"].removeprefix("secret/prod/"): secret for secret in report["secrets"]}
        assert {name: (secret["usage"], secret["stale"]) for name, secret in secrets.items()} == {
            "db": ("read", False),
            **dict.fromkeys(("held", "denied", "described"), ("unused", True)),
        }
        assert [(reader["name"], reader["count"]) for reader in secrets["db"]["read_by"]] == [("ann", 2)]
        people = {one["name"]: one["access"] for one in secrets["held"]["can_read"] if one["kind"] == "entity"}
        assert people == {"cy": "conditional", "dee": "allowed"}
        unused = {name for name, usage in usage_by(report["grants"], "name").items() if usage == "unused"}
        assert unused == {"bob", "auth/userpass/users/bob", "cy", "auth/userpass/users/cy", "held", "root"}


async def test_a_read_through_any_api_counts(tmp_path: Path) -> None:
    async with audited_node(None) as node:
        node.time = time.time()  # boto3 signs with the real time
        await node.ask("update", "sys/audit/file", {"options": {"file_path": f"{tmp_path}/audit.log"}})
        start = node.now
        await node.write_policy("app", rule("secret/*", "read"))
        auth = await node.create_token("app", display_name="app")
        for name, send in APIS.items():
            await node.ask("update", f"secret/data/{name}", SECRET)
            assert await send(node, auth, Probe("read", f"secret/data/{name}"))
        node.time += 1
        usage = usage_by((await review(node, "secret", start=start))["secrets"], "path")
        assert usage == {f"secret/{name}": "unused" if name == "why-denied" else "read" for name in APIS}


async def test_each_secret_has_the_grants_that_who_can_finds() -> None:
    names = ("a/one", "a/two", "a/root", "a/guarded", "users/ann/x", "users/bob/x", "team-ann/x", "b/key.pem", "b/c")
    policies = {
        "wide": rule("team/kv/*", "read"),
        "except": rule("team/kv/data/a/*", "read") + rule("team/kv/data/a/root", "deny"),
        "short-denial": rule("team/kv/data/*", "read") + rule("team/kv/a/two", "deny"),
        "suffix": rule("team/kv/data/b/*", "read") + rule("team/kv/data/b/key*", "deny"),
        "shadow": rule("team/kv/data/+/*", "read") + rule("team/kv/data/a/one", "list"),
        "own": rule("team/kv/data/users/{{identity.entity.name}}/*", "read"),
        "team": rule("team/kv/data/team-{{identity.entity.name}}/*", "read"),
    }
    async with audited_node(None) as node:
        await node.ask("update", "sys/namespaces/team")
        await node.ask("update", "team/sys/mounts/kv", {"type": "kv"})
        for name in names:
            await node.ask("update", f"team/kv/data/{name}", SECRET)
        denial = {"Effect": "Deny", "Action": "*", "Principal": {"AWS": "arn:aws:iam::1:user/cy"}}
        await node.ask("update", "team/kv/resource-policy/a/guarded", {"policy": json.dumps({"Statement": denial})})
        for name, text in policies.items():
            await node.write_policy(name, text)
        await node.write_policy("inner", rule("kv/data/b/*", "read"), "team")
        await node.ask("update", "auth/token/roles/ci", {"allowed_policies": ["except", "suffix"]})
        for name, *held in (("ann", "own", "team"), ("bob", "own", "team"), ("cy", "except"), ("dee", "except")):
            await log_in(node, name, *held)

        report = await review(node, "team/kv")

        assert [secret["path"] for secret in report["secrets"]] == sorted(f"team/kv/{name}" for name in names)
        for secret in report["secrets"]:
            found = await node.analyze("path", path=secret["path"])
            expected = {(one.get("path") or one["name"], one["access"]) for one in found["policies"] + found["roles"]}
            expected |= {
                (token["readable_name"] or token["display_name"], token["access"]) for token in found["tokens"]
            }
            assert {(one["name"], one["access"]) for one in secret["can_read"]} == expected, secret["path"]
        assert {one["usage"] for one in report["secrets"] + report["grants"]} == {"unknown"}  # there is no audit log


async def test_a_period_before_the_log_is_unknown_and_a_moved_mount_keeps_its_reads(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.ask("update", "sys/mounts/old", {"type": "kv", "options": {"version": "1"}})
        for name in ("a", "b"):
            await node.ask("update", f"old/{name}", {"key": "value"})
        await node.ask("read", "old/a")
        await node.ask("update", "sys/remount", {"from": "old", "to": "new"})
        await node.ask("update", "sys/mounts/new/tune", {"options": {"version": "2"}})
        report = await review(node, "new", limit=1)
        assert usage_by(report["secrets"], "path") == {"new/a": "read", "new/b": "unknown"}
        assert [gap["reason"] for gap in report["gaps"]] == ["not_enabled"]
        assert [secret["path"] for secret in (await review(node, "new/a"))["secrets"]] == ["new/a"]
        with pytest.raises(InvalidArgument, match="not in a KV mount"):
            await review(node, "absent/folder")


async def test_a_page_shrinks_until_its_readers_fit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scanner, "_GROUP_BYTES_MAX", 120)
    async with audited_node(tmp_path) as node:
        start = node.now
        for name in "abcdef":
            await node.ask("update", f"secret/data/{name}", SECRET)
            await node.ask("read", f"secret/data/{name}")
        report = await review(node, "secret", start=start)
        assert report["complete"]
        assert [secret["usage"] for secret in report["secrets"]] == ["read"] * 6


async def test_all_pages_share_one_search_and_the_next_review_searches_again(tmp_path: Path) -> None:
    jobs = []

    async def scan(job: ScanJob) -> Result:
        jobs.append(job)
        return await scan_inline(job)

    async with audited_node(tmp_path, scanner=scan) as node:
        period = {"start": node.now, "end": "2099-01-01T00:00:00Z", "limit": 2}
        for name in "abcde":
            await node.ask("update", f"secret/data/{name}", SECRET)
        await node.analyze("folder", path="secret", **period)  # abandoned
        for name in "ace":
            await node.ask("read", f"secret/data/{name}")
        report = await review(node, "secret", **period)
        assert [secret["usage"] for secret in report["secrets"]] == ["read", "unused", "read", "unused", "read"]
        assert len(jobs) == 2


async def record_lost_logs(node: AuditedNode) -> None:
    await LostLogsRecorder(lambda: node.serving, node.consensus, node.open_barrier, node.runtime).step()


async def find_reasons(node: AuditedNode, start: str) -> tuple[set[str], list[str]]:
    """Return the usages in a review of secrets that were not read here, and the reasons of its gaps."""
    report = await review(node, "secret", start=start)
    return {one["usage"] for one in report["secrets"] + report["grants"]}, [gap["reason"] for gap in report["gaps"]]


@pytest.mark.parametrize(
    ("before", "reason"),
    [
        ({"nodes": frozenset({"node-1", "node-2"})}, "removed"),
        ({"clusters": {"id": "the secondary west"}}, "other_clusters"),
        ({"history": "of the snapshot"}, "restored"),
    ],
)
async def test_nothing_is_unused_while_a_lost_log_may_have_a_read(
    tmp_path: Path, before: dict[str, Any], reason: str
) -> None:
    async with audited_node(tmp_path) as node:
        start, today = node.now, node.serving
        await node.ask("update", "secret/data/db", SECRET)
        node.serving = replace(today, **before)
        await record_lost_logs(node)
        assert await find_reasons(node, start) == ({"unused"}, [])

        node.serving = today
        assert await find_reasons(node, start) == ({"unknown"}, [reason])  # before the leader has noticed
        await record_lost_logs(node)
        noticed = node.now
        assert await find_reasons(node, start) == ({"unknown"}, [reason])
        assert await find_reasons(node, noticed) == ({"unused"}, [])


async def test_nothing_is_unused_while_another_cluster_serves_reads(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        start = node.now
        await node.ask("update", "secret/data/db", SECRET)
        node.other_clusters = Mock(clusters=lambda: {"id": "the secondary west"})
        assert await find_reasons(node, start) == ({"unknown"}, ["other_clusters"])


async def test_the_time_before_an_upgrade_is_unknown_only_to_a_review(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        start = node.now
        await node.ask("update", "secret/data/db", SECRET)
        await VersionHistory("0.9.0", node.consensus, node.open_barrier, node.runtime).step()
        await record_lost_logs(node)
        assert await find_reasons(node, start) == ({"unknown"}, ["not_recorded"])
        assert (await node.search(start=start))["complete"]


async def test_the_time_before_a_device_returned_to_node_yaml_is_unknown(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        start = node.now
        await node.ask("update", "secret/data/db", SECRET)
        (device,) = (await node.local_search.devices(Transaction(node.consensus, node.open_barrier()))).values()
        declared = {"file/": replace(device, created="")}
        node.local_search.devices = AsyncMock(return_value=declared)  # type: ignore[method-assign]
        for uuids in ([device.uuid], [], [device.uuid]):
            node.serving = replace(node.serving, declared=frozenset(uuids))
            await record_lost_logs(node)
        assert await find_reasons(node, start) == ({"unknown"}, ["not_enabled"])


async def test_a_log_that_begins_again_with_a_test_entry_is_a_gap(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        start = node.now
        await node.ask("update", "secret/data/db", SECRET)
        await node.ask("read", "secret/data/db")
        node.devices.sealed("restart")
        await node.devices.close()
        (tmp_path / "audit.log").unlink()
        node.time += 60
        assert await node.devices.can_record(Transaction(node.consensus, node.open_barrier()))
        assert await find_reasons(node, start) == ({"unknown"}, ["missing_entries"])


async def test_a_review_needs_the_right_to_search_the_audit_log() -> None:
    analysis, search = (rule(path, "update", "sudo") for path in ("sys/access-analysis/*", "sys/audit-search"))
    async with audited_node(None) as node:
        await node.write_policy("analysis", analysis)
        await node.write_policy("search", search)
        await node.write_policy("no-sudo", rule("sys/audit-search", "update"))
        for policies in (["analysis"], ["search"], ["analysis", "no-sudo"]):
            token = (await node.create_token(*policies))["client_token"]
            with pytest.raises(PermissionDenied):
                await node.ask("update", PATH, {"path": "secret"}, token=token)
        token = (await node.create_token("analysis", "search"))["client_token"]
        assert (await node.ask("update", PATH, {"path": "secret"}, token=token))["secrets"] == []

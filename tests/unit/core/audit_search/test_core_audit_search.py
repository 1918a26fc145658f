"""`sys/audit-search` on a node with a real file device: filters, pages, counts, namespaces and coverage."""

import asyncio
import json
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from support.node.audit_search import AuditedNode, audited_node, rule, scan_inline
from support.node.core_node import CoreNode
from support.node.local_consensus import LocalConsensus

from holdfast.core.audit_search import node as node_search
from holdfast.core.audit_search.failures import DeviceFailures
from holdfast.core.audit_search.messages import Query, Result, ScanJob, format_time
from holdfast.proto.errors import (
    HoldfastError,
    InvalidArgument,
    NotFound,
    OutcomeUnknown,
    Overloaded,
    PermissionDenied,
    Sealed,
    Unauthenticated,
    Unimplemented,
)

SECRET = {"data": {"key": "value"}}


def paths(result: dict[str, Any]) -> list[str]:
    return [entry["namespace"] + entry["path"] for entry in result["entries"]]


def reasons(result: dict[str, Any]) -> list[tuple[str, str]]:
    return [(gap["node"], gap["reason"]) for gap in result["gaps"]]


async def read_numbered(node: AuditedNode, count: int) -> list[str]:
    """Read missing secrets, and return their paths, newest first."""
    names = [f"secret/data/n{number}" for number in range(count)]
    for name in names:
        await node.attempt("read", name)
    return names[::-1]


async def test_each_filter_selects_its_entries(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.write_policy("app", rule("secret/data/app/*", "read"))
        await node.ask("update", "secret/data/app/db", SECRET)
        await node.ask("update", "sys/auth/userpass")
        await node.ask("update", "auth/userpass/users/ann", {"password": "correct-horse", "token_policies": "app"})
        ann = await node.auth("auth/userpass/login/ann", {"password": "correct-horse"}, token="")
        node.time += 1
        start, caller = node.now, {"token": ann["client_token"], "remote_address": "10.1.2.3:4000"}
        await node.ask("read", "secret/data/app/db", **caller, id="first")
        await node.attempt("read", "secret/data/app/db2", **caller)
        middle = node.now
        await node.attempt("read", "secret/data/other", **caller)
        await node.ask("list", "secret/metadata/app/", remote_address="[::ffff:10.1.2.30]:4000")
        end = node.now

        async def found(**filters: Any) -> list[str]:
            result = await node.search(**{"start": start, "end": end, **filters})
            assert result["complete"]
            return [path.removeprefix("secret/") for path in paths(result)]

        by_ann = ["data/other", "data/app/db2", "data/app/db"]
        assert await found() == ["metadata/app/", *by_ann]
        assert await found(start=middle) == ["metadata/app/", "data/other"]
        assert paths(await node.search(start="1h ago", end="now", operation="list")) == ["secret/metadata/app/"]
        assert await found(end=middle) == by_ann[1:]
        assert await found(path="secret/data/app/db") == ["data/app/db"]
        assert await found(path="secret/data/app/*") == by_ann[1:]
        assert await found(path="secret/metadata/app") == await found(operation="list") == ["metadata/app/"]
        assert await found(outcome="denied") == ["data/other"]
        assert await found(outcome="error") == ["data/app/db2"]
        assert await found(outcome="success", entity_id=ann["entity_id"]) == ["data/app/db"]
        assert await found(accessor=ann["accessor"]) == await found(token=ann["client_token"]) == by_ann
        assert await found(display_name="userpass-ann") == await found(remote_address="10.1.2.3") == by_ann
        assert await found(remote_address="10.1.2.16/28") == ["metadata/app/"]
        response, request = (await node.search(request_id="first", type="any", full=True))["entries"]
        assert (response["type"], request["type"], response["policies"]) == ("response", "request", ["app", "default"])
        assert json.dumps(response["entry"], separators=(",", ":")) in (tmp_path / "audit.log").read_text()
        assert await found(accessor=response["accessor"]) == by_ann
        assert [event["operation"] for event in (await node.search(type="event"))["entries"]] == ["audit_device_test"]


@pytest.mark.parametrize("mount", ["secret", "team/kv"])
async def test_a_kv_path_without_its_route_matches_every_route(tmp_path: Path, mount: str) -> None:
    async with audited_node(tmp_path) as node:
        await node.ask("update", "sys/mounts/team/kv", {"type": "kv", "options": {"version": "2"}})
        for name in ("app/db", "app/db2", "other/app/db", "config"):
            await node.ask("update", f"{mount}/data/{name}", SECRET)
        await node.ask("read", f"{mount}/metadata/app/db")
        await node.ask("update", f"{mount}/destroy/app/db", {"versions": [1]})
        await node.attempt("read", f"{mount}/app/db", token="invalid")

        async def found(path: str) -> set[str]:
            return {found.removeprefix(f"{mount}/") for found in paths(await node.search(path=f"{mount}/{path}"))}

        every_route = {"app/db", "data/app/db", "metadata/app/db", "destroy/app/db"}
        assert await found("app/db") == every_route
        assert await found("app/*") == every_route | {"data/app/db2"}
        assert await found("config") == {"data/config"}
        assert await found("metadata/app/db") == {"metadata/app/db"}


async def test_a_kv_version_1_path_is_not_translated(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.ask("update", "sys/mounts/old", {"type": "kv", "options": {"version": "1"}})
        for name in ("db", "data/db"):
            await node.ask("update", f"old/{name}", {"key": "value"})
        assert paths(await node.search(path="old/db")) == ["old/db"]


async def test_a_path_matches_effects_but_not_text_that_a_client_put_in_parameters(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.ask("update", "sys/policy/app", {"policy": rule("a", "read")})
        await node.ask("update", "sys/mounts/secret/tune", {"audit_non_hmac_request_keys": "data"})
        forged = {"path": "sys/policies/acl/app", "error": "PERMISSION_DENIED", "type": "event"}
        await node.ask("update", "secret/data/a", {"data": {"first": 1, **forged}})
        assert b'"path":"sys/policies/acl/app","error":"PERMISSION_DENIED"' in (tmp_path / "audit.log").read_bytes()
        assert paths(await node.search(path="sys/policies/acl/app")) == ["sys/policy/app"]
        assert paths(await node.search(outcome="denied")) == []


async def test_pages_cover_rotated_files_once_even_if_times_are_equal_and_the_log_grows(tmp_path: Path) -> None:
    async with audited_node(tmp_path, rotate_bytes="4KiB") as node:
        expected = await read_numbered(node, 10)
        node.time -= 1
        for number in range(10):
            await node.attempt("read", f"secret/data/same{number}")
            node.time -= 1
            expected.insert(0, f"secret/data/same{number}")
        node.time += 1
        assert len(list(tmp_path.iterdir())) > 4
        found, cursor = [], ""
        for _ in range(7):
            page = await node.search(path="secret/*", limit=3, cursor=cursor)
            assert reasons(page) == [("", "not_enabled")]
            found, cursor = found + paths(page), page["next_cursor"]
            await node.attempt("read", "secret/data/later")
        assert (found, cursor) == (expected, "")


async def test_counts_cover_the_whole_period(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.ask("update", "secret/data/a", SECRET)
        node.time = 1_800_000_060.0
        start = node.now
        for _ in range(3):
            await node.ask("read", "secret/data/a")
        node.time = 1_800_000_180.0
        await node.attempt("read", "secret/data/a", token="invalid")
        await node.attempt("read", "secret/data/b")
        result = await node.search(start=start, buckets=3, group_by="path", group_limit=1, limit=1)
        assert (result["total"], len(result["entries"]), result["histogram"]["interval"]) == (5, 1, 60)
        counts = [(bucket["success"], bucket["denied"], bucket["error"]) for bucket in result["histogram"]["buckets"]]
        assert counts == [(3, 0, 0), (0, 0, 0), (0, 1, 1)]
        assert result["histogram"]["buckets"][0]["time"] == start
        last = "2027-01-15T08:03:00.000000000Z"
        assert result["groups"] == [{"path": "secret/data/a", "count": 4, "first": start, "last": last}]
        assert result["groups_truncated"]
        assert len((await node.search(start="20000h", buckets=7))["histogram"]["buckets"]) <= 7


async def test_a_namespace_sees_only_itself_and_its_descendants(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        for parent, name in (("", "team"), ("", "team2"), ("team", "web")):
            await node.ask("update", f"sys/namespaces/{name}", namespace=parent)
        for namespace in ("", "team", "team2", "team/web"):
            await node.attempt("read", "kv/a", namespace=namespace)
        assert paths(await node.search(path="kv/a")) == ["team/web/kv/a", "team2/kv/a", "team/kv/a", "kv/a"]
        assert paths(await node.search(path="kv/a", recursive=False)) == ["kv/a"]
        assert paths(await node.search(path="kv/a", namespace="team")) == ["team/web/kv/a", "team/kv/a"]
        assert paths(await node.search(path="kv/a", namespace="team", recursive=False)) == ["team/kv/a"]
        everything = await node.search(namespace="team/web", type="any", buckets=5, group_by="namespace")
        assert ([group["namespace"] for group in everything["groups"]], everything["total"]) == (["team/web/"], 2)
        await node.ask("delete", "sys/namespaces/web", namespace="team")
        await node.ask("delete", "sys/namespaces/team")
        await node.ask("update", "sys/namespaces/team")
        assert paths(await node.search(namespace="team", type="any")) == []


async def test_a_search_requires_sudo_writes_nothing_and_is_audited_as_one_hash(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        for path, data in (
            ("sys/audit-search", {}),
            ("sys/access-analysis/path", {"path": "a"}),
            ("sys/access-analysis/token", {"accessor": "a"}),
            ("sys/access-analysis/policy", {"name": "a"}),
        ):
            await node.write_policy("auditor", rule(path, "update"))
            token = (await node.create_token("auditor"))["client_token"]
            with pytest.raises(PermissionDenied):
                await node.ask("update", path, data, token=token)
            await node.write_policy("auditor", rule(path, "update", "sudo"))
            node.consensus.proposed.clear()
            await node.ask("update", path, data, token=token)
            assert not node.consensus.proposed
            (entry,) = (await node.search(path=path, outcome="success", full=True, limit=1))["entries"]
            assert entry["entry"]["response"]["data"].startswith("hmac-sha256:")


async def test_a_search_can_be_wrapped_and_consumes_a_token_use(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        expected = await read_numbered(node, 2)
        token = (await node.create_token("root", num_uses=1))["client_token"]
        search = node.request("update", "sys/audit-search", {"path": "secret/*"}, token=token, wrap_ttl_s=60)
        wrapping = (await node.core.handle(search)).wrap_info or {}
        assert paths(await node.ask("update", "sys/wrapping/unwrap", token=wrapping["token"])) == expected
        with pytest.raises(Unauthenticated):
            await node.core.handle(search)


async def test_without_a_file_device_the_response_says_how_to_enable_one() -> None:
    node = await CoreNode(LocalConsensus()).bootstrap()
    result = await node.ask("update", "sys/audit-search", {"buckets": 10, "group_by": "path"})
    assert (result["entries"], result["groups"], result["complete"]) == ([], [], False)
    assert reasons(result) == [("", "no_file_device")]
    assert "holdfast audit enable file" in result["gaps"][0]["message"]


async def test_deleted_unreadable_and_damaged_files_are_gaps(tmp_path: Path) -> None:
    async with audited_node(tmp_path, rotate_bytes="1KiB") as node:
        start = node.now
        expected = await read_numbered(node, 6)
        assert (await node.search(start=start))["complete"]
        files = sorted(tmp_path.iterdir())
        holding = {name: file for file in files for name in expected if f'"{name}"' in file.read_text()}
        holding["secret/data/n3"].unlink()
        result = await node.search(start=start, path="secret/*", limit=1)
        assert reasons(result) == [("node-1", "missing_entries")]
        assert (result["gaps"][0]["start"][17:19], result["gaps"][0]["end"][17:19]) == ("03", "05")
        assert (await node.search(start=result["gaps"][0]["end"]))["complete"]
        for file in tmp_path.iterdir():
            if "audit.log.0" < file.name <= holding["secret/data/n0"].name:
                file.unlink()
        assert "deleted or compressed" in (await node.search(start=start))["gaps"][1]["message"]
        holding["secret/data/n4"].write_bytes(holding["secret/data/n4"].read_bytes().replace(b'"auth":{', b'"auth":'))
        holding["secret/data/n2"].unlink()
        holding["secret/data/n2"].mkdir()
        result = await node.search(start=start, path="secret/*")
        assert paths(result) == ["secret/data/n5", "secret/data/n1"]
        assert reasons(result).count(("node-1", "unreadable")) == 2


async def test_a_log_that_was_lost_during_a_restart_is_a_gap(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        start = node.now
        await read_numbered(node, 2)
        node.devices.sealed("restart")
        await node.devices.close()
        (tmp_path / "audit.log").unlink()
        assert reasons(await node.search(start=start)) == [("node-1", "missing_entries")]
        (gap,) = (await node.search(start=start))["gaps"]
        assert (gap["start"], gap["end"][17:19]) == (start, "03")


async def test_a_device_failure_is_a_gap_of_that_device_only(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.ask("update", "sys/audit/second", {"type": "file", "options": {"file_path": f"{tmp_path}/b.log"}})
        node.time += 100
        node.local_search.failures.note("file/", node.runtime.now())
        assert reasons(await node.search(start="50s")) == [("node-1", "device_failed")]
        assert reasons(await node.search(start="50s", device="second")) == []
        assert reasons(await node.search(start="50s", end="20s")) == []
        with pytest.raises(NotFound):
            await node.search(device="third")


def test_device_failures_of_every_process_survive_a_restart(tmp_path: Path) -> None:
    first = datetime(2027, 1, 1, tzinfo=UTC)
    main = DeviceFailures(tmp_path)
    for hour in range(100):
        main.note("file/", first + timedelta(hours=hour))
    DeviceFailures(tmp_path, worker=2).note("second/", first)
    restarted = DeviceFailures(tmp_path)
    gaps = restarted.list_gaps("file/")
    assert len(gaps) < 100
    for hour in range(100):
        assert any(gap.start < format_time(first + timedelta(hours=hour)) < gap.end for gap in gaps)
    assert len(restarted.list_gaps("second/")) == 1


class FailingPeers:
    """Members that each raise an error."""

    def __init__(self, **errors: HoldfastError) -> None:
        self._errors = errors

    def node_ids(self) -> Sequence[str]:
        return list(self._errors)

    async def search(self, node_id: str, device_uuid: str, query: Query, timeout_s: float) -> Result:
        raise self._errors[node_id]


async def test_each_node_that_cannot_be_searched_is_named(tmp_path: Path) -> None:
    peers = FailingPeers(a=Sealed(""), b=Unimplemented(""), c=OutcomeUnknown(""), d=Overloaded(""))
    async with audited_node(tmp_path, peers=peers) as node:
        start = node.now
        expected = await read_numbered(node, 2)
        result = await node.search(start=start, group_by="node")
        assert (paths(result), result["nodes"], result["groups"][0]["count"]) == (expected, ["node-1"], 2)
        assert reasons(result) == [("a", "sealed"), ("b", "older_release"), ("c", "unreachable"), ("d", "busy")]
        assert (await node.search(start=start, node="node-1"))["complete"]
        with pytest.raises(NotFound):
            await node.search(node="e")


async def test_search_pagination_resumes_at_slowest_node_cursor(tmp_path: Path) -> None:
    stopped_at = [""]

    class SlowPeers(FailingPeers):
        async def search(self, node_id: str, device_uuid: str, query: Query, timeout_s: float) -> Result:
            return Result(nodes=[node_id], stopped_at=stopped_at.pop() if stopped_at else "")

    async with audited_node(tmp_path, peers=SlowPeers(slow=Sealed(""))) as node:
        await node.attempt("read", "secret/data/old")
        stopped_at[0] = node.now
        await node.attempt("read", "secret/data/new")
        first = await node.search(path="secret/*")
        assert paths(first) == ["secret/data/new"]
        assert paths(await node.search(path="secret/*", cursor=first["next_cursor"])) == ["secret/data/old"]


async def test_searches_are_limited_and_a_hanging_scanner_is_a_gap(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    running, release = [], asyncio.Event()

    async def blocked(job: ScanJob) -> Result:
        running.append(job)
        await release.wait()
        return await scan_inline(job)

    async with audited_node(tmp_path, scanner=blocked) as node:
        limit = node_search.SCANS_MAX + node_search.WAITING_MAX
        searches = [asyncio.ensure_future(node.search()) for _ in range(limit + 1)]
        (rejected,), _ = await asyncio.wait(searches, return_when=asyncio.FIRST_COMPLETED)
        assert (type(rejected.exception()), len(running)) == (Overloaded, node_search.SCANS_MAX)
        release.set()
        await asyncio.gather(*(search for search in searches if search is not rejected))
        release.clear()
        monkeypatch.setattr(node_search, "KILL_AFTER_S", 0)
        assert reasons(await node.search(start="1s", timeout="1ms")) == [("node-1", "time_limit")]


@pytest.mark.parametrize(
    "parameters",
    [
        {"start": "yesterday"},
        {"start": "2027-01-01T00:00:00"},
        {"start": "1h", "end": "2h"},
        {"path": "secret/*/a"},
        {"remote_address": "10.0.0"},
        {"cursor": "2027-13-45T00:00:00.000000000Z"},
        {"group_by": "parameters"},
    ],
)
async def test_an_invalid_parameter_is_named(parameters: dict[str, str]) -> None:
    node = await CoreNode().bootstrap()
    with pytest.raises(InvalidArgument) as raised:
        await node.ask("update", "sys/audit-search", parameters)
    assert raised.value.field == next(iter(parameters))

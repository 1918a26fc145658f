"""The format of audit entries, and the device options that change a device's lines."""

import asyncio
import json
from pathlib import Path
from typing import Any

import msgspec
import pytest
from support.node.audit_search import AuditedNode, scan_inline

from holdfast.client.cli.commands.audit_chain import verify_files
from holdfast.proto.errors import InvalidArgument

POLICY = 'path "secret/*" { capabilities = ["read", "list"] }'
PIN = 73914286


async def audited_node(folder: Path, **devices: dict[str, str]) -> AuditedNode:
    node = await AuditedNode(scan_inline, None).bootstrap()
    for name, options in (devices or {"main": {}}).items():
        given = {"file_path": str(folder / name), **options}
        await node.ask("update", f"sys/audit/{name}", {"type": "file", "options": given})
    await node.write_policy("reader", POLICY)
    return node


def responses(path: Path) -> list[dict[str, Any]]:
    return [entry for entry in map(json.loads, path.read_text().splitlines()) if entry["type"] == "response"]


@pytest.mark.each_api
async def test_cached_requests_have_vaults_fields_and_search_finds_them(tmp_path: Path, vault_api: bool) -> None:
    node = await audited_node(tmp_path)
    auth = await node.create_token("reader", meta={"job": "deploy"})
    token, start = auth["client_token"], node.now
    for version in (1, 2, 3):
        await node.ask("update", f"secret/data/new-{version}", {"data": {}})
        await node.ask("update", "secret/data/a", {"data": {}})
        for _ in range(3):
            await node.ask("read", "secret/data/a", token=token)
        await node.ask("list", "secret/metadata", token=token)
        await node.attempt("read", "secret/data/absent", token=token)
        await node.attempt("update", "secret/data/a", {"data": {}}, token=token)
        created, _, _, _, read, listed, absent, denied = responses(tmp_path / "main")[-8:]
        assert created["request"]["operation"] == "create"
        assert read["auth"]["metadata"] == {"job": "deploy"}
        assert read["response"]["data"]["metadata"]["version"] == version
        assert listed["request"]["path"] == "secret/metadata/"
        assert (absent.get("error"), absent["error_code"]) == (None, "NOT_FOUND")
        assert (denied["error"], denied["error_code"]) == ("permission denied", "PERMISSION_DENIED")
    for conditions in (
        {"outcome": "denied"},
        {"outcome": "error", "path": "secret/data/absent"},
        {"operation": "update", "path": "secret/data/new-*"},
        {"operation": "list", "path": "secret/metadata", "accessor": auth["accessor"]},
    ):
        assert len((await node.search(start=start, **conditions))["entries"]) == 3, conditions
    assert not (await node.search(start=start, outcome="unknown"))["entries"]
    analysis = await node.analyze("token", accessor=auth["accessor"])
    assert (analysis["requests"], [read["count"] for read in analysis["reads"]]) == (18, [9])
    await node.devices.close()


def older_entries(time: str, path: str, operation: str, error: str = "") -> list[bytes]:
    """Return the two entries that 0.9.0 writes with Vault mode off."""
    auth = {"client_token": "", "accessor": "", "display_name": "old", "policies": ["reader"], "entity_id": ""}
    request = {"id": "", "operation": operation, "path": path, "namespace": {"id": "root", "path": ""}, "data": {}}
    about = {"node_id": "node-1", "auth": auth, "request": request}
    outcome = {"response": {"data": None, "warnings": 0}, **({"error": error} if error else {})}
    return [
        msgspec.json.encode({"time": time, "type": "request", **about}),
        msgspec.json.encode({"time": time, "type": "response", **about, **outcome}),
    ]


async def test_search_and_chain_continue_across_both_formats(tmp_path: Path) -> None:
    node = await audited_node(tmp_path)
    token, start = (await node.create_token("reader"))["client_token"], node.now
    await node.devices.drain("main/")
    sink = node.devices._enabled["main/"]._sink
    await sink.write_all(older_entries(start, "secret/data/old", "update"))
    await sink.write_all(older_entries(start, "secret/data/old-denied", "update", "PERMISSION_DENIED"))
    node.time += 1
    await node.ask("update", "secret/data/new", {"data": {}})
    await node.attempt("update", "secret/data/new-denied", {"data": {}}, token=token)

    for outcome, suffix in (("success", ""), ("denied", "-denied")):
        found = await node.search(start=start, operation="update", path="secret/*", outcome=outcome)
        assert [entry["path"] for entry in found["entries"]] == [f"secret/data/new{suffix}", f"secret/data/old{suffix}"]
    await node.devices.close()
    chains = verify_files([tmp_path / "main"])
    assert (chains.problems, chains.complete_from_start) == ([], True)


async def test_batched_reads_are_logged_like_single_reads(tmp_path: Path) -> None:
    node = await audited_node(tmp_path)
    token = (await node.create_token("reader"))["client_token"]
    await node.ask("update", "secret/data/a", {"data": {"pin": PIN}})
    reads = [("read", "secret/data/a"), ("read", "secret/data/absent"), ("list", "secret/metadata")]
    for operation, path in reads:
        await node.attempt(operation, path, token=token)
    for _ in range(3):
        await node.core.read_all([node.request(*read, token=token, as_stored=True) for read in reads])
    entries = [entry | {"time": "", "chain": ""} for entry in responses(tmp_path / "main")[-12:]]
    assert entries == entries[:3] * 4
    await node.devices.close()


async def test_numbers_in_secrets_stay_hashed(tmp_path: Path) -> None:
    node = await audited_node(tmp_path)
    secret = {"version": PIN, "ttl": PIN, "cas": PIN, "metadata": {"version": PIN}}
    await node.ask("update", "sys/mounts/plain", {"type": "kv", "options": {"version": "1"}})
    for path, data in (("secret/data/a", {"data": secret}), ("plain/a", secret), ("cubbyhole/a", secret)):
        await node.ask("update", path, data)
        await node.ask("read", path)
        wrapped = await node.core.handle(node.request("read", path, wrap_ttl_s=60))
        assert wrapped.wrap_info is not None
        await node.ask("update", "sys/wrapping/unwrap", {"token": wrapped.wrap_info["token"]})
    await node.attempt("update", "secret/data/a", {"data": {}, "undeclared": PIN}, vault_api=True)
    await node.devices.close()
    assert f":{PIN}" not in (tmp_path / "main").read_text()


async def test_line_options_apply_to_their_device_only(tmp_path: Path) -> None:
    options = {"hmac_accessor": "false", "elide_list_responses": "true"}
    node = await audited_node(tmp_path, clear=options, main={})
    auth, start = await node.create_token("reader"), node.now
    await node.ask("update", "secret/data/a", {"data": {}})
    await node.ask("list", "secret/metadata", token=auth["client_token"])
    await node.ask("delete", "sys/audit/main")
    found = await node.search(start=start, accessor=auth["accessor"])
    assert len(found["entries"]) == 1, json.dumps(found)
    await node.devices.close()
    clear, main = (
        next(entry for entry in responses(tmp_path / name) if entry["request"]["operation"] == "list")
        for name in ("clear", "main")
    )
    assert (clear["auth"]["accessor"], clear["auth"]["accessor_hmac"]) == (auth["accessor"], main["auth"]["accessor"])
    assert (clear["response"]["data"]["keys"], type(main["response"]["data"]["keys"])) == (1, list)
    assert auth["accessor"] not in (tmp_path / "main").read_text()
    assert auth["client_token"] not in (tmp_path / "clear").read_text()


@pytest.mark.each_api
async def test_device_reads_back_as_written_through_vaults_api(tmp_path: Path, vault_api: bool) -> None:
    node = await audited_node(tmp_path)
    await node.ask("update", "sys/audit/old", {"type": "file", "options": {"path": str(tmp_path / "old")}})
    device = (await node.ask("read", "sys/audit"))["old/"]
    assert (list(device["options"]), device["local"]) == ((["path"], False) if vault_api else (["file_path"], True))
    unknown = {"type": "file", "options": {"file_path": str(tmp_path / "new"), "rotate": "1"}}
    request = node.request("update", "sys/audit/new", unknown)
    if vault_api:
        assert "no option rotate" in (await node.core.handle(request)).warnings[0]
    else:
        with pytest.raises(InvalidArgument, match="no such option"):
            await node.core.handle(request)
    await node.devices.close()


@pytest.mark.each_api
@pytest.mark.parametrize("option", ["rotate_byte", "hmac_acessor", "SYNC", "tls_ca_file"])
async def test_misspelled_or_misplaced_option_is_rejected(tmp_path: Path, option: str, vault_api: bool) -> None:
    node = await audited_node(tmp_path)
    options = {"file_path": str(tmp_path / "new"), option: "1"}
    with pytest.raises(InvalidArgument, match="no such option"):
        await node.ask("update", "sys/audit/new", {"type": "file", "options": options})
    await node.devices.close()


async def test_rotation_that_deletes_files_needs_a_unit(tmp_path: Path) -> None:
    node = await audited_node(tmp_path)
    options = {"file_path": str(tmp_path / "new"), "rotate_duration": "24", "rotate_max_files": "7"}
    with pytest.raises(InvalidArgument, match="needs a unit"):
        await node.ask("update", "sys/audit/new", {"type": "file", "options": options})
    await node.ask("update", "sys/audit/new", {"type": "file", "options": options | {"rotate_duration": "24h"}})
    await node.devices.close()


async def test_nonce_in_token_metadata_stays_hashed(tmp_path: Path) -> None:
    node = await audited_node(tmp_path)
    auth = await node.create_token("reader", meta={"nonce": "ec2-credential", "instance_id": "i-1"})
    await node.attempt("read", "secret/data/a", token=auth["client_token"])
    await node.devices.close()
    created, read = responses(tmp_path / "main")[-2:]
    assert created["response"]["auth"]["metadata"]["instance_id"] == read["auth"]["metadata"]["instance_id"] == "i-1"
    assert "ec2-credential" not in (tmp_path / "main").read_text()


@pytest.mark.parametrize("disable_other", [False, True])
async def test_search_waits_for_slower_device(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, disable_other: bool
) -> None:
    node = await audited_node(tmp_path, slow={}, fast={})
    auth, start = await node.create_token("reader"), node.now
    await node.devices.drain("slow/")
    sink = node.devices._enabled["slow/"]._sink
    write_all = sink.write_all

    async def write_slowly(entries: list[bytes]) -> None:
        if any(b"secret/data/a" in entry for entry in entries):
            await asyncio.sleep(0.2)
        await write_all(entries)

    monkeypatch.setattr(sink, "write_all", write_slowly)
    await node.attempt("read", "secret/data/a", token=auth["client_token"])
    if disable_other:
        await node.ask("delete", "sys/audit/fast")
    found = await node.search(start=start, accessor=auth["accessor"], device="slow")
    await node.devices.close()
    assert [entry["path"] for entry in found["entries"]] == ["secret/data/a"]

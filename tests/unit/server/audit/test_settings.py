"""The `audit` section of node.yaml: the node's own files, declared devices, and OpenBao's `audit` blocks."""

import json
from pathlib import Path
from typing import Any

import pytest
import yaml
from support.node.workers import node_with_workers

from holdfast.core.audit import table
from holdfast.core.audit.hashing import KEY_PATH
from holdfast.core.audit_search.node import NodeSearch
from holdfast.proto.errors import AlreadyExists, AuditFailed, FailedPrecondition
from holdfast.server.audit import settings as audit_settings
from holdfast.server.config import AuditDeviceSettings, AuditSettings, ConfigError, NodeConfig
from holdfast.server.config_file import parse

SECRET, VALUE = "secret/data/a", {"data": {"a": 1}}
TLS = {"cert_file": "api.crt", "key_file": "api.key", "ca_file": "api-ca.crt"}

HCL = """
api_addr = "http://127.0.0.1:8200"
cluster_addr = "https://127.0.0.1:8201"
storage "raft" { path = "data" node_id = "n1" }
listener "tcp" { address = "127.0.0.1:8200" tls_disable = true }
"""


def node_config(folder: Path, **sections: Any) -> NodeConfig:
    document = {"node_id": "n1", "data_dir": "data", "api": {"bind": "127.0.0.1:1", "tls": TLS}}
    return parse(yaml.safe_dump(document | {"cluster": {"bind": "127.0.0.1:2"}} | sections), folder / "node.yaml")


def declared(file: Path, **settings: Any) -> AuditSettings:
    return AuditSettings(devices=(AuditDeviceSettings(type="file", options={"file_path": str(file)}),), **settings)


def request_paths(file: Path) -> list[str]:
    entries = map(json.loads, file.read_text().splitlines())
    return [entry["request"]["path"] for entry in entries if entry["type"] == "response"]


def test_own_paths_include_every_file_of_the_configuration(tmp_path: Path) -> None:
    listeners = [
        {"bind": "unix:api.sock"},
        {"bind": "127.0.0.1:3", "tls_cert_file": "b.crt", "tls_key_file": "b.key"},
    ]
    config = node_config(
        tmp_path,
        api={"bind": "127.0.0.1:1", "tls": TLS, "listeners": listeners},
        cluster={"bind": "127.0.0.1:2", "secret_file": "secret"},
        seal={"providers": {"a": {"type": "age", "identity_file": "age.txt"}}},
        hsm={"module": "hsm.so", "pin_file": "pin", "token": "t"},
        snapshots={"target": "snapshots"},
    )
    paths = audit_settings.own_paths(config, tmp_path / "node.yaml").protected
    names = "node.yaml data api.crt api.key api-ca.crt api.sock b.crt b.key secret age.txt hsm.so pin snapshots"
    assert {str(tmp_path / name) for name in names.split()} <= set(paths)
    for module in (json, yaml, audit_settings):
        assert any(Path(str(module.__file__)).is_relative_to(path) for path in paths)
    assert not any(tmp_path.is_relative_to(path) for path in paths)


@pytest.mark.parametrize(
    ("section", "problem"),
    [
        ({"allowed_destinations": ["logs"]}, r"allowed_destinations\[0\]"),
        ({"devices": [{"type": "printer"}]}, "no such type"),
        ({"devices": [{"type": "syslog", "options": {"log_raw": True}}]}, "log_raw is always false"),
        ({"devices": [{"type": "syslog"}, {"type": "syslog", "path": "syslog/"}]}, r"devices\[1\]: path must"),
        ({"devices": [{"type": "file", "options": {"file_path": "FOLDER/data/state/audit.log"}}]}, "own files"),
    ],
)
def test_invalid_section_is_reported_before_the_start(tmp_path: Path, section: Any, problem: str) -> None:
    config = node_config(tmp_path, audit=json.loads(json.dumps(section).replace("FOLDER", str(tmp_path))))
    with pytest.raises(ConfigError, match=problem):
        audit_settings.check(config, tmp_path / "node.yaml")


@pytest.mark.parametrize(
    "text",
    [
        'audit "file" "Main" { description = "d" local = true options { file_path = "stdout" } }',
        'audit "file" "Main" { description = "d" options = { file_path = "stdout" } }',
        'audit = [{file = {Main = {description = "d", options = {file_path = "stdout"}}}}]',
    ],
)
def test_openbao_audit_block(tmp_path: Path, text: str) -> None:
    device = AuditDeviceSettings(type="file", path="Main", description="d", options={"file_path": "stdout"})
    file = tmp_path / "vault.hcl"
    assert parse(HCL, file).audit == AuditSettings()
    assert parse(HCL + text, file).audit == AuditSettings(devices=(device,), allow_api_creation=False)
    assert parse(f"{HCL}{text}\nunsafe_allow_api_audit_creation = true", file).audit == AuditSettings(devices=(device,))


async def test_declared_device_records_in_every_process_and_cannot_be_disabled(tmp_path: Path) -> None:
    file = tmp_path / "audit.log"
    async with node_with_workers(audit=declared(file, allowed_destinations=())) as rig:
        await rig.ask("update", SECRET, VALUE)
        await rig.workers[0].ask("read", SECRET)
        assert (await rig.ask("read", "sys/audit"))["file/"]["declared"]
        assert (await rig.ask("update", "sys/audit-hash/file", {"input": "a"}))["hash"]
        with pytest.raises(FailedPrecondition, match="cannot disable"):
            await rig.ask("delete", "sys/audit/file")
        with pytest.raises(AlreadyExists):
            await rig.ask("update", "sys/audit/file", {"options": {"file_path": "stdout"}})
        with pytest.raises(FailedPrecondition, match="allowed_destinations"):
            await rig.ask("update", "sys/audit/b", {"type": "file", "options": {"file_path": f"{tmp_path}/b"}})
        search = NodeSearch("node", rig.audit.types, rig.core._committer.transaction, declared=rig.audit.declared)
        assert list(map(search.log_file, (await search.devices(rig.core._committer.transaction())).values())) == [file]
    assert request_paths(file)[0] == SECRET
    assert request_paths(tmp_path / "audit.worker-1.log") == [SECRET]


async def test_api_creation_can_be_forbidden(tmp_path: Path) -> None:
    async with node_with_workers(audit=AuditSettings(allow_api_creation=False)) as rig:
        options = {"file_path": f"{tmp_path}/audit.log"}
        with pytest.raises(FailedPrecondition, match="allow_api_creation"):
            await rig.ask("update", "sys/audit/file", {"options": options})
        device = table.Device(type="file", uuid="u", created="", options=options)
        assert "allow_api_creation" in await rig.audit.test_here(rig.core._committer.transaction(), "f/", device)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("has_declared_device", [False, True])
async def test_stored_device_cannot_write_own_files(tmp_path: Path, has_declared_device: bool) -> None:
    """The table arrives without a test, as it does from an earlier release, a primary or a snapshot."""
    (data := tmp_path / "data").mkdir()
    settings = declared(tmp_path / "audit.log") if has_declared_device else None
    async with node_with_workers(audit=settings, protected=(str(data),)) as rig:
        await rig.ask("update", SECRET, VALUE)
        device = table.Device(type="file", uuid="u", created="", options={"file_path": f"{data}/audit.log"})
        txn = rig.core._committer.transaction()
        txn.put(table.TABLE_PATH, table.encode({"old/": device}))
        await rig.consensus.propose(txn.batch(), timeout_s=10)
        for process in (rig, *rig.workers):
            if has_declared_device:
                await process.ask("read", SECRET)
            else:
                with pytest.raises(AuditFailed):
                    await process.ask("read", SECRET)
        if has_declared_device:
            await rig.ask("delete", "sys/audit/old")
    assert not list(data.iterdir())


async def test_declared_device_follows_a_replaced_audit_key(tmp_path: Path) -> None:
    """A new DR secondary deletes its audit key, and later copies that of the primary."""
    async with node_with_workers(audit=declared(file := tmp_path / "audit.log")) as rig:
        await rig.ask("update", SECRET, VALUE)
        begin = rig.core._committer.transaction
        (txn := begin()).delete(KEY_PATH)
        await rig.consensus.propose(txn.batch(), timeout_s=10)
        assert not (await rig.audit.current(begin())).active
        (txn := begin()).put(KEY_PATH, b"n" * 32)
        await rig.consensus.propose(txn.batch(), timeout_s=10)
        await rig.ask("read", SECRET)
    assert [json.loads(line)["chain"]["seq"] for line in file.read_text().splitlines()][:4] == [1, 2, 1, 2]


def test_only_log_files_may_share_the_nodes_directories(tmp_path: Path) -> None:
    cluster = {"bind": "127.0.0.1:2", "secret_file": "data/audit-secret"}
    config = node_config(tmp_path, cluster=cluster, snapshots={"target": "snapshots"})
    types: Any = audit_settings.device_settings(config.audit, "n1", audit_settings.own_paths(config, tmp_path / "etc"))[
        "types"
    ]
    for name in ("data/audit.log", "data/audit.json", "data/logs/a", "snapshots/vault.log", "etc/audit/a.json"):
        types["file"].check_destination({"file_path": f"{tmp_path}/{name}"}, node_id="n1")
    in_data = ("force-init", "journal/9.log", "recovery.log", "drill-audit.worker-1.log", "audit-secret")
    for name in (*(f"data/{name}" for name in in_data), "etc/audit.json", "etc/audit.hcl", "snapshots/audit.hfsnap"):
        with pytest.raises(FailedPrecondition, match="own files"):
            types["file"].check_destination({"file_path": f"{tmp_path}/{name}"}, node_id="n1")
    options = {"uri": "https://127.0.0.1:1/", "authorization_file": f"{tmp_path}/data/audit-token"}
    with pytest.raises(FailedPrecondition, match="own files"):
        types["http"].check_destination(options, node_id="n1")

"""`holdfast operator raft snapshot save` and `inspect` with three real nodes, under load."""

import contextlib
import io
import json
from pathlib import Path

import grpc
import pytest
from support.processes.command import CommandResult, Holdfast
from support.processes.running import Running, eventually

from holdfast.client import LocalError
from holdfast.client.cli.app import App
from holdfast.client.cli.main import run
from holdfast.client.local.node import LocalNode
from holdfast.client.snapshot_files import inspect
from holdfast.proto.errors import Unavailable


def command(running: Running, *arguments: str, node: LocalNode | None = None) -> CommandResult:
    return Holdfast(running, **({"HOLDFAST_ADDR": node.api_address} if node else {})).run(*arguments)


def test_a_snapshot_is_saved_under_load_by_every_node_and_can_be_inspected(running: Running, tmp_path: Path) -> None:
    with running.client() as client:
        for n in range(300):
            client.kv.put(f"visible-path/{n}", {"plaintext-value": "readable" * 20})
        index = client.raft.list_peers().commit_index
    [writer] = running.writers("load")
    for node in running.cluster.nodes:
        path = tmp_path / f"{node.node_id}.hfsnap"
        done = command(running, "operator", "raft", "snapshot", "save", "-format=json", str(path), node=node)
        assert done.code == 0, done.err
        told = json.loads(done.out)["data"]
        assert told["node_id"] == node.node_id
        assert told["index"] >= index
        shown = command(running, "operator", "raft", "snapshot", "inspect", "-format=json", str(path))
        facts = json.loads(shown.out)["data"]
        assert (facts["index"], facts["sha256"], facts["verified"]) == (told["index"], told["sha256"], True)
        assert facts["records"]["shared"] > 300
        assert [member["node_id"] for member in facts["members"]] == ["node-1", "node-2", "node-3"]
        content = path.read_bytes()
        for word in (b"visible-path", b"plaintext-value", b"readablereadable", running.token.encode()):
            assert word not in content
        assert path.stat().st_mode & 0o077 == 0
    writer.stop()
    assert not writer.failures
    assert sorted(p.name for p in tmp_path.iterdir()) == ["node-1.hfsnap", "node-2.hfsnap", "node-3.hfsnap"]
    for node in running.cluster.nodes:
        eventually(lambda node=node: not list(node.data_dir.glob("state.backup*")), "what was copied for it is removed")


def test_snapshot_is_streamed_to_standard_output(running: Running, tmp_path: Path) -> None:
    path = tmp_path / "redirected.hfsnap"
    app = App(Holdfast(running)._environment, home=tmp_path)
    with path.open("w") as output, contextlib.redirect_stdout(output), contextlib.chdir(tmp_path):
        assert run(["operator", "raft", "snapshot", "save", "-"], app) == 0
    assert inspect(path).metadata.cluster_name == "local"


def test_interrupted_stream_is_not_restarted(running: Running) -> None:
    lost = grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, grpc.aio.Metadata(), grpc.aio.Metadata(), "Socket closed")
    failures = [lost]

    def interrupt_once(received: int, _expected: int) -> None:
        if received and failures:
            raise failures.pop()

    with running.client() as client, pytest.raises(Unavailable, match="discard the output"):
        client.snapshots.stream(io.BytesIO(), progress=interrupt_once)


def test_a_file_is_not_overwritten_unless_forced(running: Running, tmp_path: Path) -> None:
    path = tmp_path / "kept.hfsnap"
    path.write_bytes(b"mine")
    refused = command(running, "operator", "raft", "snapshot", "save", str(path))
    assert refused.code == 1
    assert "-force" in refused.err
    assert path.read_bytes() == b"mine"
    assert command(running, "operator", "raft", "snapshot", "save", "-force", str(path)).code == 0
    assert inspect(path).metadata.cluster_name == "local"


def test_corrupt_snapshot_is_reported_with_exit_code_1(running: Running, tmp_path: Path) -> None:
    path = tmp_path / "good.hfsnap"
    with running.client() as client:
        client.snapshots.save(path)
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(bytes(data))
    told = command(running, "operator", "raft", "snapshot", "inspect", str(path))
    assert told.code == 1
    assert "damaged" in told.err
    with pytest.raises(LocalError, match="damaged"):
        inspect(path)


def test_snapshot_save_requires_token(running: Running, tmp_path: Path) -> None:
    with running.cluster.client(token="") as client, pytest.raises(Exception, match="token"):
        client.snapshots.save(tmp_path / "no.hfsnap")
    assert not list(tmp_path.iterdir())

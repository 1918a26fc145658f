"""Safety copies on real nodes."""

import ssl
from pathlib import Path
from urllib.parse import unquote
from urllib.request import Request, urlopen

import msgspec
import pytest
from support.processes.command import Holdfast, run_as_vault
from support.processes.running import DEADLINE_S, eventually, running_cluster

from holdfast.cluster.replication import records, undo
from holdfast.cluster.snapshot.merge import read_records, write_file
from holdfast.cluster.snapshot.spool import Spool
from holdfast.storage.keys import frame

pytestmark = pytest.mark.slow

COPIES = "sys/storage/raft/safety-copies"


def test_copy_of_an_earlier_leader_is_listed_and_deleted(tmp_path: Path) -> None:
    with running_cluster(3) as running, running.client() as client:
        client.kv.put("x", {"value": "1"})
        client.snapshots.save(tmp_path / "night.hfsnap")
        assert not client.snapshots.restore(tmp_path / "night.hfsnap", skip_safety_copy=True).safety_copy
        message = eventually(lambda: client.snapshots.restore(tmp_path / "night.hfsnap"), "the restore").safety_copy
        [copy] = eventually(lambda: client.logical.read(COPIES).data["copies"], "the copy is listed")
        assert copy["path"] in message

        [holder] = [node for node in running.cluster.nodes if node.node_id == copy["node_id"]]
        holder.kill()
        listing = {"copies": [], "unreachable": [holder.node_id]}
        eventually(lambda: client.logical.read(COPIES).data == listing, "another leader misses the node")
        holder.start()  # it stays sealed, so it does not lead
        eventually(lambda: client.logical.read(COPIES).data["copies"] == [copy], "the node is back")
        client.logical.delete(f"{COPIES}/{copy['id']}")
        assert not Path(copy["path"]).exists()


def test_restore_over_http_and_the_command_name_the_copy(tmp_path: Path) -> None:
    with running_cluster(1) as running, running.client() as client:
        client.kv.put("x", {"value": "1"})
        file = tmp_path / "night.hfsnap"
        client.snapshots.save(file)
        url = f"https://{running.cluster.nodes[0].api_address}/v1/sys/storage/raft/snapshot"
        context = ssl.create_default_context(cafile=running.cluster.ca_file)

        def key_term() -> int:
            return client.logical.read("sys/key-status").data["term"]

        def restore(query: str) -> str | None:
            request = Request(url + query, file.read_bytes(), {"X-Vault-Token": running.token})
            term = key_term()
            with urlopen(request, context=context, timeout=DEADLINE_S) as response:
                assert (response.status, response.read()) == (204, b"")
            eventually(lambda: key_term() > term, "the key rotation, which would conflict with another restore")
            return response.headers["X-Holdfast-Safety-Copy"]

        assert restore("?skip_safety_copy=true") is None
        header = unquote(restore("") or "")
        printed = Holdfast(running)("operator raft snapshot restore -yes", str(file))
        copies = client.logical.read(COPIES).data["copies"]
        for copy, text in zip(copies, (header, printed), strict=True):
            assert f"holdfast operator raft snapshot restore -force {copy['path']}" in text


def test_both_commands_warn_that_an_unfinished_copy_was_rolled_back(tmp_path: Path) -> None:
    with running_cluster(1) as running, running.client() as client:
        saved = client.snapshots.save(tmp_path / "whole.hfsnap")
        state = records.ReplicationState(role=records.Role.SECONDARY, epochs=(records.Epoch(1, "first"),))
        halfway = dict(read_records(saved.path)) | {
            records.REPLICATION_STATE_KEY: records.encode(state),
            records.BOOKMARK_KEY: records.encode(records.Bookmark(epoch="first", usable=True, copying=True)),
            undo._PREFIX + frame(bytes(16)): msgspec.msgpack.encode(undo.UndoRecord(b"s-copied", None)),
            b"s-copied": b"a record that the copy added",
        }
        spool = Spool(tmp_path / "spool")
        file = spool.path(write_file(spool, saved.info.metadata, sorted(halfway.items())))
        environment = {
            "VAULT_ADDR": f"https://{running.cluster.nodes[0].api_address}",
            "VAULT_CACERT": str(running.cluster.ca_file),
            "VAULT_TOKEN": running.token,
        }

        def key_term() -> int:
            return client.logical.read("sys/key-status").data["term"]

        words, term = ("operator", "raft", "snapshot", "restore", str(file)), key_term()
        as_vault = run_as_vault(environment, tmp_path, *words)
        eventually(lambda: key_term() > term, "the key rotation, which would conflict with another restore")
        native = Holdfast(running).run("", *words)
        for result in (as_vault, native):
            assert result.code == 0, result
            assert "Warning: A secondary saved this snapshot during a full copy" in result.err

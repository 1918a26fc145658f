"""Safety copies on real nodes."""

import ssl
from pathlib import Path
from urllib.parse import unquote
from urllib.request import Request, urlopen

import pytest
from support.processes.command import Holdfast
from support.processes.running import DEADLINE_S, eventually, running_cluster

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

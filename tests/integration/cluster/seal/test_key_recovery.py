"""Recovery of lost key shares through a seal provider, and online seal migration."""

from collections.abc import Iterator
from pathlib import Path

import pyrage
import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, assert_nothing_lost, configured, eventually, running_cluster

from holdfast.client import errors
from holdfast.client.local.node import LocalNode

PROVIDERS = ("old", "new")


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Running]:
    folder = tmp_path_factory.mktemp("identities")
    files: dict[str, Path] = {}
    for name in PROVIDERS:
        files[name] = folder / name
        files[name].write_text(f"{pyrage.x25519.Identity.generate()}\n")
        files[name].chmod(0o600)

    providers = {name: {"type": "age", "identity_file": str(file)} for name, file in files.items()}
    with running_cluster(3, configured(seal={"on_quorum_return": "auto", "providers": providers})) as cluster:
        yield cluster


def test_seal_provider_and_token_recover_lost_shares(running: Running, holdfast: Holdfast) -> None:
    add(holdfast, "old")
    lost = running.shares
    flags = ("-init", "-key-shares=3", "-key-threshold=2", "-recover-from=old", "-yes", "-format=json")
    # Shares that were never displayed are abandoned.
    made = holdfast.until_known("operator rekey", *flags, look=lambda: not holdfast.run("operator rekey -cancel")).json
    assert made["in_force"] == "pending"
    # Retry after a leader change, which resets the progress.
    verified = (holdfast("operator", "rekey", "-verify", "-", stdin=made["keys"][n]) for n in (1, 0, 1, 0))
    assert any("are now active" in shown for shown in verified)
    node = running.cluster.nodes[0]
    with running.client(node.api_address) as client:
        assert client.logical.read("sys/mounts").data  # the node now knows the new shares
        client.sys.seal()
        with pytest.raises(errors.ShareRejected):
            client.sys.unseal(lost[0])
        for share in made["keys"][1:]:
            client.sys.unseal(share)
        eventually(lambda: not client.sys.seal_status().sealed, "the new shares unseal")
    running.shares = made["keys"]


@pytest.mark.slow
@pytest.mark.exhaustive
def test_online_seal_migration(running: Running, holdfast: Holdfast) -> None:
    if "old" not in providers(holdfast):  # the test above adds it
        add(holdfast, "old")
    writers = running.writers("migrating", 2)
    add(holdfast, "new")
    holdfast("operator", "seal-provider", "test", "new")
    holdfast.until_known("operator seal-provider remove old -yes", look=lambda: "old" not in providers(holdfast))
    for node in running.cluster.nodes:
        running.kill_and_start(node)
        eventually(lambda node=node: not running.seal_status(node).sealed, f"{node.node_id} is unsealed again")
        eventually(lambda node=node: serves(running, node), f"{node.node_id} serves again")
    assert assert_nothing_lost(running, writers) > 0
    assert not [failure for writer in writers for failure in writer.failures]


def providers(holdfast: Holdfast) -> set[str]:
    return {one["name"] for one in holdfast.json("operator seal-provider list")["data"]["providers"]}


def add(holdfast: Holdfast, name: str) -> None:
    line = f"operator seal-provider add -type=age -name={name}"
    holdfast.until_known(line, look=lambda: name in providers(holdfast))


def serves(running: Running, node: LocalNode) -> bool:
    with running.client(node.api_address, timeout_s=5) as client:
        client.kv.put("kept", {"value": "kept"})
        return client.kv.get("kept").data == {"value": "kept"}

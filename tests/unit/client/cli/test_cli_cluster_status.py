"""Commands about the whole cluster do not depend on the first address."""

from pathlib import Path

import pytest
from support.fakes.fake_server import TOKEN, FakeNode
from support.inputs.snapshot_files import file_of

import holdfast.client
from holdfast.client import errors
from holdfast.client.cli.app import App
from holdfast.client.cli.main import run
from holdfast.client.cluster_status import read_cluster_status
from holdfast.client.snapshots import RestoredState, Snapshots


@pytest.fixture
def app(nodes: list[FakeNode], tmp_path: Path) -> App:
    """The CLI of a cluster whose first node is down."""
    nodes[0].stop()
    environment = {
        "HOLDFAST_ADDR": ",".join(node.address for node in nodes),
        "HOLDFAST_CACERT": str(nodes[0].ca_file),
        "HOLDFAST_TOKEN": TOKEN,
    }
    return App(environment=environment, home=tmp_path)


def test_restore_starts_while_the_first_node_is_down(app: App, tmp_path: Path, monkeypatch) -> None:
    restored = RestoredState(index=2, snapshot_index=1, keys_replaced=False, prepared=(), unprepared=())
    monkeypatch.setattr(Snapshots, "restore", lambda *_, **__: restored)
    file = tmp_path / "night.hfsnap"
    file.write_bytes(file_of([(b"s1", b"value")]))
    assert run(["operator", "raft", "snapshot", "restore", "-yes", str(file)], app) == 0


def test_init_status_works_while_the_first_node_is_down(app: App) -> None:
    assert run(["operator", "init", "-status"], app) == 0


def test_status_is_from_a_sealed_node_only_if_none_is_unsealed(app: App, nodes: list[FakeNode]) -> None:
    with app.grpc_client(max_retries=0, attempt_timeout_s=60) as client:
        nodes[1].sealed = True
        assert not read_cluster_status(client).sealed
        nodes[2].sealed = True
        assert read_cluster_status(client).sealed


def test_status_fails_if_no_node_responds(app: App, nodes: list[FakeNode]) -> None:
    for node in nodes[1:]:
        node.stop()
    with app.grpc_client(max_retries=0) as client, pytest.raises(errors.Unavailable):
        read_cluster_status(client)


def test_only_commands_about_one_node_read_the_seal_status_of_the_first_address() -> None:
    package = Path(holdfast.client.__file__).parent
    callers = {
        str(file.relative_to(package)) for file in package.rglob("*.py") if b".sys.seal_status(" in file.read_bytes()
    }
    assert callers == {
        "api_operators.py",
        "cli/operator/raft.py",
        "cli/commands/status.py",
        "cli/login/commands.py",  # it reads only the node's version
        "demo.py",
        "local/cluster.py",
    }

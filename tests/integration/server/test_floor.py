"""The floor of the feature level with real processes: the rise to it, the way back, and nodes that are too old."""

import contextlib
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, eventually, running_cluster
from support.released import install
from support.released.below_floor import OLD_LEVEL, install_old

from holdfast.client import errors
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode
from holdfast.client.replication import promote
from holdfast.storage.feature_level import FLOOR_LEVEL, NEWEST_LEVEL

pytestmark = pytest.mark.slow

EXIT_FATAL = 70


@contextlib.contextmanager
def old_cluster(count: int = 1) -> Iterator[Running]:
    def prepare(cluster: LocalCluster) -> None:
        for node in cluster.nodes:
            install_old(node)

    with running_cluster(count, prepare) as running:
        put(running, "kept", "old")
        yield running


def upgrade(running: Running, *nodes: LocalNode) -> None:
    """Stop the nodes, start this build on them, and submit the unseal keys as soon as their ports are open."""
    for node in nodes:
        node.kill()
        install(node, None)
    running.restart(nodes)


def write(running: Running, path: str, **data: object) -> dict:
    with running.client() as client:
        return client.logical.write(path, data).data


def read(running: Running, path: str) -> dict:
    with running.client() as client:
        return eventually(lambda: client.logical.read(path).data, f"{path} is served")


def put(running: Running, path: str, value: str) -> None:
    eventually(lambda: write(running, f"secret/data/{path}", data={"value": value}), f"{path} is written")


def get(running: Running, path: str, node: LocalNode | None = None) -> str:
    with running.client(*(() if node is None else (node.api_address,))) as client:
        return eventually(lambda: client.kv.get(path), f"{path} is served").data["value"]


def list_copies(node: LocalNode) -> list[Path]:
    return sorted(node.data_dir.glob("before-upgrade*"))


def test_a_node_rises_by_itself_and_its_copy_is_the_way_back() -> None:
    with old_cluster() as running:
        (node,) = running.cluster.nodes
        upgrade(running, node)
        assert (read(running, "sys/feature-level")["level"], get(running, "kept")) == (FLOOR_LEVEL, "old")
        (copy,) = list_copies(node)
        assert str(copy) in node.log_file.read_text()
        assert '"feature_level_raised"' in node.log_file.read_text()
        put(running, "kept", "new")

        # A second start saves nothing, and the old release refuses the data.
        upgrade(running, node)
        assert list_copies(node) == [copy]
        node.kill()
        install_old(node)
        node.start()
        assert node.wait(120) == EXIT_FATAL

        # The manual's way back.
        for name in ("journal", "state", "restore"):
            shutil.rmtree(node.data_dir / name)
        for entry in copy.iterdir():
            entry.replace(node.data_dir / entry.name)
        running.restart([node])
        assert (read(running, "sys/feature-level")["level"], get(running, "kept")) == (OLD_LEVEL, "old")


def test_one_new_node_changes_nothing_and_a_majority_rises_without_the_third() -> None:
    with old_cluster(3) as running:
        first, second, third = running.cluster.nodes

        # One new node among old ones stays sealed, and says what to do.
        first.kill()
        install(first, None)
        with pytest.raises(errors.FailedPrecondition, match=f"at feature level {OLD_LEVEL}.*stop all nodes"):
            running.restart([first])
        status = running.seal_status(first)
        assert (status.sealed, status.progress) == (True, 0)
        assert "stop all nodes" in status.next_step
        assert "stop all nodes" in first.log_file.read_text()
        put(running, "kept", "beside a new node")

        # Its directory still opens in the old release.
        first.kill()
        install_old(first)
        running.restart([first])
        assert get(running, "kept", first) == "beside a new node"

        # A dead member does not hold up the rise. The first node's copy is outdated, so it saves another.
        third.kill()
        upgrade(running, first, second)
        assert (read(running, "sys/feature-level")["level"], get(running, "kept")) == (FLOOR_LEVEL, "beside a new node")
        assert [len(list_copies(node)) for node in (first, second, third)] == [2, 1, 0]

        # The old member returns and is fenced. It needs only the upgrade.
        put(running, "kept", "new")
        third.start()
        eventually(lambda: "node-3 does not speak" in second.log_file.read_text(), "the old member is rejected")
        assert not running.seal_status(third).leader_id
        upgrade(running, third)
        assert get(running, "kept", third) == "new"


def test_a_forced_restore_of_an_old_snapshot_never_goes_below_the_floor(tmp_path: Path) -> None:
    snapshot = tmp_path / "old.hfsnap"
    with old_cluster() as old:
        Holdfast(old)("operator raft snapshot save", str(snapshot))
    with running_cluster(1) as running:
        assert read(running, "sys/feature-level")["level"] == NEWEST_LEVEL
        Holdfast(running)("operator raft snapshot restore -yes -force", str(snapshot))
        restored = Running(running.cluster, old.shares, old.token)
        restored.unseal(running.cluster.nodes[0])
        assert (read(restored, "sys/feature-level")["level"], get(restored, "kept")) == (FLOOR_LEVEL, "old")
        assert '"feature_level_raised"' not in running.cluster.nodes[0].log_file.read_text(), "the restore did it"


def follow(secondary: Running, primary: Running, mode: str) -> None:
    write(primary, f"sys/replication/{mode}/primary/enable")
    token = write(primary, f"sys/replication/{mode}/primary/secondary-token", id="paris")["token"]
    write(secondary, f"sys/replication/{mode}/secondary/enable", token=token, confirm="local")

    def is_current() -> bool:
        return read(primary, f"sys/replication/{mode}/status")["secondaries"][0].get("state") == "following"

    eventually(is_current, "the secondary has its copy")


def test_an_upgraded_secondary_exchanges_no_data_with_an_old_primary() -> None:
    with old_cluster() as london, old_cluster() as paris:
        follow(paris, london, "performance")
        put(london, "kept", "replicated")
        eventually(lambda: get(paris, "kept") == "replicated", "the secondary follows")

        upgrade(paris, *paris.cluster.nodes)
        put(london, "kept", "withheld")
        status = "sys/replication/performance/status"
        eventually(lambda: "upgrade the primary" in str(read(paris, status)), "the status has the step")
        with pytest.raises(errors.HoldfastError, match="primary"):
            write(paris, "secret/data/kept", data={"value": "from paris"})
        assert (get(london, "kept"), get(paris, "kept")) == ("withheld", "replicated")
        assert read(paris, "sys/feature-level")["level"] == FLOOR_LEVEL

        upgrade(london, *london.cluster.nodes)
        eventually(lambda: get(paris, "kept") == "withheld", "replication resumes")


def test_an_old_secondary_stops_a_fenced_primary_until_it_is_upgraded_and_can_then_be_promoted() -> None:
    with old_cluster() as london, old_cluster() as paris:
        follow(paris, london, "dr")
        write(london, "sys/replication/dr/primary/config", stop_writes_after="10s")

        upgrade(london, *london.cluster.nodes)
        assert read(london, "sys/feature-level")["level"] == FLOOR_LEVEL
        log = paris.cluster.nodes[0].log_file
        eventually(lambda: "upgrade all nodes of the secondary" in log.read_text(), "the primary rejects the secondary")

        def is_stopped() -> bool:
            try:
                with london.client(timeout_s=1) as client:
                    client.kv.put("probe", {})
            except errors.Unavailable as error:
                return "stop-writes-after" in error.message
            return False

        eventually(is_stopped, "the primary stops writing")
        upgrade(paris, *paris.cluster.nodes)
        put(london, "kept", "new")

        promoted = Running(paris.cluster, paris.shares, london.token)
        eventually(
            lambda: read(london, "sys/replication/dr/status")["secondaries"][0]["lag_entries"] == 0, "paris is current"
        )
        london.cluster.nodes[0].kill()
        with paris.client() as client:
            promote(client, paris.shares)
        assert (read(promoted, "sys/feature-level")["level"], get(promoted, "kept")) == (FLOOR_LEVEL, "new")

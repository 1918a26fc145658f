"""The feature level, with the real code of the last release: it rejects newer data, and blocks raising the level."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, eventually, running_cluster
from support.released import LAST_RELEASE, install

from holdfast.client import errors
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode, free_ports
from holdfast.storage.feature_level import FLOOR_LEVEL, NEWEST_LEVEL

pytestmark = pytest.mark.slow

EXIT_FATAL = 70
REPLICATION = "sys/replication/dr"
REJECTION = f"feature level {NEWEST_LEVEL:d}"
"""In the release's error message for data at the newest level."""


@pytest.fixture
def current() -> Iterator[Running]:
    with running_cluster(1) as running:
        yield running


def released_cluster(count: int = 1):
    def prepare(cluster: LocalCluster) -> None:
        for node in cluster.nodes:
            install(node, LAST_RELEASE)

    return running_cluster(count, prepare=prepare)


@pytest.fixture
def old() -> Iterator[Running]:
    with released_cluster() as running:
        yield running


def restart(running: Running, node: LocalNode, release: str | None) -> None:
    node.stop()
    install(node, release)
    node.start()
    running.cluster.wait_listening()
    eventually(lambda: running.cluster.unseal(node, running.shares) or True, "the node is unsealed")
    running.cluster.wait_serving()


def read(running: Running, path: str) -> dict:
    with running.client() as client:
        return eventually(lambda: client.logical.read(path).data, f"{path} is served")


def write(running: Running, path: str, **data: object) -> dict:
    with running.client() as client:
        return client.logical.write(path, data).data


def reminder(running: Running) -> str:
    with running.client() as client:
        return client.sys.seal_status().next_step


def save_snapshot(running: Running, file: Path) -> Path:
    Holdfast(running)("operator raft snapshot save", str(file))
    return file


def test_downgrade_works_until_feature_level_is_raised(old: Running, tmp_path: Path) -> None:
    node = old.cluster.nodes[0]
    restart(old, node, None)
    write(old, "secret/data/app", data={"written": "before raising"})
    write(old, "sys/rotate")
    assert read(old, "sys/feature-level")["level"] == FLOOR_LEVEL
    assert "holdfast operator feature-level raise" in Holdfast(old)("status")
    assert not list(node.data_dir.glob("before-upgrade*")), "the release opens the directory itself"
    before = save_snapshot(old, tmp_path / "before.hfsnap")

    restart(old, node, LAST_RELEASE)
    with old.client() as client:
        assert eventually(lambda: client.kv.get("app"), "the release serves").data == {"written": "before raising"}

    restart(old, node, None)
    assert "node-1" in Holdfast(old)("operator feature-level raise")
    assert (read(old, "sys/feature-level")["level"], reminder(old)) == (NEWEST_LEVEL, "")
    with pytest.raises(errors.InvalidArgument, match="cannot be lowered"):
        write(old, "sys/feature-level", level=1)
    Holdfast(old)("operator raft snapshot restore -yes", str(before))
    assert read(old, "sys/feature-level")["level"] == NEWEST_LEVEL, "a restore that keeps the keys keeps the level"

    node.stop()
    install(node, LAST_RELEASE)
    node.start()
    assert node.wait(120) == EXIT_FATAL
    assert REJECTION in node.log_tail()
    restart(old, node, None)
    assert read(old, "secret/data/app")["data"] == {"written": "before raising"}


def test_release_rejects_the_snapshot_and_the_log_of_a_new_cluster(
    old: Running, current: Running, tmp_path: Path
) -> None:
    assert (read(current, "sys/feature-level")["level"], reminder(current)) == (NEWEST_LEVEL, "")
    snapshot = save_snapshot(current, tmp_path / "new.hfsnap")
    with old.client() as client:
        client.kv.put("app", {"still": "here"})
        rejected = Holdfast(old)("operator raft snapshot restore -yes -force", str(snapshot), code=2)
        assert REJECTION in rejected
        assert client.kv.get("app").data == {"still": "here"}

    restart(old, old.cluster.nodes[0], None)
    refused = Holdfast(old)("operator raft snapshot restore -yes -force", str(snapshot), code=2)
    assert f"needs feature level {NEWEST_LEVEL:d}" in refused, "other members of an upgraded cluster may not support it"

    joiner = LocalNode("node-2", current.cluster.directory / "node-2", *free_ports(3))
    current.cluster.add_node_files(joiner, founding=False)
    install(joiner, LAST_RELEASE)
    joiner.start()
    try:
        LocalCluster(current.cluster.directory, [joiner]).wait_listening()
        addresses = {"cluster_address": joiner.cluster_address, "api_address": joiner.api_address}
        write(current, "sys/storage/raft/join", node_id="node-2", **addresses)
        eventually(lambda: not joiner.running, "the release exits when the data arrives")
        assert REJECTION in joiner.log_tail(100)
    finally:
        joiner.stop()
    write(current, "secret/data/app", data={"the cluster": "still serves"})


def test_the_level_is_raised_only_when_every_member_supports_it() -> None:
    with released_cluster(3) as running:
        first, second, third = running.cluster.nodes
        for node in (first, second):
            restart(running, node, None)

        def blocked_by(reason: str) -> bool:
            if running.cluster.leader() is third:
                write(running, "sys/step-down")
            with running.cluster.client(first.api_address, token=running.token) as client:
                with pytest.raises(errors.HoldfastError) as refusal:
                    client.logical.write("sys/feature-level", {})
                return reason in refusal.value.message

        eventually(lambda: blocked_by("node node-3 needs an upgrade"), "the old member blocks it")
        third.stop()
        eventually(lambda: blocked_by("node node-3 is unreachable"), "the stopped member blocks it")
        restart(running, third, None)
        raised = eventually(lambda: write(running, "sys/feature-level"), "the level is raised")
        assert raised["level"] == NEWEST_LEVEL
        assert [member["supported_level"] for member in raised["members"]] == [NEWEST_LEVEL] * 3


def follow(secondary: Running, primary: Running, name: str) -> None:
    token = write(primary, f"{REPLICATION}/primary/secondary-token", id=name)["token"]
    write(secondary, f"{REPLICATION}/secondary/enable", token=token)


def test_secondaries_block_raising_the_level_and_follow_it(current: Running) -> None:
    with released_cluster() as london, released_cluster() as paris:
        write(london, f"{REPLICATION}/primary/enable")
        follow(paris, london, "paris")
        restart(london, london.cluster.nodes[0], None)
        follow(current, london, "rome")
        eventually(lambda: "at the primary cluster" in reminder(current), "a new cluster takes its primary's level")

        def supported() -> dict[str, int]:
            return {one["name"]: one["supported_level"] for one in read(london, "sys/feature-level")["secondaries"]}

        eventually(lambda: supported() == {"paris": FLOOR_LEVEL, "rome": NEWEST_LEVEL}, "both secondaries report")
        with pytest.raises(errors.FailedPrecondition, match="secondary paris needs an upgrade"):
            write(london, "sys/feature-level")
        restart(paris, paris.cluster.nodes[0], None)
        eventually(lambda: write(london, "sys/feature-level"), "the level is raised")
        eventually(lambda: reminder(paris) == reminder(current) == "", "the secondaries follow")

        with released_cluster() as late, pytest.raises(errors.FailedPrecondition, match=f"only level {FLOOR_LEVEL}"):
            follow(late, london, "late")

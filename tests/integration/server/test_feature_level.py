"""The feature level, with the real code of the releases: they reject newer data, and block raising the level."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, eventually, running_cluster
from support.released import RELEASES, SUPPORTED_LEVELS, install

from holdfast.client import errors
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode, free_ports
from holdfast.client.migration.snapshot.importer import check_cluster
from holdfast.storage.feature_level import NEWEST_LEVEL

pytestmark = pytest.mark.slow

EXIT_FATAL = 70
REPLICATION = "sys/replication/dr"


def rejection(release: str) -> str:
    """Return a release's error message for data at the newest level."""
    return f"unknown format {NEWEST_LEVEL:d}" if SUPPORTED_LEVELS[release] == 1 else f"feature level {NEWEST_LEVEL:d}"


@pytest.fixture
def current() -> Iterator[Running]:
    with running_cluster(1) as running:
        yield running


def released_cluster(release: str, count: int = 1):
    def prepare(cluster: LocalCluster) -> None:
        for node in cluster.nodes:
            install(node, release)

    return running_cluster(count, prepare=prepare)


def releases(*, without: str = "") -> list:
    """Return the releases below the newest level. CI runs only the last of them."""
    names = sorted(name for name in RELEASES if SUPPORTED_LEVELS[name] < NEWEST_LEVEL and name != without)
    return [name if name == names[-1] else pytest.param(name, marks=pytest.mark.exhaustive) for name in names]


@pytest.fixture(params=releases())
def release(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def old(release: str) -> Iterator[Running]:
    with released_cluster(release) as running:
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


def test_downgrade_works_until_feature_level_is_raised(old: Running, release: str, tmp_path: Path) -> None:
    node = old.cluster.nodes[0]
    if SUPPORTED_LEVELS[release] == 1:
        assert "upgrade every node first" in Holdfast(old)("operator feature-level status", code=2)
    restart(old, node, None)
    write(old, "secret/data/app", data={"written": "before raising"})
    write(old, "sys/rotate")
    assert read(old, "sys/feature-level")["level"] == SUPPORTED_LEVELS[release]
    assert "holdfast operator feature-level raise" in Holdfast(old)("status")
    before = save_snapshot(old, tmp_path / "before.hfsnap")

    restart(old, node, release)
    with old.client() as client:
        assert eventually(lambda: client.kv.get("app"), "the release serves").data == {"written": "before raising"}
        if SUPPORTED_LEVELS[release] < 3:
            with pytest.raises(errors.FailedPrecondition, match=r"upgrade it to Holdfast 0\.4"):
                check_cluster(client)

    restart(old, node, None)
    assert "node-1" in Holdfast(old)("operator feature-level raise")
    assert (read(old, "sys/feature-level")["level"], reminder(old)) == (NEWEST_LEVEL, "")
    with pytest.raises(errors.InvalidArgument, match="cannot be lowered"):
        write(old, "sys/feature-level", level=1)
    Holdfast(old)("operator raft snapshot restore -yes", str(before))
    assert read(old, "sys/feature-level")["level"] == NEWEST_LEVEL, "a restore that keeps the keys keeps the level"

    node.stop()
    install(node, release)
    node.start()
    assert node.wait(120) == EXIT_FATAL
    assert rejection(release) in node.log_tail()
    restart(old, node, None)
    assert read(old, "secret/data/app")["data"] == {"written": "before raising"}


def test_release_rejects_the_snapshot_and_the_log_of_a_new_cluster(
    old: Running, current: Running, release: str, tmp_path: Path
) -> None:
    assert (read(current, "sys/feature-level")["level"], reminder(current)) == (NEWEST_LEVEL, "")
    snapshot = save_snapshot(current, tmp_path / "new.hfsnap")
    with old.client() as client:
        client.kv.put("app", {"still": "here"})
        rejected = Holdfast(old)("operator raft snapshot restore -yes -force", str(snapshot), code=2)
        assert ("has format 2" if SUPPORTED_LEVELS[release] == 1 else rejection(release)) in rejected
        assert client.kv.get("app").data == {"still": "here"}

    restart(old, old.cluster.nodes[0], None)
    refused = Holdfast(old)("operator raft snapshot restore -yes -force", str(snapshot), code=2)
    assert f"needs feature level {NEWEST_LEVEL:d}" in refused, "other members of an upgraded cluster may not support it"

    joiner = LocalNode("node-2", current.cluster.directory / "node-2", *free_ports(3))
    current.cluster.add_node_files(joiner, founding=False)
    install(joiner, release)
    joiner.start()
    try:
        LocalCluster(current.cluster.directory, [joiner]).wait_listening()
        addresses = {"cluster_address": joiner.cluster_address, "api_address": joiner.api_address}
        write(current, "sys/storage/raft/join", node_id="node-2", **addresses)
        if SUPPORTED_LEVELS[release] >= 4:
            eventually(lambda: not joiner.running, "the release exits when the data arrives")
            assert rejection(release) in joiner.log_tail(100)
        else:
            eventually(
                lambda: "malformed" in joiner.log_tail(100), "the release cannot read messages with a history ID"
            )
            assert not current.seal_status(joiner).initialized
    finally:
        joiner.stop()
    write(current, "secret/data/app", data={"the cluster": "still serves"})


@pytest.mark.parametrize("release", releases(without="0.1.0"))
def test_the_level_is_raised_only_when_every_member_supports_it(release: str) -> None:
    with released_cluster(release, 3) as running:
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


@pytest.mark.parametrize("release", releases(without="0.1.0"))
def test_secondaries_block_raising_the_level_and_follow_it(current: Running, release: str) -> None:
    level = SUPPORTED_LEVELS[release]
    with released_cluster(release) as london, released_cluster(release) as paris:
        write(london, f"{REPLICATION}/primary/enable")
        follow(paris, london, "paris")
        restart(london, london.cluster.nodes[0], None)
        follow(current, london, "rome")
        eventually(lambda: "at the primary cluster" in reminder(current), "a new cluster takes its primary's level")

        def supported() -> dict[str, int]:
            return {one["name"]: one["supported_level"] for one in read(london, "sys/feature-level")["secondaries"]}

        eventually(lambda: supported() == {"paris": level, "rome": NEWEST_LEVEL}, "both secondaries report")
        with pytest.raises(errors.FailedPrecondition, match="secondary paris needs an upgrade"):
            write(london, "sys/feature-level")
        restart(paris, paris.cluster.nodes[0], None)
        eventually(lambda: write(london, "sys/feature-level"), "the level is raised")
        eventually(lambda: reminder(paris) == reminder(current) == "", "the secondaries follow")

        with released_cluster(release) as late, pytest.raises(errors.FailedPrecondition, match=f"only level {level}"):
            follow(late, london, "late")

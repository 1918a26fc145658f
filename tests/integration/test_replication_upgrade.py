"""Clusters that release 0.2.0 set up for replication upgrade in place, secondaries first, and keep their keys."""

import pytest
from support.released import install
from support.running import Running, eventually, running_cluster

from holdfast.client.local import LocalCluster
from holdfast.client.replication import promote

pytestmark = pytest.mark.slow

DR, PERFORMANCE = "sys/replication/dr", "sys/replication/performance"


def use_release(cluster: LocalCluster) -> None:
    install(cluster.nodes[0], "0.2.0")


def upgrade(running: Running) -> None:
    running.cluster.nodes[0].kill()
    install(running.cluster.nodes[0], None)
    running.restart(running.cluster.nodes)


def write(running: Running, path: str, **data: object) -> dict:
    with running.client() as client:
        return client.logical.write(path, data).data


def read(running: Running, path: str) -> dict:
    with running.client() as client:
        return eventually(lambda: client.logical.read(path).data, f"{path} is served")


def status(running: Running, base: str) -> dict:
    with running.cluster.client() as client:
        return client.logical.read(f"{base}/status").data


def catch_up(secondary: Running, primary: Running, base: str) -> None:
    """Wait until a secondary has reported three times, and so knows the other secondaries, and has everything."""
    for _ in range(3):
        index = status(primary, base)["last_index"]
        write(primary, "secret/data/progress", data={"index": index})

        def reported(index: int = index) -> bool:
            [report] = status(primary, base)["secondaries"]
            return report.get("lag_entries") == 0 and status(secondary, base)["last_index"] > index

        eventually(reported, "the secondary catches up")


@pytest.mark.timeout(300)
def test_upgraded_secondaries_survive_diverged_keys_at_feature_level_1() -> None:
    with (
        running_cluster(1, use_release) as london,
        running_cluster(1, use_release) as paris,
        running_cluster(1, use_release) as rome,
    ):
        write(london, "sys/mounts/own", type="kv", local=True)
        for secondary, name, base in ((paris, "paris", DR), (rome, "rome", PERFORMANCE)):
            write(london, f"{base}/primary/enable")
            token = write(london, f"{base}/primary/secondary-token", id=name)["token"]
            write(secondary, f"{base}/secondary/enable", token=token)
        paris.token = london.token
        eventually(lambda: write(rome, "own/data/old", data={"written": "by 0.2.0"}), "rome serves")

        for secondary, base in ((paris, DR), (rome, PERFORMANCE)):
            upgrade(secondary)
            catch_up(secondary, london, base)
        paris.cluster.nodes[0].kill()
        write(london, "sys/rotate")
        write(london, "secret/data/rotated", data={"a": "1"})
        read(rome, "secret/data/rotated")
        write(rome, "own/data/new", data={"written": "under a key that paris never gets"})

        london.cluster.nodes[0].kill()
        paris.restart(paris.cluster.nodes)
        with paris.client() as client:
            promote(client, paris.shares)
        eventually(lambda: read(paris, "sys/key-status")["term"] == 2, "paris creates its own term 2")
        write(paris, "secret/data/promoted", data={"a": "2"})
        read(rome, "secret/data/promoted")
        rome.kill_and_start()
        rome.unseal(rome.cluster.nodes[0])
        assert read(rome, "own/data/old")["data"] == {"written": "by 0.2.0"}
        assert read(rome, "own/data/new")["data"] == {"written": "under a key that paris never gets"}

        upgrade(london)
        eventually(lambda: status(london, DR)["mode"] == "secondary" and status(london, DR)["whole"], "london follows")
        assert read(paris, "sys/feature-level")["level"] == 1
        eventually(lambda: write(paris, "sys/feature-level")["level"] == 2, "the level is raised")

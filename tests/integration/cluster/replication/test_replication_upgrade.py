"""Clusters that release 0.2.0 set up for replication upgrade in place, secondaries first, and keep their keys."""

import pytest
from support.processes.running import Running, eventually, running_cluster
from support.released import install

from holdfast.client import errors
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


@pytest.mark.exhaustive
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
        eventually(lambda: write(paris, "sys/feature-level", level=2)["level"] == 2, "the level is raised")


@pytest.mark.exhaustive
def test_a_primary_with_a_dr_and_a_filtered_secondary_upgrades_in_the_documented_order() -> None:
    with (
        running_cluster(1, use_release) as london,
        running_cluster(1, use_release) as paris,
        running_cluster(1, use_release) as rome,
    ):
        write(london, "sys/mounts/payments", type="kv", options={"version": "2"})
        write(london, "sys/mounts/own", type="kv", local=True)
        write(london, "sys/policies/acl/app", policy='path "secret/*" { capabilities = ["create", "read"] }')
        tokens = {}
        for name, base in (("paris", DR), ("rome", PERFORMANCE)):
            write(london, f"{base}/primary/enable")
            tokens[name] = write(london, f"{base}/primary/secondary-token", id=name)["token"]
        write(london, f"{PERFORMANCE}/primary/paths-filter/rome", mode="deny", paths=["payments/"])
        write(paris, f"{DR}/secondary/enable", token=tokens["paris"])
        write(rome, f"{PERFORMANCE}/secondary/enable", token=tokens["rome"])
        paris.token = london.token
        read(rome, "sys/policies/acl/app")
        with rome.client() as client:
            app_token = eventually(
                lambda: client.logical.write("auth/token/create", {"policies": ["app"]}).auth["client_token"], "a token"
            )
        stages: list[str] = []

        def check_service(stage: str, primary: Running) -> None:
            """Write at the primary and through rome, and read there what was written at every stage so far."""
            stages.append(stage)
            data = {"stage": stage}
            eventually(lambda: write(primary, f"payments/data/{stage}", data=data), "the primary accepts writes")
            write(primary, f"secret/data/primary/{stage}", data=data)
            with rome.client(token=app_token) as client:
                eventually(lambda: client.kv.put(f"rome/{stage}", data), f"{stage}: a write through rome")
            write(rome, f"own/data/{stage}", data=data)
            for name in stages:
                shared = [f"secret/data/primary/{name}", f"secret/data/rome/{name}"]
                for cluster, private in ((primary, "payments"), (rome, "own")):
                    for path in (*shared, f"{private}/data/{name}"):
                        assert read(cluster, path)["data"] == {"stage": name}
            with rome.client() as client, pytest.raises(errors.NotFound):
                client.logical.read(f"payments/data/{stage}")
            with pytest.raises(errors.FailedPrecondition):
                write(rome, "payments/data/from-rome", data=data)

        write(london, "sys/rotate")
        check_service("released", london)
        with london.client() as client:
            with pytest.raises(errors.FailedPrecondition, match="too old to rotate the root key"):
                client.keys.rekey_init(rotate_root_key=True)
            client.keys.rekey_cancel()
        upgrade(paris)
        upgrade(rome)
        check_service("mixed", london)
        upgrade(london)
        check_service("upgraded", london)
        eventually(lambda: write(london, "sys/feature-level", level=2)["level"] == 2, "the level is raised")
        write(london, "sys/rotate")
        check_service("raised", london)
        assert read(rome, "sys/feature-level")["level"] == 2
        assert read(london, f"{PERFORMANCE}/primary/paths-filter/rome")["paths"] == ["payments/"]

        catch_up(paris, london, DR)
        eventually(lambda: status(paris, DR)["whole"], "paris passes the readiness check")
        london.cluster.nodes[0].kill()
        with paris.client() as client:
            promote(client, paris.shares)
        check_service("promoted", paris)

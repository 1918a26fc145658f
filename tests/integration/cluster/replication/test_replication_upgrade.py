"""Replicating clusters keep their data and keys through an upgrade: from archives, and beside the last release."""

from pathlib import Path

import pytest
from support.processes.running import Running, eventually, running_cluster
from support.released import LAST_RELEASE, install
from support.released.clusters import extract_case, upgraded_cluster

from holdfast.client import errors
from holdfast.client.local import LocalCluster
from holdfast.client.replication import promote
from holdfast.storage.feature_level import FLOOR_LEVEL, NEWEST_LEVEL

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

DR, PERFORMANCE = "sys/replication/dr", "sys/replication/performance"


def use_release(cluster: LocalCluster) -> None:
    install(cluster.nodes[0], LAST_RELEASE)


def upgrade(running: Running) -> None:
    running.cluster.nodes[0].kill()
    install(running.cluster.nodes[0], None)
    running.restart(running.cluster.nodes)


def write(running: Running, path: str, /, **data: object) -> dict:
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


def wait_following(secondary: Running, base: str) -> None:
    def follows() -> bool:
        current = status(secondary, base)
        return current["mode"] == "secondary" and current["whole"] and current["activity"] == "following"

    eventually(follows, "the secondary follows")


def fail_over(primary: Running, secondary: Running) -> None:
    catch_up(secondary, primary, DR)
    eventually(lambda: status(secondary, DR)["whole"], "the secondary passes the readiness check")
    primary.cluster.nodes[0].kill()
    with secondary.client() as client:
        promote(client, secondary.shares)


def check_service(primary: Running, rome: Running, app_token: str, stages: list[str]) -> None:
    """Write the last stage at the primary and through rome, and read what was written at every stage.

    Rome is a performance secondary with the local mount `own`, whose paths filter excludes `payments`.
    """
    stage = stages[-1]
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
    with rome.client() as client, pytest.raises((errors.NotFound, errors.FailedPrecondition)):  # by its release
        client.logical.read(f"payments/data/{stage}")
    with pytest.raises(errors.FailedPrecondition):
        write(rome, "payments/data/from-rome", data=data)


def test_clusters_of_the_last_release_upgrade_in_the_documented_order() -> None:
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

        def check_stage(stage: str, primary: Running) -> None:
            stages.append(stage)
            check_service(primary, rome, app_token, stages)

        check_stage("released", london)
        upgrade(paris)
        upgrade(rome)
        write(london, "sys/rotate")
        check_stage("mixed", london)
        upgrade(london)
        check_stage("upgraded", london)
        eventually(lambda: write(london, "sys/feature-level")["level"] == NEWEST_LEVEL, "the level is raised")
        check_stage("raised", london)
        assert read(rome, "sys/feature-level")["level"] == NEWEST_LEVEL
        fail_over(london, paris)
        check_stage("promoted", paris)


def test_clusters_of_0_2_0_resume_replication_with_their_paths_filter(tmp_path: Path) -> None:
    app_token = extract_case("0.2.0", "paths-filter", tmp_path)["app_token"]
    with (
        upgraded_cluster(tmp_path / "paris") as paris,
        upgraded_cluster(tmp_path / "rome") as rome,
        upgraded_cluster(tmp_path / "london") as london,
    ):
        write(london, "sys/rotate")
        check_service(london, rome, app_token, ["released", "upgraded"])
        assert [read(site, "sys/feature-level")["level"] for site in (london, rome)] == [FLOOR_LEVEL] * 2
        assert read(london, f"{PERFORMANCE}/primary/paths-filter/rome")["paths"] == ["payments/"]
        fail_over(london, paris)
        check_service(paris, rome, app_token, ["released", "upgraded", "promoted"])


def test_data_that_0_2_0_filtered_survives_the_promotion_of_the_filtered_secondary(tmp_path: Path) -> None:
    extract_case("0.2.0", "paths-filter", tmp_path)
    with upgraded_cluster(tmp_path / "rome") as rome, upgraded_cluster(tmp_path / "london") as london:
        catch_up(rome, london, PERFORMANCE)
        write(rome, f"{PERFORMANCE}/secondary/promote")
        wait_following(london, PERFORMANCE)
        assert read(london, f"{DR}/unsent/payments/released")["data"] == {"stage": "released"}
        applied = eventually(
            lambda: write(london, f"{DR}/unsent", path="payments", force=True, confirm=True), "rome responds"
        )
        assert applied["skipped"] == []
        assert read(rome, "payments/data/released")["data"] == {"stage": "released"}


def test_secondary_keeps_local_data_under_a_key_that_the_promoted_cluster_never_got(tmp_path: Path) -> None:
    """London rotated its key at feature level 1 while paris was down, so only rome has its term 2."""
    extract_case("0.2.0", "diverged-keys", tmp_path)
    with upgraded_cluster(tmp_path / "rome") as rome, upgraded_cluster(tmp_path / "paris") as paris:
        with paris.client() as client:
            promote(client, paris.shares)
        eventually(lambda: read(paris, "sys/key-status")["term"] >= 2, "paris creates a key of its own")
        write(paris, "secret/data/promoted", data={"a": "2"})
        read(rome, "secret/data/promoted")
        rome.kill_and_start()
        rome.unseal(rome.cluster.nodes[0])
        assert read(rome, "own/data/old")["data"] == {"written": "by 0.2.0"}
        assert read(rome, "own/data/new")["data"] == {"written": "under a key that paris never gets"}

        with upgraded_cluster(tmp_path / "london") as london:
            wait_following(london, DR)


def test_unsent_changes_that_0_7_0_retained_are_applied(tmp_path: Path) -> None:
    revoked_token = extract_case("0.7.0", "unsent-changes", tmp_path)["revoked_token"]
    with (
        upgraded_cluster(tmp_path / "london") as london,
        upgraded_cluster(tmp_path / "paris") as paris,
        paris.client(token=revoked_token) as thief,
    ):
        wait_following(london, DR)
        assert thief.logical.read("auth/token/lookup-self").data, "paris has not heard of the revocation"
        skipped = eventually(lambda: write(london, f"{DR}/unsent"), "paris responds")["skipped"]
        assert ("sys/policies/acl/reader", "conflict") in [(one["path"], one["status"]) for one in skipped]
        assert thief.logical.read("auth/token/lookup-self").data, "it may only have expired"
        write(london, f"{DR}/unsent", ids=[one["id"] for one in skipped if one["kind"] != "secret"], force=True)
        write(london, f"{DR}/unsent")
        assert read(paris, "secret/data/app")["data"] == {"by": "london"}
        with pytest.raises(errors.Unauthenticated):
            thief.logical.read("auth/token/lookup-self")
        assert read(paris, "sys/policies/acl/reader")["policy"] == "# new"
        assert read(paris, "identity/entity/name/ann")["policies"] == ["reader"]
        assert not read(london, f"{DR}/unsent")["changes"]

"""Scheduled snapshots of three real nodes, to a folder and to an S3 server."""

import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from pathlib import Path

import boto3
import pytest
from moto.server import ThreadedMotoServer
from support.processes.command import Holdfast
from support.processes.running import configured, eventually, running_cluster

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import free_ports
from holdfast.client.snapshot_files import inspect

pytestmark = pytest.mark.slow

INTERVAL_S = 10


def saving(**snapshots: object) -> Callable[[LocalCluster], None]:
    return configured(snapshots={"interval": f"{INTERVAL_S}s", **snapshots})


def test_schedule_and_retention_survive_leader_change(tmp_path: Path) -> None:
    with running_cluster(prepare=saving(target=str(tmp_path / "kept"), keep=2)) as running:
        with running.client() as client:
            client.kv.put("scheduled/one", {"value": 1})
            eventually(lambda: client.snapshots.list().snapshots, "the first snapshot is there")
            first = client.snapshots.list().snapshots[0]
            leader = running.cluster.wait_serving()
            index = "holdfast_snapshot_last_index"
            eventually(lambda: running.metric(leader, index) >= first.index, "its metrics follow it")
            assert running.metric(leader, "holdfast_snapshot_last_size_bytes") > 0
            assert running.metric(leader, "holdfast_snapshot_last_success_timestamp_seconds") > time.time() - 120
            assert running.metric(leader, "holdfast_snapshot_failures_total") == 0
            for _ in range(3):  # leader changes cause no extra snapshots
                eventually(client.sys.step_down, "another node takes over")
                running.cluster.wait_serving()
            made: set[datetime] = set()

            def four() -> bool:
                made.update(one.created for one in client.snapshots.list().snapshots)
                return len(made) >= 4

            eventually(four, "four were made", deadline_s=120)
            apart = [later - earlier for earlier, later in pairwise(sorted(made))]
            assert min(apart) >= timedelta(seconds=INTERVAL_S - 1), "no storm"  # times are of whole seconds
            eventually(lambda: len(client.snapshots.list().snapshots) == 2, "two are kept")
            newest = client.snapshots.list().snapshots[0]
        info = inspect(tmp_path / "kept" / newest.name)
        assert info.metadata.index == newest.index
        eventually(lambda: not list((tmp_path / "kept").glob(".*")), "nothing stays that is not finished")


@pytest.fixture
def s3(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    (port,) = free_ports(1)
    for name, value in (("ACCESS_KEY_ID", "known-id"), ("SECRET_ACCESS_KEY", "known-secret")):
        monkeypatch.setenv(f"AWS_{name}", value)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    server = ThreadedMotoServer(ip_address="127.0.0.1", port=port, verbose=False)
    server.start()
    yield f"http://127.0.0.1:{port}"
    server.stop()


@pytest.mark.exhaustive
def test_s3_upload_failures_are_counted_until_success(s3: str, tmp_path: Path) -> None:
    place = {"endpoint": s3, "region": "us-east-1", "path_style": True}
    with running_cluster(1, prepare=saving(target="s3://vault/nightly", s3=place)) as running:
        node = running.cluster.nodes[0]
        eventually(lambda: running.metric(node, "holdfast_snapshot_failures_total") > 0, "there is no such bucket yet")
        bucket = boto3.client("s3", endpoint_url=s3, region_name="us-east-1")
        bucket.create_bucket(Bucket="vault")
        with running.client() as client:
            found = eventually(lambda: client.snapshots.list().snapshots, "one is there", deadline_s=120)
            assert client.snapshots.list().target == "s3://vault/nightly"
            bucket.download_file("vault", f"nightly/{found[0].name}", str(tmp_path / "back.hfsnap"))
            assert inspect(tmp_path / "back.hfsnap").metadata.index == found[0].index
            client.kv.put("after", {"value": 1})
            client.snapshots.restore(tmp_path / "back.hfsnap")
        log = node.log_file.read_text()
        assert "scheduled_snapshot_failed" in log
        assert "there is no bucket vault" in log
        assert "known-id" not in log
        assert "known-secret" not in log


@pytest.mark.exhaustive
def test_a_disabled_mount_is_restored_from_a_scheduled_snapshot_in_s3(s3: str) -> None:
    boto3.client("s3", endpoint_url=s3, region_name="us-east-1").create_bucket(Bucket="restores")
    place = {"endpoint": s3, "region": "us-east-1", "path_style": True}
    with running_cluster(1, prepare=saving(target="s3://restores/nightly", s3=place)) as running:
        holdfast = Holdfast(running)
        holdfast("secrets enable -path=team kv")
        holdfast("kv put team/db v=saved")
        at = datetime.now(UTC)
        with running.client() as client:
            later = eventually(
                lambda: [one.name for one in client.snapshots.list().snapshots if one.created > at],
                "a snapshot has the secret",
                deadline_s=120,
            )
        for snapshot in (later[0], "auto"):
            holdfast("secrets disable team")
            holdfast(f"kv restore -recursive -snapshot={snapshot} -at={at.isoformat()} team")
            assert holdfast("kv get -field=v team/db") == "saved"

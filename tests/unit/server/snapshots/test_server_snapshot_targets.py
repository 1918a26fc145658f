"""Snapshot targets: retention, read-back verification and validation of node.yaml."""

import base64
import hashlib
import logging
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import boto3
import pytest
from hypothesis import given
from hypothesis import strategies as st
from moto.server import ThreadedMotoServer
from support.inputs.snapshot_files import metadata_of

from holdfast.client.local.node import free_ports
from holdfast.proto.errors import Unavailable
from holdfast.server.snapshots.s3 import S3Target
from holdfast.server.snapshots.snapshot_config import S3Settings, SnapshotSettings, problems, resolve_paths
from holdfast.server.snapshots.targets import FolderTarget, Stored, Target, name_of, newest_first, outdated, read_name

CLUSTER = "8a7f0011-0000-4000-8000-000000000000"
ages = st.lists(st.integers(0, 10_000), max_size=20)


@given(ages, st.integers(1, 10), st.none() | st.integers(1, 10_000))
def test_retention_keeps_newest_and_respects_limit(created: list[int], keep: int, keep_for_s: int | None) -> None:
    stored = newest_first([Stored(f"{n}", 1, float(at), n) for n, at in enumerate(created)])
    old = outdated(stored, keep=keep, keep_for_s=keep_for_s, now_s=20_000.0)
    kept = [one for one in stored if one not in old]
    assert len(kept) <= keep
    if stored:
        assert stored[0] in kept
    if keep_for_s is not None:
        assert all(20_000 - one.created_s <= keep_for_s for one in kept[1:])
    else:
        assert len(kept) == min(keep, len(stored))


def test_snapshot_name_has_time_and_source() -> None:
    name = name_of(metadata_of([], cluster_id=CLUSTER))
    assert name == "holdfast-8a7f0011-20261124T120000Z-41.hfsnap"
    assert read_name(name, 5, CLUSTER) == Stored(name, 5, 1795521600.0, 41)
    assert read_name(name, 5, "00000000-0") is None
    assert read_name(name + ".partial", 5, CLUSTER) is None
    assert read_name(name.replace("1124", "1399"), 5, CLUSTER) is None


@pytest.fixture(scope="module")
def s3() -> Iterator[str]:
    (port,) = free_ports(1)
    server = ThreadedMotoServer(ip_address="127.0.0.1", port=port, verbose=False)
    server.start()
    os.environ.update(AWS_ACCESS_KEY_ID="test-id", AWS_SECRET_ACCESS_KEY="test-key", AWS_EC2_METADATA_DISABLED="true")
    try:
        yield f"http://127.0.0.1:{port}"
    finally:
        for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_EC2_METADATA_DISABLED"):
            os.environ.pop(name)
        server.stop()


def s3_target(endpoint: str, bucket: str) -> S3Target:
    boto3.client("s3", endpoint_url=endpoint, region_name="us-east-1").create_bucket(Bucket=bucket)
    return S3Target(bucket, "some/prefix", S3Settings(endpoint=endpoint, region="us-east-1", path_style=True))


@pytest.fixture(params=["folder", "s3"])
def target(request: pytest.FixtureRequest, tmp_path: Path, s3: str) -> Target:
    if request.param == "folder":
        return FolderTarget(tmp_path / "made" / "later")
    return s3_target(s3, "bucket-" + hashlib.sha256(str(tmp_path).encode()).hexdigest()[:16])


def test_target_lists_and_deletes_snapshots_and_ignores_other_files(target: Target, tmp_path: Path) -> None:
    assert target.stored(CLUSTER) == []
    file = tmp_path / "file"
    names = [f"holdfast-8a7f0011-2026112{day}T120000Z-{day}.hfsnap" for day in range(3)]
    for name in [names[1], names[0], names[2], "holdfast-00000000-20261124T120000Z-9.hfsnap", "else.txt"]:
        file.write_bytes(b"x" * (40 * 1024 * 1024 if name == names[2] else 1000))  # one comes in several parts
        target.store(file, name, hashlib.sha256(file.read_bytes()).digest())
    assert [one.name for one in target.stored(CLUSTER)] == names[::-1]
    assert target.stored(CLUSTER)[0].size == 40 * 1024 * 1024
    target.remove(names[2])
    target.remove(names[2])
    assert [one.name for one in target.stored(CLUSTER)] == [names[1], names[0]]
    assert len(target.stored("00000000-1")) == 1


def test_target_recognizes_backups_with_any_name(target: Target, tmp_path: Path) -> None:
    assert not target.has_backups()
    file = tmp_path / "file"
    file.touch()
    target.store(file, "notes.txt", hashlib.sha256().digest())
    for name in ("holdfast-00000000-20261124T120000Z-9.hfsnap", "before-upgrade.hfsnap", "raft.snap"):
        assert not target.has_backups()
        target.store(file, name, hashlib.sha256().digest())
        assert target.has_backups()
        target.remove(name)


def test_snapshot_that_fails_read_back_is_deleted(target: Target, tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_bytes(b"content")
    with pytest.raises(Unavailable, match="returned different data"):
        target.store(file, "holdfast-8a7f0011-20261124T120000Z-1.hfsnap", bytes(32))
    assert target.stored(CLUSTER) == []


def test_upload_has_checksum_required_by_object_lock(s3: str, tmp_path: Path) -> None:
    target = s3_target(s3, "locked")
    sent: set[tuple[int, str, str]] = set()  # a part may be sent again

    def look(request: Any, **_: object) -> None:
        if request.method == "PUT":
            body = request.body if isinstance(request.body, bytes) else request.body.read()
            digest = base64.b64encode(hashlib.md5(body).digest())
            sent.add((len(body), _text(request.headers["Content-MD5"]), digest.decode()))
            if not isinstance(request.body, bytes):
                request.body.seek(0)

    target._client.meta.events.register("request-created.s3", look)
    for size in (100, 40 * 1024 * 1024):
        file = tmp_path / "file"
        file.write_bytes(os.urandom(size))
        name = f"holdfast-8a7f0011-20261124T120000Z-{size}.hfsnap"
        target.store(file, name, hashlib.sha256(file.read_bytes()).digest())
    assert sorted(size for size, _, _ in sent) == [100, 8 << 20, 16 << 20, 16 << 20]
    assert all(given == digest for _, given, digest in sent)


def _text(header: str | bytes) -> str:
    return header.decode() if isinstance(header, bytes) else header


def test_store_failure_is_reported_without_credentials(s3: str, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    missing = S3Target("no-such-bucket", "", S3Settings(endpoint=s3, region="us-east-1", path_style=True))
    with pytest.raises(Unavailable, match="no bucket no-such-bucket"):
        missing.stored(CLUSTER)
    with pytest.raises(Unavailable, match="no bucket no-such-bucket"):
        missing.store(Path(__file__), "holdfast-8a7f0011-20261124T120000Z-1.hfsnap", bytes(32))
    gone = S3Target("b", "", S3Settings(endpoint="http://127.0.0.1:1", region="us-east-1", path_style=True))
    with pytest.raises(Unavailable, match="Connection refused") as told:
        gone.stored(CLUSTER)
    for text in (told.value.message, caplog.text):
        assert "test-id" not in text
        assert "test-key" not in text


def test_a_folder_that_cannot_be_used_is_reported(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(Unavailable, match="cannot be used"):
        FolderTarget(tmp_path / "file" / "below").store(tmp_path / "file", "x", hashlib.sha256(b"").digest())


@pytest.mark.parametrize(
    ("settings", "field"),
    [
        (SnapshotSettings(target=""), "snapshots.target"),
        (SnapshotSettings(target="s3:///prefix"), "snapshots.target"),
        (SnapshotSettings(target="x", interval="1s"), "snapshots.interval"),
        (SnapshotSettings(target="x", interval="often"), "snapshots.interval"),
        (SnapshotSettings(target="x", interval=24), "snapshots.interval"),
        (SnapshotSettings(target="x", keep_for=30), "snapshots.keep_for"),
        (SnapshotSettings(target="x", interval="1h", keep_for="3650"), "snapshots.keep_for"),
        (SnapshotSettings(target="x", keep_for="30m"), "snapshots.keep_for"),
        (SnapshotSettings(target="x", keep=0), "snapshots.keep"),
        (SnapshotSettings(target="x", keep_for="0s"), "snapshots.keep_for"),
        (SnapshotSettings(target="s3://b", s3=S3Settings(endpoint="minio:9000")), "snapshots.s3.endpoint"),
    ],
)
def test_invalid_settings_are_rejected_by_name(settings: SnapshotSettings, field: str) -> None:
    assert [name for name, _ in problems(settings)] == [field]


def test_valid_settings_pass_and_paths_are_relative_to_config(tmp_path: Path) -> None:
    settings = SnapshotSettings(target="backups", interval="6h", keep_for="30d")
    assert not problems(settings)
    found = resolve_paths(settings, tmp_path)
    assert found is not None
    assert found.target == str(tmp_path / "backups")
    bucket = resolve_paths(SnapshotSettings(target="s3://bucket/a/b/"), tmp_path)
    assert bucket is not None
    assert bucket.bucket == ("bucket", "a/b")


def test_only_own_partial_uploads_are_removed(tmp_path: Path) -> None:
    folder = tmp_path / "target"
    folder.mkdir()
    names = [f".holdfast-8a7f0011-2026112{day}T120000Z-41.hfsnap.partial" for day in (1, 2)]
    for name in (*names, "somebody-elses.partial"):
        (folder / name).write_bytes(b"half")
    os.utime(folder / names[0], (1.0, 1.0))
    os.utime(folder / "somebody-elses.partial", (1.0, 1.0))
    file = tmp_path / "file"
    file.write_bytes(b"whole")
    FolderTarget(folder).store(file, "holdfast-8a7f0011-20261124T120000Z-41.hfsnap", hashlib.sha256(b"whole").digest())
    assert sorted(path.name for path in folder.iterdir()) == sorted(
        [names[1], "somebody-elses.partial", "holdfast-8a7f0011-20261124T120000Z-41.hfsnap"]
    )


def test_a_snapshot_is_stored_with_the_configured_encryption(s3: str, tmp_path: Path) -> None:
    s3_target(s3, "encrypted")
    settings = S3Settings(
        endpoint=s3, region="us-east-1", path_style=True, server_side_encryption="aws:kms", kms_key_id="alias/k"
    )
    target = S3Target("encrypted", "", settings)
    (tmp_path / "a").write_bytes(b"a")
    target.store(tmp_path / "a", "a", hashlib.sha256(b"a").digest())
    head = target._client.head_object(Bucket="encrypted", Key="a")
    assert (head["ServerSideEncryption"], head["SSEKMSKeyId"]) == ("aws:kms", "alias/k")


def test_check_of_a_directory_leaves_nothing_behind(tmp_path: Path) -> None:
    FolderTarget(tmp_path).check_writable()
    FolderTarget(tmp_path / "later").check_writable()
    assert not list(tmp_path.iterdir())


def test_check_of_a_bucket_needs_uploads_and_accumulates_none(s3: str) -> None:
    target = s3_target(s3, "checked")
    client = target._client
    denied = client.exceptions.ClientError({"Error": {"Code": "AccessDenied"}}, "any")
    with mock.patch.object(client, "abort_multipart_upload", side_effect=denied):
        target.check_writable()
        target.check_writable()
    assert len(client.list_multipart_uploads(Bucket="checked")["Uploads"]) == 1
    target.check_writable()
    assert not client.list_multipart_uploads(Bucket="checked").get("Uploads")
    assert not client.list_objects_v2(Bucket="checked")["KeyCount"]
    with (
        mock.patch.object(client, "create_multipart_upload", side_effect=denied),
        pytest.raises(Unavailable, match="AccessDenied"),
    ):
        target.check_writable()


def test_inaccessible_folder_is_not_reported_as_empty(tmp_path: Path) -> None:
    (loop := tmp_path / "loop").symlink_to(loop)  # unlike a missing permission, this also stops root
    target = FolderTarget(loop / "snapshots")
    for ask in (target.has_backups, lambda: target.stored("cluster")):
        with pytest.raises(Unavailable, match="cannot be used"):
            ask()

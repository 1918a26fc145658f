"""`holdfast kv search`, `copy`, `move` and `restore` against real nodes, through a follower."""

import json
import ssl
import urllib.request
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, configured, eventually, running_cluster

from holdfast.client.key_results import NewShares
from holdfast.client.local import LocalCluster
from holdfast.client.snapshot_files import inspect
from holdfast.server.snapshots.targets import name_of

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def target(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("snapshots")


@pytest.fixture(scope="module")
def running(target: Path) -> Iterator[Running]:
    def prepare(cluster: LocalCluster) -> None:
        configured(snapshots={"target": str(target)})(cluster)
        extend_election_timeouts(cluster.nodes)  # only the leader has an uploaded snapshot

    with running_cluster(prepare=prepare) as cluster:
        yield cluster


@pytest.fixture
def follower(running: Running) -> str:
    leader = running.cluster.wait_serving()
    return next(node.api_address for node in running.cluster.nodes if node is not leader)


@pytest.fixture
def holdfast(running: Running, follower: str) -> Holdfast:
    return Holdfast(running, HOLDFAST_ADDR=follower)


def now() -> str:
    return f"-at={datetime.now(UTC).isoformat()}"


def test_search_copy_and_move(holdfast: Holdfast) -> None:
    for name in ("db", "sub/cache"):
        holdfast(f"kv put secret/shop/{name} v=1")
    holdfast("kv metadata put -custom-metadata=uses=db secret/shop/sub/cache")
    assert holdfast("kv search secret/shop DB").splitlines() == ["secret/shop/db", "secret/shop/sub/cache    uses=db"]
    assert "no secret below" in holdfast("kv search secret/shop absent", code=2)
    assert "add -recursive" in holdfast("kv move secret/shop secret/store", code=2)
    assert "Would move 2 secrets" in holdfast("kv move -recursive -preview secret/shop secret/store")
    holdfast("kv copy -mount=secret shop/db store/")
    assert "secret/store/db  FAILED: a secret already exists" in holdfast(
        "kv move -recursive secret/shop secret/store", code=2
    )
    holdfast("kv metadata delete secret/store/db")
    assert [
        result["status"] for result in holdfast.json("kv move -recursive secret/shop secret/store")["data"]["results"]
    ] == ["moved"]
    assert holdfast.json("kv list -recursive secret/store") == ["db", "sub/cache"]


def test_why_denied_explains_that_a_move_needs_no_grant(holdfast: Holdfast) -> None:
    assert "needs no grant" in holdfast("policy why-denied -policies=default -operation=update sys/kv/move")


def test_a_watch_sees_both_paths_of_a_move(running: Running, holdfast: Holdfast) -> None:
    holdfast("kv put secret/watched/old v=1")
    with running.client() as client, client.kv.watch(folders=["watched"], heartbeat_s=1) as watch:
        events = watch.events()
        next(events)  # the watch is open
        holdfast("kv move secret/watched/old secret/watched/new")
        changes = islice((event for event in islice(events, 60) if event.path), 2)
        kinds = {event.path: event.kind.value for event in changes}
    assert kinds == {"watched/old": "destroyed", "watched/new": "written"}


def test_restore_previews_and_prunes_only_with_the_flag(holdfast: Holdfast) -> None:
    holdfast("kv metadata put -max-versions=2 -cas-required=true secret/app/db")
    holdfast("kv put -cas=0 secret/app/db v=old")
    at = now()
    holdfast("kv put -cas=1 secret/app/db v=new")
    assert "write version 1 as 3" in holdfast("kv restore -recursive -preview secret/app", at)
    refused = holdfast.run("kv restore -recursive -yes secret/app", at)
    assert (refused.code, "Add -prune" in refused.err) == (1, True)
    assert holdfast("kv get -field=v secret/app/db") == "new"
    assert "Restored 1 secret" in holdfast("kv restore -recursive -prune secret/app", at)
    assert holdfast("kv get -field=v secret/app/db") == "old"


def test_a_snapshot_file_is_uploaded_for_a_restore_in_a_namespace(holdfast: Holdfast, tmp_path: Path) -> None:
    holdfast("namespace create tenant")
    holdfast("secrets enable -namespace=tenant -path=apps kv")
    holdfast("kv put -namespace=tenant apps/db v=saved")
    holdfast(f"operator raft snapshot save {tmp_path}/saved.hfsnap")
    at = now()
    holdfast("secrets disable -namespace=tenant apps")
    holdfast(f"kv restore -recursive -namespace=tenant -snapshot={tmp_path}/saved.hfsnap apps", at)
    assert holdfast("kv get -namespace=tenant -field=v apps/db") == "saved"


def test_a_disabled_mount_is_restored_from_each_kind_of_snapshot_after_key_rotations(
    running: Running, holdfast: Holdfast, follower: str, target: Path, tmp_path: Path
) -> None:
    holdfast("secrets enable -path=team kv")
    holdfast("kv put team/app/db v=saved")
    file = tmp_path / "saved.hfsnap"
    holdfast(f"operator raft snapshot save {file}")
    at = now()
    (target / name_of(inspect(file).metadata)).write_bytes(file.read_bytes())
    holdfast("operator rotate")
    with running.client() as client:
        started = eventually(lambda: client.keys.rekey_init(rotate_root_key=True), "the root key can be rotated")
        responses = (client.keys.rekey_update(share, started.nonce) for share in running.shares)
        new = next(response for response in responses if isinstance(response, NewShares))
        assert any(client.keys.rekey_verify(share, new.verification_nonce)[1] for share in new.shares)
    upload = urllib.request.Request(
        f"https://{follower}/v1/sys/storage/raft/snapshot-load", file.read_bytes(), {"X-Vault-Token": running.token}
    )
    with urllib.request.urlopen(upload, context=ssl.create_default_context(cafile=running.cluster.ca_file)) as response:
        snapshot_id = json.load(response)["data"]["snapshot_id"]
    for snapshot in (name_of(inspect(file).metadata), snapshot_id, file, "auto"):
        holdfast("secrets disable team")
        assert "The mount was enabled again" in holdfast(f"kv restore -recursive -snapshot={snapshot} team", at)
        assert holdfast("kv get -field=v team/app/db") == "saved"
    assert "upload it again" in holdfast(f"kv restore -recursive -snapshot={'0' * 64} team", at, code=2)
    assert "no scheduled snapshot" in holdfast("kv restore -recursive -snapshot=../saved team", at, code=2)

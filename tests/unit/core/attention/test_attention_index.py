"""The index of KV deadlines: when it is built and used, and that every writer maintains it."""

import asyncio
import re
from pathlib import Path
from typing import Any

import pytest
from support.node.attention import attention_paths, build_indexes, edit_mount, index_builder, indexed_names
from support.node.core_node import CoreNode
from support.node.engines import rotation_node
from support.node.kv import KvNode, rule
from support.node.local_consensus import written
from support.virtual.simulated_sites import PERFORMANCE, Site, run_sites

from holdfast.core.attention import engine
from holdfast.core.attention import index_builder as building
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mount_table
from holdfast.core.plugin.helpers.candidate_index import COMPLETE
from holdfast.engines import kv
from holdfast.engines.kv.deadlines import DEADLINES
from holdfast.storage.batch import Batch, Put
from holdfast.storage.transaction import Transaction

PLAIN = {"data": {"key": "value"}}
PAST = {"expires": "2020-01-01T00:00:00Z"}
EXPIRED = {**PLAIN, **PAST}
HISTORY = {"versions": [{"version": 1, "deletion_time": "2040-01-01T00:00:00Z", **PLAIN}]}
FIRST = {"versions": [1]}
NAMES = ["a", "a/b", "c", "d/e", "d/f", "g"]
PATHS = [f"secret/metadata/{name}" for name in NAMES]


@pytest.fixture(autouse=True)
def _small_sizes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(building, "RECORDS_MIN", 2)
    monkeypatch.setattr(building, "PAGE", 2)


async def node_with_expired(*names: str) -> KvNode:
    node = await KvNode().bootstrap()
    await node.put("secret/plain", "1")
    for name in names:
        await node.write(f"secret/data/{name}", EXPIRED)
    return node


RECOVERABLE = [("update secret/config", {"recovery_window": "168h"}), ("delete secret/metadata/a", {})]
WRITERS = {
    "create": ([("update secret/data/b/c", EXPIRED)], ["a", "b/c"]),
    "replace": ([("update secret/data/a", PLAIN)], []),
    "attributes": ([("update secret/attributes/plain", PAST)], ["a", "plain"]),
    "patch": (
        [("update secret/config", {"delete_version_after": "1h"}), ("patch secret/data/plain", PLAIN)],
        ["a", "plain"],
    ),
    "delete": ([("delete secret/data/a", {}), ("delete secret/data/plain", {})], []),
    "undelete": ([("update secret/delete/a", FIRST), ("update secret/undelete/a", FIRST)], ["a"]),
    "destroy": ([("update secret/destroy/a", FIRST)], []),
    "purge": ([("delete secret/metadata/a", {})], []),
    "recoverable": (RECOVERABLE, []),
    "recover": ([*RECOVERABLE, ("update secret/recover/a", {})], ["a"]),
    "import": ([("update secret/import", {"secrets": [{"path": "b", **HISTORY}]})], ["a", "b"]),
    "move": ([("update sys/kv/move", {"source": "secret/a", "destination": "secret/b"})], ["b"]),
}


@pytest.mark.parametrize(("requests", "names"), WRITERS.values(), ids=WRITERS)
async def test_write_updates_the_index(requests: list[tuple[str, Any]], names: list[str]) -> None:
    node = await node_with_expired("a")
    await build_indexes(index_builder(node))
    for request, data in requests:
        await node.ask(*request.split(), data)
    assert await indexed_names(node) == names


async def test_snapshot_import_updates_the_index() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("delete", "sys/mounts/secret")
    await node.ask("update", "sys/import/begin", {"digest": "0" * 64})
    await node.ask("update", "sys/mounts/secret", {"type": "kv", "options": {"version": "2"}})
    async with edit_mount(node, "secret/") as view:
        view.put(DEADLINES.state_path, COMPLETE)
    await node.ask("update", "secret/import-snapshot", {"secrets": [{"path": "a", **HISTORY}]})
    assert await indexed_names(node) == ["a"]


async def test_restored_backup_is_indexed() -> None:
    node = await node_with_expired("a")
    await build_indexes(index_builder(node))
    backup = (await node.ask("read", "secret/backup/a"))["backup"]
    await node.ask("delete", "secret/metadata/a")
    await node.write("secret/restore", {"backup": backup})
    assert await indexed_names(node) == ["a"]


async def test_rotated_version_is_indexed() -> None:
    node = await rotation_node()
    for name in ("app", "other"):
        await node.ask("update", f"secret/data/{name}", {"data": {"password": "first"}})
    await build_indexes(index_builder(node))
    await node.ask("update", "secret/config", {"delete_version_after": "1h"})
    await node.ask("update", "secret/rotation/app")
    for _ in range(3):
        await node.jobs.run_periodic(20)
    assert await indexed_names(node) == ["app"]


def test_only_known_code_bypasses_put_metadata() -> None:
    """These write an unversioned secret, or call `index_deadline`."""
    direct_write = re.compile(r'\.(?:put|delete)\(\s*(?:f"meta/|metadata_key)')
    files = Path(kv.__file__).parent.rglob("*.py")
    writers = sorted(file.stem for file in files for _ in direct_write.findall(file.read_text()))
    assert writers == ["backups", "records", "records", "snapshot_import", "transfer"]


async def test_write_without_a_deadline_neither_reads_nor_writes_the_index() -> None:
    node = await node_with_expired("a")
    before = set(node.consensus.records)
    await build_indexes(index_builder(node))
    index = await index_keys(node)
    assert all(key.startswith(index) for key in node.consensus.records.keys() - before)
    node.consensus.proposed.clear()
    await node.put("secret/new", "1", "2")
    await node.ask("delete", "secret/data/new")
    await node.put("secret/new", "3")
    await node.ask("delete", "secret/metadata/new")
    for batch in node.consensus.proposed:
        assert not any(key.startswith(index) for key in (*written(batch), *(read.key for read in batch.preconditions)))


async def index_keys(node: CoreNode) -> tuple[bytes, ...]:
    txn = Transaction(node.consensus, node.barrier)
    prefix = (await mount_table(txn, ROOT)).mounts["secret/"].records(ROOT)
    return tuple(txn.physical(f"{prefix}/{path}") for path in (DEADLINES.folder, DEADLINES.state_path))


async def test_report_is_complete_at_each_step_of_the_build() -> None:
    node = await node_with_expired(*NAMES)
    async with edit_mount(node, "secret/") as view:
        view.put("meta/damaged", b"\xc1")
    builder = index_builder(node)
    while await builder.turn() < building.IDLE_S:
        assert await attention_paths(node) == ["secret/", *PATHS]
    assert await indexed_names(node) == sorted([*NAMES, "damaged"])


async def test_pages_continue_when_the_index_becomes_complete(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await node_with_expired(*NAMES)
    monkeypatch.setattr(engine, "RECORDS_MAX", 5)
    paths: list[str] = []
    after = None
    while after != "":
        page = await node.ask("read", "sys/attention", {"after": after or ""})
        paths += [item["path"] for item in page["items"]]
        after = page["next"]
        if paths:
            await build_indexes(index_builder(node))
    assert sorted(paths) == await attention_paths(node) == PATHS


async def test_write_that_began_before_the_build_is_indexed() -> None:
    node = await node_with_expired("a")
    node.before_write(lambda: build_indexes(index_builder(node)))
    await node.write("secret/data/late", EXPIRED)
    assert await indexed_names(node) == ["a", "late"]


async def test_secret_purged_during_the_build_leaves_no_name() -> None:
    node = await node_with_expired("a")
    builder = index_builder(node)
    node.consensus.proposed.clear()
    while not node.consensus.proposed:
        await builder.turn()
    node.before_write(lambda: node.ask("delete", "secret/metadata/a"))
    await build_indexes(builder)
    assert await indexed_names(node) == []


@pytest.mark.parametrize("saved_after", [0, 1])
@pytest.mark.parametrize("restored_after", [3, 20])
async def test_restore_restarts_the_build(saved_after: int, restored_after: int) -> None:
    node = await node_with_expired(*NAMES)
    await node.ask("delete", "sys/mounts/other")
    builder = index_builder(node)
    states = []
    for _ in range(restored_after):
        states.append(dict(node.consensus.records))
        await builder.turn()
    saved = states[saved_after]
    puts = tuple(Put(key, record.value) for key, record in saved.items())
    await node.consensus.propose(Batch(puts, tuple(node.consensus.records.keys() - saved.keys())), timeout_s=1)
    assert await attention_paths(node) == PATHS
    await build_indexes(builder)
    assert await indexed_names(node) == NAMES


async def test_mount_is_indexed_once_it_has_grown() -> None:
    node = await node_with_expired()
    builder = index_builder(node)
    await build_indexes(builder)
    assert await indexed_names(node) is None
    await node.put("secret/more", "1", "2")
    await build_indexes(builder)
    assert await indexed_names(node) == []


def test_secondary_uses_and_updates_the_index_of_its_primary(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(engine, "RECORDS_MAX", 29)  # fewer than the secrets; each checked folder also counts

    async def test(primary: Site, secondary: Site) -> None:
        await primary.write("sys/policies/acl/all", policy=rule("*"))
        await primary.write("sys/auth/approle", type="approle")
        await primary.write("auth/approle/role/r", role_id="r", token_policies=["all"])
        secret_id = (await primary.write("auth/approle/role/r/secret-id"))["secret_id"]
        await secondary.follow(primary, PERFORMANCE)
        for number in range(30):
            await primary.write(f"secret/data/{number}", **PLAIN)
        await asyncio.sleep(10)
        credentials = {"role_id": "r", "secret_id": secret_id}
        login = await secondary.cluster.request("update", "auth/approle/login", credentials)
        secondary.token = login.auth["client_token"]
        await secondary.write("secret/data/a", **EXPIRED)
        for site in (primary, secondary):
            page = (await site.cluster.request("read", "sys/attention", token=site.token)).data
            assert ([item["path"] for item in page["items"]], page["next"]) == (["secret/metadata/a"], "")

    run_sites(test)

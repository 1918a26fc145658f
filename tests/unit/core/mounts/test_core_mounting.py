"""Enabling, moving and disabling mounts. Disabling deletes only the mount's own data."""

from typing import Any

import pytest
from support.node.core_node import CoreNode, run_due_work

from holdfast.core.background import garbage_collection, housekeeping
from holdfast.core.mounts.scope import LOCAL_NAMESPACES, ROOT
from holdfast.core.mounts.table import MountTable
from holdfast.core.namespaces.table import TABLE_PATH, Namespaces
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound
from holdfast.storage.keys import KeyClass
from holdfast.storage.transaction import Transaction


async def table(node: CoreNode) -> MountTable:
    record = await Transaction(node.consensus, node.barrier).get(ROOT.shared("mounts"))
    assert record is not None
    return MountTable.decode(record)


async def test_enabled_mounts_serve_isolated_data() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/mounts/team/web", {"type": "kv", "description": "web", "options": {"version": 2}})
    await node.ask("update", "sys/mounts/kv")
    await node.ask("update", "team/web/data/x", {"data": {"a": 1}})
    with pytest.raises(NotFound):
        await node.ask("read", "kv/data/x")
    listed = await node.ask("read", "sys/mounts")
    assert list(listed) == ["kv/", "secret/", "sys/", "team/web/"]
    assert listed["team/web/"]["options"] == {"version": "2"}
    assert (await node.ask("read", "sys/mounts/team/web"))["description"] == "web"
    await node.ask("update", "sys/mounts/team/web/tune", {"description": "the web team"})
    assert (await node.ask("read", "sys/mounts/team/web/tune"))["description"] == "the web team"
    assert (await node.ask("read", "team/web/data/x"))["data"] == {"a": 1}


@pytest.mark.parametrize(
    ("path", "data", "error"),
    [
        ("secret", {"type": "kv"}, AlreadyExists),
        ("secret/below", {"type": "kv"}, AlreadyExists),
        ("sys/x", {"type": "kv"}, InvalidArgument),
        ("auth/x", {"type": "kv"}, InvalidArgument),
        ("x", {"type": "pki"}, InvalidArgument),
        ("x", {"type": "kv", "options": {"version": "3"}}, InvalidArgument),
        ("secret/tune", {"options": {"version": "1"}}, InvalidArgument),
        ("x", {"type": "kv", "options": {"colour": "red"}}, InvalidArgument),
        ("x", {"type": "kv", "options": [1]}, InvalidArgument),
        ("x/tune", {}, NotFound),
        ("secret/tune", {"type": "pki"}, InvalidArgument),
        ("secret/tune", {"default_lease_ttl": "769h"}, InvalidArgument),
        ("secret/tune", {"default_lease_ttl": "2h", "max_lease_ttl": "1h"}, InvalidArgument),
        ("secret/tune", {"max_lease_ttl": "soon"}, InvalidArgument),
        ("secret/tune", {"listing_visibility": "everybody"}, InvalidArgument),
        ("secret/tune", {"token_type": "batch"}, InvalidArgument),
        ("secret/tune", {"config": {"max_lease_ttl": "1h"}}, InvalidArgument),
        ("x", {"type": "kv", "max_lease_ttl": "1h"}, InvalidArgument),
        ("x", {"type": "kv", "config": {"colour": "red"}}, InvalidArgument),
        ("x", {"type": "kv", "config": {"max_lease_ttl": -1}}, InvalidArgument),
    ],
)
async def test_invalid_mount_is_rejected_and_changes_nothing(path: str, data: Any, error: type[Exception]) -> None:
    node = await CoreNode().bootstrap()
    before = await node.ask("read", "sys/mounts")
    with pytest.raises(error):
        await node.ask("update", f"sys/mounts/{path}", data)
    assert await node.ask("read", "sys/mounts") == before


async def test_remount_preserves_data() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "secret/data/x", {"data": {"a": 1}})
    await node.ask("update", "sys/remount", {"from": "secret", "to": "moved/here"})
    assert (await node.ask("read", "moved/here/data/x"))["data"] == {"a": 1}
    with pytest.raises(FailedPrecondition, match="was moved"):
        await node.ask("read", "secret/data/x")
    for data in ({"from": "nowhere", "to": "x"}, {"from": "moved/here", "to": "sys/x"}, {"from": "moved/here"}):
        with pytest.raises((NotFound, InvalidArgument)):
            await node.ask("update", "sys/remount", data)
    await node.ask("update", "sys/remount", {"from": "moved/here/", "to": "moved"})  # overlaps only itself
    assert (await node.ask("read", "moved/data/x"))["data"] == {"a": 1}


async def test_disabled_mount_stops_immediately_and_is_deleted_in_batches(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(garbage_collection, "PIECE", 7)
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/mounts/gone", {"type": "kv"})
    kept = [f"secret/data/{n}/x" for n in range(3)]
    lost = [f"gone/data/{n % 4}/{n}" for n in range(30)]
    for path in (*kept, *lost):
        await node.ask("update", path, {"data": {"path": path}})
    records = len(node.consensus.records)
    await node.ask("delete", "sys/mounts/gone")
    with pytest.raises(NotFound):
        await node.ask("read", lost[0])
    with pytest.raises(NotFound):
        await node.ask("update", lost[0], {"data": {}})
    assert len((await table(node)).dropping) == 1

    await node.ask("update", "sys/mounts/gone", {"type": "kv"})  # a new mount at the old path sees no old data
    await node.ask("update", "gone/data/fresh", {"data": {"a": 1}})
    with pytest.raises(NotFound):
        await node.ask("read", lost[0])

    await run_due_work(node.housekeeper())
    assert (await table(node)).dropping == ()
    assert len(node.consensus.records) == records - 2 * len(lost) + 2
    for path in kept:
        assert (await node.ask("read", path))["data"] == {"path": path}
    assert (await node.ask("read", "gone/data/fresh"))["data"] == {"a": 1}
    await node.ask("delete", "sys/mounts/gone")
    await node.ask("delete", "sys/mounts/gone")  # as in Vault


async def test_write_in_flight_does_not_reach_disabled_mount() -> None:
    node = await CoreNode().bootstrap()
    node.before_write(lambda: node.ask("delete", "sys/mounts/secret"))
    with pytest.raises(NotFound):
        await node.ask("update", "secret/data/x", {"data": {}})


async def test_leader_sweeps_expired_tokens_at_election_and_hourly() -> None:
    node = await CoreNode().bootstrap()
    await node.auth("auth/token/create", {"ttl": "60s", "policies": "default"})
    keeper = node.housekeeper()
    await run_due_work(keeper)
    records = len(node.consensus.records)
    node.time += 60
    assert not await keeper.step()
    assert len(node.consensus.records) == records
    node.consensus.term += 1
    await run_due_work(keeper)
    # Its three records are deleted, and a cleanup marker is added.
    assert len(node.consensus.records) == records - 3 + 1
    await node.ask("update", "auth/token/create", {"ttl": "60s", "policies": "default"})
    node.time += housekeeping.SWEEP_S
    await run_due_work(keeper)
    assert len(node.consensus.records) == records - 3 + 2


async def test_busy_token_does_not_block_sweep_of_neighbors() -> None:
    node = await CoreNode().bootstrap()
    busy = await node.token_by("auth/token/create", {"num_uses": 100})
    keeper = node.housekeeper()
    await run_due_work(keeper)
    for _ in range(3):
        await node.ask("update", "auth/token/create", {"ttl": "60s", "policies": "default"})
    records = len(node.consensus.records)
    node.time += housekeeping.SWEEP_S

    node.before_write(lambda: node.ask("read", "auth/token/lookup-self", token=busy), each=True)
    await run_due_work(keeper)
    assert len(node.consensus.records) == records - 3 * 3 + 3


async def test_failed_sweep_page_is_retried() -> None:
    node = await CoreNode().bootstrap()
    made = await node.auth("auth/token/create", {"ttl": "60s"})
    keeper = node.housekeeper()
    await run_due_work(keeper)
    records = len(node.consensus.records)

    async def renew() -> None:
        node.time -= 3600
        await node.ask("update", "auth/token/renew", {"token": made["client_token"], "increment": "90s"})
        node.time += 3600

    node.before_write(renew)
    node.time += housekeeping.SWEEP_S
    await run_due_work(keeper)
    assert len(node.consensus.records) == records - 3 + 1


async def test_local_mount_writes_no_replicated_data() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/mounts/home", {"type": "kv", "options": {"version": 2}, "local": True})
    assert (await node.ask("read", "sys/mounts"))["home/"]["local"]
    before = dict(node.consensus.records)
    await node.ask("update", "home/data/x", {"data": {"a": 1}})
    changed = {key for key, record in node.consensus.records.items() if before.get(key) != record}
    assert changed
    assert all(key.startswith(KeyClass.LOCAL.value) for key in changed)
    with pytest.raises(InvalidArgument, match="local cannot be changed"):
        await node.ask("update", "sys/mounts/home/tune", {"local": False})
    await node.ask("delete", "sys/mounts/home")
    await run_due_work(node.housekeeper())
    assert not await Transaction(node.consensus, node.barrier).list(ROOT.local("mount"))


async def test_secondary_deletes_only_local_data_of_disabled_mount() -> None:
    node = await CoreNode().bootstrap()
    for path in ("gone", "stays"):
        await node.ask("update", f"sys/mounts/{path}", {"type": "kv", "local": True})
        await node.ask("update", f"{path}/data/x", {"data": {"a": "1"}})
    await node.ask("delete", "sys/mounts/secret")
    await node.ask("update", "sys/namespaces/team")
    known = await table(node)
    txn = Transaction(node.consensus, node.barrier)
    assert await txn.list(LOCAL_NAMESPACES)
    txn.put(TABLE_PATH, Namespaces({}).encode())
    left = {path: mount for path, mount in known.mounts.items() if path != "gone/"}
    txn.put(ROOT.shared("mounts"), MountTable(left, known.dropping).encode())
    await node.consensus.propose(txn.batch(), timeout_s=1)
    await run_due_work(node.housekeeper(secondary=lambda: True))
    assert await Transaction(node.consensus, node.barrier).list(ROOT.local("mount")) == [left["stays/"].uuid + "/"]
    assert (await node.ask("read", "stays/data/x"))["data"] == {"a": "1"}
    assert not await Transaction(node.consensus, node.barrier).list(LOCAL_NAMESPACES)
    assert (await table(node)).dropping, "what clusters share is the primary's to remove"

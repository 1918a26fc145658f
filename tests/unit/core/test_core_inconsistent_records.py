"""Which failures stop a node, and how background work continues beside a record that it cannot use."""

import ast

import msgspec
import pytest
from support.checkout import tracked
from support.node.core_node import CoreNode, run_due_work
from support.node.leases import issue_lease, lease_node, live_credentials
from support.node.stored_state import store
from support.sample_plugins.accounts import AccountsEngine, Outside
from support.sample_plugins.damaging_engine import GARBAGE, damage

from holdfast.client.cli.output.errors import next_step
from holdfast.core.plugin import Response, SideEffect, records
from holdfast.engines.transit.engine import TransitEngine
from holdfast.proto import errors
from holdfast.proto.errors import Corruption, Fatal, Inconsistent, StorageFailed
from holdfast.storage.bad_records import has_newer_format
from holdfast.storage.inconsistency import TornRead, checked
from holdfast.storage.transaction import Transaction


def begin(node: CoreNode) -> Transaction:
    return Transaction(node.consensus, node.barrier)


async def garble(node: CoreNode, pattern: str, content: bytes | None = GARBAGE) -> tuple[str, bytes]:
    txn = begin(node)
    original = await damage(txn, pattern, content)
    await node.consensus.propose(txn.batch(), timeout_s=1)
    return original


def test_no_code_above_the_cluster_layer_creates_a_fatal_error():
    fatal = {error.__name__ for error in errors.BY_REASON.values() if issubclass(error, Fatal)}
    files = tracked(*(f"{package}/*.py" for package in ("core", "engines", "auth", "audit_devices", "gateways")))
    assert len(files) > 500
    assert [
        f"{file}:{node.lineno}"
        for file in files
        if any(f"{name}(" in file.read_text() for name in fatal)
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, ast.Call) and ast.unparse(node.func).rpartition(".")[2] in fatal
    ] == []


def test_released_plugins_can_still_catch_corruption():
    with pytest.raises(Corruption):
        records.decoded(dict, GARBAGE)


@pytest.mark.parametrize(
    ("raised", "is_torn", "expected"),
    [
        (Corruption, False, Inconsistent),  # as a released plugin raises it
        (Corruption, True, TornRead),
        (KeyError, False, KeyError),
        (KeyError, True, TornRead),
        (StorageFailed, True, StorageFailed),
    ],
)
async def test_error_of_a_plugin_is_judged_by_its_reads(raised, is_torn, expected):
    node = CoreNode()
    await store(node, "shared/mount/m/a", b"1")
    txn = begin(node)
    reported = []

    async def handler():
        await txn.get("shared/mount/m/a")
        if is_torn:
            await store(node, "shared/mount/m/a", b"2")
        raise raised("cannot use it")

    with pytest.raises(expected):
        await checked(txn, handler(), reported.append)
    assert [found.path for found in reported] == (["shared/mount/m/a"] if expected is Inconsistent else [])


async def test_failed_authentication_tag_is_fatal_even_after_a_torn_read():
    node = CoreNode()
    await store(node, "shared/b", b"1")
    key = node.barrier.physical("shared/b")
    node.consensus.corrupt(key, node.consensus.records[key].value[:-16] + bytes(16))
    txn = begin(node)
    await txn.get("shared/mount/m/a")
    await store(node, "shared/mount/m/a", b"2")
    with pytest.raises(Corruption):
        await checked(txn, txn.get("shared/b"), pytest.fail)


@pytest.mark.parametrize(
    ("cause", "record", "content"),
    [
        ("expiry", "entry", GARBAGE),
        ("expiry", "entry", None),
        ("expiry", "due", GARBAGE),
        ("token", "entry", GARBAGE),
        ("token", "token", GARBAGE),
        ("prefix", "entry", GARBAGE),
        ("marked", "entry", GARBAGE),
        ("marked", "entry", None),
    ],
)
async def test_unusable_lease_delays_no_other_and_is_revoked_after_its_repair(cause, record, content):
    node = await lease_node()
    token = await node.token_by("auth/token/create")
    ids = [(await issue_lease(node, token)).lease_id for _ in range(4)]
    for lease_id in ids if cause == "marked" else ():
        await node.ask("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": False})
        node.jobs.advance(6)
    original = await garble(node, f"local/lease/{record}/*/{ids[0].rpartition('/')[2]}", content)
    if cause == "token":
        await node.ask("update", "auth/token/revoke", {"token": token})
    elif cause == "prefix":
        await node.ask("update", "sys/leases/revoke-prefix/lease", {"sync": False})
    elif cause == "expiry":
        node.jobs.advance(80)
    await node.jobs.expire_leases()
    assert len(await live_credentials(node)) == 1
    await store(node, *original)
    await node.jobs.expire_leases()
    assert await live_credentials(node) == set()


async def test_synchronous_revocation_fails_for_an_unreadable_lease():
    node = await lease_node()
    await garble(node, f"local/lease/entry/{(await issue_lease(node)).lease_id}")
    with pytest.raises(Inconsistent):
        await node.ask("update", "sys/leases/revoke-prefix/lease", {"sync": True})


async def test_token_sweep_keeps_the_child_of_an_unreadable_parent_and_deletes_expired_tokens():
    node = await CoreNode().bootstrap()
    [root] = await begin(node).list("local/token/id")
    parent = await node.token_by("auth/token/create")
    [name] = set(await begin(node).list("local/token/id")) - {root}
    child = await node.token_by("auth/token/create", token=parent)
    await node.token_by("auth/token/create", {"ttl": "1m"})
    original = await garble(node, f"local/token/id/{name}")
    node.time += 120
    with pytest.raises(Inconsistent):
        await node.ask("update", "auth/token/tidy")
    await run_due_work(node.housekeeper())
    assert len(await begin(node).list("local/token/id")) == 3
    await store(node, *original)
    assert await node.ask("read", "auth/token/lookup-self", token=child)


async def test_error_of_a_plugin_never_names_a_record_of_the_core():
    node = await CoreNode().bootstrap()
    txn = begin(node)
    assert await txn.get("local/token/salt")
    reported = []

    async def handler():
        raise Corruption("cannot use it")

    with pytest.raises(Inconsistent):
        await checked(txn, handler(), reported.append)
    assert [found.path for found in reported] == [""]


async def test_corruption_in_a_side_effect_of_a_plugin_fails_only_its_request():
    async def do(_context):
        raise Corruption("cannot use the stored credential")

    class Failing(AccountsEngine):
        async def _issue(self, ctx, view):
            return Response(data={}, act=SideEffect(do=do))

    with pytest.raises(Inconsistent):
        await issue_lease(await lease_node(Failing(Outside())))


@pytest.mark.parametrize(("stored_format", "is_newer"), [(1, False), (2, True), ("plain-1", False), ("plain-2", True)])
def test_only_an_unknown_format_counts_as_newer(stored_format, is_newer):
    assert has_newer_format(msgspec.msgpack.encode({"format": stored_format})) == is_newer


@pytest.mark.parametrize("content", [GARBAGE, b'{"a": }'])
async def test_unreadable_data_is_not_forwarded_as_stored(content):
    node = await CoreNode().bootstrap()
    await node.ask("update", "secret/data/x", {"data": {"a": "b"}})
    await garble(node, "shared/mount/*/versions/*", content)
    with pytest.raises(Inconsistent):
        await node.ask("read", "secret/data/x", as_stored=True)


async def test_local_damage_that_a_second_read_does_not_meet_is_fatal():
    node = CoreNode()
    key = node.barrier.physical("shared/b")

    async def read():
        node.barrier.decrypt(key, node.barrier.encrypt(key, b"1")[:-16] + bytes(16))

    with pytest.raises(Corruption):
        await checked(begin(node), read(), lambda _: None)


async def test_unreadable_transit_ciphertext_of_a_secret_is_not_taken_for_a_newer_format():
    node = await CoreNode(engines=[TransitEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    await node.ask("update", "transit/keys/k")
    await node.ask("update", "secret/metadata/x", {"key": "transit/k"})
    await node.ask("update", "secret/data/x", {"data": {"a": "b"}})
    await garble(node, "shared/mount/*/versions/*")
    with pytest.raises(Inconsistent, match="a record does not parse"):
        await node.ask("read", "secret/data/x")


async def test_cli_suggests_the_operation_token_when_diagnose_fails_too():
    node = await CoreNode().bootstrap()
    await garble(node, "shared/core/mounts")
    with pytest.raises(Inconsistent) as failure:
        await node.ask("read", "sys/diagnostics")
    assert "-dr-operation-token" in next_step(failure.value)
